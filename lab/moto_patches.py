"""Makes moto 5.2 behave like AWS where replacing instances depends on it."""

from __future__ import annotations

from functools import cache
from typing import Any

from moto.autoscaling import models
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult
from moto.core.types import Base64EncodedString
from moto.ec2.models.launch_templates import LaunchTemplateVersion


@cache
def apply_patches() -> None:
    """Patch moto in this process. Repeated calls have no effect."""
    initialize = models.InstanceState.__init__

    def record_template(self: Any, *arguments: Any, **keywords: Any) -> None:
        """Store the template version at launch. moto reports the default version instead."""
        initialize(self, *arguments, **keywords)
        group = self.auto_scaling_group
        if template := group.ec2_launch_template:
            self.launch_template = {
                "LaunchTemplateId": template.id,
                "LaunchTemplateName": template.name,
                "Version": str(template.get_version(group.launch_template_version).number),
            }

    for owner, name, value in (
        (models.InstanceState, "__init__", record_template),
        (models.InstanceState, "launch_template", None),
        (models.AutoScalingBackend, "terminate_instance", _terminate_instance),
        (LaunchTemplateVersion, "user_data", property(_user_data)),
        (AutoScalingResponse, "describe_instance_refreshes", _no_instance_refreshes),
    ):
        setattr(owner, name, value)


def _user_data(version: Any) -> Any:
    """Return user data with the type that moto needs to launch from a later template version."""
    value = version.data.get("UserData")
    return Base64EncodedString(value) if type(value) is str else value


def _no_instance_refreshes(_: Any) -> ActionResult:
    return ActionResult({"InstanceRefreshes": []})


def _terminate_instance(backend: Any, instance_id: str, should_decrement: bool) -> Any:
    """Deregister and terminate an instance, and only then launch its replacement."""
    instance = backend.ec2_backend.get_instance(instance_id)
    group = instance.autoscaling_group
    size = group.desired_capacity
    backend.detach_instances(group.name, [instance_id], True)
    backend.ec2_backend.terminate_instances([instance_id])
    if not should_decrement:
        backend.set_desired_capacity(group.name, size)
    return models.TerminateInstanceActivity(instance, size)
