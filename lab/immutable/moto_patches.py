"""Corrections to moto 5.2, where it differs from AWS in ways that affect a rolling replacement."""

from functools import cache, partialmethod
from typing import Any

from moto.autoscaling.models import (
    AutoScalingBackend,
    FakeAutoScalingGroup,
    InstanceState,
    LifecycleHook,
)
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult
from moto.core.types import Base64EncodedString
from moto.ec2.models.elastic_network_interfaces import NetworkInterfaceBackend
from moto.ec2.models.instances import Instance
from moto.ec2.models.launch_templates import LaunchTemplateVersion
from moto.ec2.responses.instances import InstanceResponse
from moto.elbv2.models import FakeTargetGroup
from moto.route53.responses import Route53

from lab.immutable import documented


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
        (AutoScalingBackend, "update_attached_elbs", _update_balancers),
        (AutoScalingBackend, "update_attached_target_groups", _update_balancers),
        (AutoScalingResponse, "describe_instance_refreshes", _no_instance_refreshes),
        (FakeAutoScalingGroup, "launch_template", property(_unless_mixed)),
        (Instance, "cpu_credits", "standard"),
        (InstanceResponse, "describe_instance_credit_specifications", _describe_credits),
    ):
        setattr(owner, name, value)
    for wrapped, name, wrapper in (
        (FakeAutoScalingGroup, "update", _keep_mixed_policy),
        (FakeTargetGroup, "deregister", _ignore_unknown_targets),
        (LifecycleHook, "__init__", _without_notifications),
        (Instance, "terminate", _release_address),
        (Instance, "prep_nics", _copy_security_groups),
        (InstanceResponse, "run_instances", _record_credits),
        (NetworkInterfaceBackend, "get_all_network_interfaces", _report_detached),
        (Route53, "_get_bool_param", _private_with_vpc),
    ):
        setattr(wrapped, name, partialmethod(wrapper, getattr(wrapped, name)))
    documented.apply()


def _user_data(version: Any) -> Any:
    """Return the user data with the type that moto needs to launch a later template version."""
    data = version.data.get("UserData")
    return Base64EncodedString(data) if isinstance(data, str) else data


def _no_instance_refreshes(_: Any) -> Any:
    return ActionResult({"InstanceRefreshes": []})


def _update_balancers(backend: Any, name: str) -> None:
    """Register each instance once. moto does not allow deregistering the instances of a group.

    An instance that is launched while AddToLoadBalancer is suspended is never registered (Auto
    Scaling User Guide, "Suspend and resume a process").
    """
    group = backend.autoscaling_groups[name]
    launched = [
        state
        for state in group.active_instances()
        if not state.was_registered and state.lifecycle_state == "InService"
    ]
    is_suspended = "AddToLoadBalancer" in str(group.suspended_processes)
    added = [] if is_suspended else [state.instance_id for state in launched]
    members = {state.instance_id for state in group.active_instances()}
    removed = vars(group).get("ids", set()) - members
    for balancer in group.load_balancer_names or ():
        backend.elb_backend.register_instances(balancer, added)
        backend.elb_backend.deregister_instances(balancer, removed)
    for arn in group.target_group_arns or ():
        backend.elbv2_backend.register_targets(arn, [{"Id": each} for each in added])
        backend.elbv2_backend.deregister_targets(arn, [{"Id": each} for each in removed])
    if group.load_balancer_names or group.target_group_arns:
        for state in launched:
            state.was_registered = True
    group.ids = members


def _ignore_unknown_targets(group: Any, deregister: Any, targets: Any) -> None:
    """Deregister targets. Unlike moto, AWS accepts those that are not registered."""
    deregister(group, [target for target in targets if target["Id"] in group.targets])


def _keep_mixed_policy(group: Any, update: Any, **new: Any) -> None:
    """Update a group. Unlike AWS, moto deletes a mixed instances policy that the call omits."""
    policy = new.pop("mixed_instances_policy", None)
    kept = policy or group.mixed_instances_policy
    update(group, mixed_instances_policy=policy, **new)
    group.mixed_instances_policy = kept


def _unless_mixed(group: Any, template: Any = FakeAutoScalingGroup.launch_template) -> Any:
    """Return the top-level launch template, which AWS omits with a mixed instances policy."""
    return None if group.mixed_instances_policy else template.fget(group)


def _without_notifications(hook: Any, initialize: Any, *args: Any) -> None:
    """Create a lifecycle hook without the notification target that moto invents."""
    initialize(hook, *args)
    hook.role_arn = hook.notification_target_arn = None


def _copy_security_groups(instance: Any, prepare: Any, *args: Any, **kwargs: Any) -> None:
    """Report the security groups of the primary network interface as those of the instance."""
    prepare(instance, *args, **kwargs)
    instance.security_groups = instance.security_groups or list(instance.nics[0].group_set)


def _record_credits(response: Any, run: Any) -> Any:
    """Launch instances, and store their CPU credit option. moto always reports `standard`."""
    launched = run(response)
    for instance in launched.result.instances:
        instance.cpu_credits = response._get_param("CreditSpecification.CpuCredits", "standard")
    return launched


def _describe_credits(response: Any) -> Any:
    instances = map(response.ec2_backend.get_instance, response._get_param("InstanceIds", []))
    found = [{"InstanceId": i.id, "CpuCredits": i.cpu_credits} for i in instances]
    return ActionResult({"InstanceCreditSpecifications": found})


def _release_address(instance: Any, terminate: Any) -> Any:
    """Terminate an instance, and make its private address available to its successor."""
    if instance.state != "terminated" and (subnet := instance.nics[0].subnet):
        subnet.del_subnet_ip(instance.private_ip)
    return terminate(instance)


def _private_with_vpc(response: Any, read: Any, name: str, *default: Any) -> Any:
    """Read a Boolean parameter. A hosted zone is private if the request names a VPC."""
    is_private = name.endswith(".PrivateZone") and response._get_param("VPC.VPCId")
    return bool(is_private) or read(response, name, *default)


def _report_detached(backend: Any, find: Any, ids: Any = None, filters: Any = None) -> Any:
    """Find network interfaces. The provider polls until a removed attachment is `detached`."""
    attachments = (filters or {}).get("attachment.attachment-id", ())
    return find(backend, ids, filters) or [
        {"Attachment": {"AttachmentId": a, "Status": "detached"}} for a in attachments
    ]
