"""Makes moto behave as AWS documents, where moto is kinder to a client than AWS.

Each function names its source. "API reference" is the text of botocore's service model.
"""

import random
from collections import Counter
from functools import cache, partialmethod
from typing import Any

from moto.autoscaling.exceptions import ValidationError
from moto.autoscaling.models import AutoScalingBackend, FakeAutoScalingGroup
from moto.autoscaling.responses import AutoScalingResponse
from moto.core.responses import ActionResult
from moto.elb.responses import ELBResponse


@cache
def apply() -> None:
    """Patch moto's classes in this process. Later calls do nothing."""
    for wrapped, name, wrapper in (
        (AutoScalingResponse, "describe_auto_scaling_groups", _short_group_pages),
        (AutoScalingResponse, "describe_auto_scaling_instances", _short_instance_pages),
        (AutoScalingResponse, "set_desired_capacity", _within_limits),
        (AutoScalingResponse, "terminate_instance_in_auto_scaling_group", _above_minimum),
        (AutoScalingBackend, "terminate_instance", _remember_terminating),
        (FakeAutoScalingGroup, "replace_autoscaling_group_instances", _in_emptiest_zone),
        (ELBResponse, "describe_instance_health", _with_descriptions),
    ):
        setattr(wrapped, name, partialmethod(wrapper, getattr(wrapped, name)))
    FakeAutoScalingGroup.instances = property(_with_terminating)  # type: ignore[assignment,method-assign]


def _short_group_pages(response: Any, describe: Any) -> Any:
    """Return one group per page to a client that sets a page size. A page can be shorter than
    `MaxRecords` although more items exist (DescribeAutoScalingGroups, API reference)."""
    if not response._get_param("MaxRecords"):
        return describe(response)
    names, filters = (response._get_param(key, []) for key in ("AutoScalingGroupNames", "Filters"))
    groups = response.autoscaling_backend.describe_auto_scaling_groups(names, filters=filters)
    return _page(response, "AutoScalingGroups", groups)


def _short_instance_pages(response: Any, describe: Any) -> Any:
    """Return one of the requested instances per page, for the same reason."""
    answer = describe(response)
    if not response._get_param("InstanceIds"):
        return answer
    return _page(response, "AutoScalingInstances", answer.result["AutoScalingInstances"])


def _page(response: Any, field: str, items: list[Any]) -> Any:
    start = int(response._get_param("NextToken") or 0)
    token = str(start + 1) if start + 1 < len(items) else None
    return ActionResult({field: items[start : start + 1], "NextToken": token})


def _within_limits(response: Any, resize: Any) -> Any:
    """Reject a desired capacity outside the group's minimum and maximum size
    (`DesiredCapacity` of UpdateAutoScalingGroup, API reference)."""
    name, size = (response._get_param(key) for key in ("AutoScalingGroupName", "DesiredCapacity"))
    group = response.autoscaling_backend.autoscaling_groups[name]
    if not group.min_size <= int(size) <= group.max_size:
        raise ValidationError(f"The desired capacity {size} is outside the limits of {name}.")
    return resize(response)


def _above_minimum(response: Any, terminate: Any) -> Any:
    """Reject a termination that would take the group below its minimum size, by the same rule."""
    ids = [response._get_param("InstanceId")]
    for state in response.autoscaling_backend.describe_auto_scaling_instances(ids):
        group = state.auto_scaling_group
        shrinks = response._get_bool_param("ShouldDecrementDesiredCapacity", False)
        if shrinks and group.desired_capacity <= group.min_size:
            raise ValidationError(f"The group {group.name} already has its minimum size.")
    return terminate(response)


def _remember_terminating(backend: Any, terminate: Any, instance_id: str, shrinks: bool) -> Any:
    (state,) = backend.describe_auto_scaling_instances([instance_id])
    activity = terminate(backend, instance_id, shrinks)
    state.lifecycle_state = "Terminating"
    vars(state.auto_scaling_group).setdefault("terminating", []).append(state)
    return activity


def _with_terminating(group: Any) -> list[Any]:
    """List an instance until its machine is off. A termination is only a request
    (TerminateInstanceInAutoScalingGroup and `LifecycleState`, API reference)."""
    leaving = vars(group).get("terminating", ())
    return [*group.instance_states, *(s for s in leaving if s.instance.state == "shutting-down")]


def _in_emptiest_zone(group: Any, launch: Any, count: int, tags: dict[str, str]) -> None:
    """Launch each instance in any zone with the fewest instances. moto uses only the first subnet
    (Auto Scaling Developer Guide, "Auto Scaling Behavior")."""
    all_subnets = group.vpc_zone_identifier
    if not all_subnets or "," not in all_subnets:
        launch(group, count, tags)
        return
    ec2 = group.autoscaling_backend.ec2_backend
    subnets = [ec2.get_subnet(subnet) for subnet in all_subnets.split(",")]
    try:
        for _ in range(count):
            sizes = Counter(state.availability_zone for state in group.active_instances())
            random.Random(group.name + str(sizes)).shuffle(subnets)
            group.vpc_zone_identifier = min(subnets, key=lambda s: sizes[s.availability_zone]).id
            launch(group, 1, tags)
    finally:
        group.vpc_zone_identifier = all_subnets


def _with_descriptions(response: Any, _: Any) -> Any:
    """Keep the `Description` of each instance, which moto replaces with "N/A". Only that text shows
    a registration or deregistration in progress (`InstanceState`, API reference)."""
    name, instances = response._get_param("LoadBalancerName"), response._get_param("Instances", [])
    states = response.elb_backend.describe_instance_health(name, instances)
    defaults = {"Description": "N/A", "ReasonCode": "N/A"}
    return ActionResult({"InstanceStates": [defaults | state for state in states]})
