"""Corrections to moto 5.2, where it differs from AWS in ways that affect a rolling replacement."""

from __future__ import annotations

from functools import cache
from typing import Any

from moto.autoscaling.models import AutoScalingBackend, InstanceState
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult
from moto.core.types import Base64EncodedString
from moto.ec2.models.launch_templates import LaunchTemplateVersion


@cache
def apply() -> None:
    """Patch moto's classes in this process. Later calls do nothing."""
    initialize = InstanceState.__init__

    def record_launch(state: Any, *args: Any, **kwargs: Any) -> None:
        """Record the template version at launch. moto reports the default version instead."""
        initialize(state, *args, **kwargs)
        group = state.auto_scaling_group
        state.was_registered = False
        if template := group.ec2_launch_template:
            state.launch_template = {
                "LaunchTemplateId": template.id,
                "LaunchTemplateName": template.name,
                "Version": str(template.get_version(group.launch_template_version).number),
            }

    for owner, name, value in (
        (InstanceState, "launch_template", None),
        (InstanceState, "__init__", record_launch),
        (LaunchTemplateVersion, "user_data", property(_user_data)),
        (AutoScalingBackend, "update_attached_elbs", _update_attached_elbs),
        (AutoScalingResponse, "describe_instance_refreshes", _no_instance_refreshes),
    ):
        setattr(owner, name, value)


def _user_data(version: Any) -> Any:
    """Return the user data with the type that moto needs to launch a later template version."""
    data = version.data.get("UserData")
    return Base64EncodedString(data) if isinstance(data, str) else data


def _no_instance_refreshes(_: Any) -> Any:
    return ActionResult({"InstanceRefreshes": []})


def _update_attached_elbs(backend: Any, name: str) -> None:
    """Register each instance once. moto does not allow deregistering the instances of a group."""
    group = backend.autoscaling_groups[name]
    launched = [state for state in group.active_instances() if not state.was_registered]
    members = {state.instance_id for state in group.active_instances()}
    for balancer in group.load_balancer_names or ():
        if "AddToLoadBalancer" not in str(group.suspended_processes):
            backend.elb_backend.register_instances(balancer, [s.instance_id for s in launched])
        backend.elb_backend.deregister_instances(balancer, vars(group).get("ids", set()) - members)
        for state in launched:
            state.was_registered = True
    group.ids = members
