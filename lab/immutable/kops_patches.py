"""Corrections to moto 5.2 that kOps needs to create a cluster and then find no change."""

from functools import cache, partialmethod
from typing import Any

from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult
from moto.ec2.responses.amis import AmisResponse
from moto.ec2.responses.subnets import Subnets


@cache
def apply() -> None:
    """Patch moto's classes in this process. Later calls do nothing."""
    for wrapped, name, wrapper in (
        (AutoScalingResponse, "describe_warm_pool", _no_warm_pool),
        (AmisResponse, "register_image", _record_architecture),
        (Subnets, "modify_subnet_attribute", _record_hostname_type),
    ):
        setattr(wrapped, name, partialmethod(wrapper, getattr(wrapped, name)))


def _no_warm_pool(*_: Any) -> Any:
    """Report no warm pool. moto fails if the group does not exist yet."""
    return ActionResult({})


def _record_architecture(response: Any, register: Any) -> Any:
    """Register an image with its architecture, which moto discards."""
    registered = register(response)
    image = response.ec2_backend.amis[registered.result["ImageId"]]
    image.architecture = response._get_param("Architecture")
    return registered


def _record_hostname_type(response: Any, modify: Any) -> Any:
    """Modify a subnet, including the type of its host names, which moto discards."""
    if kind := response._get_param("PrivateDnsHostnameTypeOnLaunch"):
        subnet = response.ec2_backend.get_subnet(response._get_param("SubnetId"))
        subnet.private_dns_name_options_on_launch["HostnameType"] = kind
    return modify(response)
