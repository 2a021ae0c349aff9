"""Read an Auto Scaling group and manage the tags that pawl sets while it replaces instances.

The configuration of a new instance is stored in group tags that propagate at launch, and the
instance reads them from EC2 during its first boot. One launch template therefore works for every
version, and pawl needs no permission to launch instances. pawl also stores its own progress in
tags, so that another process can resume after a crash.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from shlex import quote
from typing import Any

import msgspec

from pawl.core.model.errors import StepFailed
from pawl.core.model.version import Version
from pawl.core.ports.machines import Checksums
from pawl.infra.aws.api import Aws

NAME_TAG, VERSION_TAG, EPOCH_TAG = "pawl:name", "pawl:kubernetes", "pawl:epoch"
FLAGS_TAG_PREFIX = "pawl:flags:"
"""Tags that an instance gets at launch: its name, the Kubernetes version, the fencing epoch, and
the extra flags of each component (`FLAGS_TAG_PREFIX` followed by the component name)."""
REPLACES_TAG = "pawl:replaces"
"""The tag that records which instance pawl created this one to replace."""
SHA256_TAG_PREFIX = "pawl:sha256:"
"""The prefix of the tags `pawl:sha256:VERSION:COMPONENT:FILE`, which the first boot verifies its
downloads against. The version is in the key because a group has two releases during an upgrade."""
TARGET_SIZE_TAG, SUSPENDED_TAG = "pawl:target-size", "pawl:suspended"
"""Tags on the Auto Scaling group, not its instances, that record the group's target size including
the new instance, and the Auto Scaling processes that pawl suspended."""
SCALING_PROCESSES = ("AlarmNotification", "ScheduledActions")
"""Auto Scaling processes that resize a group based on load or on a schedule."""
INTERFERING_PROCESSES = ("AZRebalance", "InstanceRefresh", *SCALING_PROCESSES)
"""Auto Scaling processes that could launch instances, or terminate them without a drain, while pawl
replaces instances."""
REGISTRATION_PROCESS = "AddToLoadBalancer"
"""The Auto Scaling process that registers a new instance with the group's load balancers, even if
the instance is not ready."""
HEALTH_CHECK_PROCESS = "HealthCheck"
"""The Auto Scaling process that marks instances unhealthy. With ELB health checks, this includes
instances that pawl has deregistered or not registered yet."""
HEALTH_REPLACEMENT_PROCESSES = {HEALTH_CHECK_PROCESS, "ReplaceUnhealthy"}
"""The Auto Scaling processes that replace unhealthy instances. While either is suspended, a group
does not terminate them."""
FINAL_REFRESH_STATES = ("Successful", "Failed", "Cancelled", "RollbackFailed", "RollbackSuccessful")
"""States of an instance refresh that has ended."""
INACTIVE_STATE_PREFIXES = ("Terminat", "Detach", "Warmed")
"""Lifecycle state prefixes of instances that are leaving the group or are in its warm pool."""


_NAME_PATTERN = re.compile(r"[a-z0-9][a-z0-9.-]{0,62}")
_VERSION_PATTERN = re.compile(r"\d{1,4}\.\d{1,4}\.\d{1,4}")
MAX_FILTER_VALUES = 200
"""Maximum number of values that EC2 accepts in one filter."""


class Instance(msgspec.Struct, frozen=True, kw_only=True):
    """An instance in an Auto Scaling group. `lifecycle` is from the group, `state` from EC2."""

    id: str
    lifecycle: str
    state: str
    address: str
    tags: dict[str, str]

    @property
    def name(self) -> str:
        """Return the name from the instance's tag, or the instance ID if pawl did not name it."""
        tag = self.tags.get(NAME_TAG, "")
        return tag if _NAME_PATTERN.fullmatch(tag) else self.id

    @property
    def version(self) -> str:
        """Return the Kubernetes version that the instance was launched with, or "" if untagged."""
        tag = self.tags.get(VERSION_TAG, "")
        return tag if _VERSION_PATTERN.fullmatch(tag) else ""


class Group(msgspec.Struct, frozen=True, kw_only=True):
    """The current state of an Auto Scaling group. `template` is its launch template version."""

    name: str
    desired: int
    max_size: int
    template: str
    suspended: tuple[str, ...]
    balancers: frozenset[str]
    """Target group ARNs and Classic Load Balancer names that new instances are registered with."""
    health_check_type: str
    """The group's health check type: "EC2" or "ELB"."""
    tags: dict[str, str]
    instances: tuple[Instance, ...]

    @property
    def suspended_by_pawl(self) -> tuple[str, ...]:
        """Return the Auto Scaling processes that pawl suspended."""
        allowed = (*INTERFERING_PROCESSES, REGISTRATION_PROCESS, HEALTH_CHECK_PROCESS)
        return tuple(p for p in self.tags.get(SUSPENDED_TAG, "").split() if p in allowed)

    def processes_to_resume(self, *, over: bool) -> tuple[str, ...]:
        """Return the suspended Auto Scaling processes to resume when a run stops.

        If the run has ended (`over`), these are all processes that pawl suspended. If it is only
        paused, these are the scaling processes, unless a new instance is pending: scaling would
        change the group size, which a resumed run uses to detect the pending instance.
        """
        if over:
            return self.suspended_by_pawl
        return (
            ()
            if NAME_TAG in self.tags
            else tuple(p for p in self.suspended_by_pawl if p in SCALING_PROCESSES)
        )

    def processes_to_suspend(self, balancer: str) -> tuple[str, ...]:
        """Return the Auto Scaling processes to suspend while pawl replaces instances.

        `balancer` is the load balancer that pawl registers API servers with. If the group also uses
        other load balancers, automatic registration stays on, because pawl does not manage those.
        """
        health_checks = (HEALTH_CHECK_PROCESS,) if "ELB" in self.health_check_type else ()
        registration = (REGISTRATION_PROCESS,) if self.balancers == {balancer} else ()
        return (*INTERFERING_PROCESSES, *health_checks, *registration)

    def named(self, name: str) -> Instance | None:
        """Return the instance with this name, if any. Raise `StepFailed` if the name is
        ambiguous."""
        found = [i for i in self.instances if i.name == name]
        if len(found) > 1:
            raise StepFailed(
                f"{len(found)} instances in the group {self.name} are named {name}: "
                f"{', '.join(i.id for i in found)}. Terminate the unused instance with "
                f"`{terminate_command('INSTANCE')}`, then run `pawl resume`."
            )
        return found[0] if found else None

    def version_tag_update(self, runs: Mapping[str, str]) -> str:
        """Return the new value for the Auto Scaling group's Kubernetes version tag, or "" if the
        tag is up to date or absent.

        The tag applies to instances that the group launches on its own, so it must name the oldest
        version that runs in the group. `runs` maps machine names to running versions. If `runs`
        covers no instance, the launch versions are used, although an in-place upgrade does not
        update them.
        """
        tagged = self.tags.get(VERSION_TAG, "")
        running = [runs[i.name] for i in self.instances if i.name in runs]
        known = running or [i.version for i in self.instances if i.version]
        oldest = min(known, key=Version.parse, default=tagged)
        return oldest if tagged and oldest != tagged else ""

    def default_tags(self) -> dict[str, str]:
        """Return the tags for instances that the Auto Scaling group launches on its own to replace
        failed ones.

        The tags come from the instance with the oldest version, which is compatible with all
        others. Flag tags are included only while all instances have that version. An instance that
        is due for replacement may no longer use its launch flags, because the emulated version ends
        with the upgrade that set it.
        """
        known = [i for i in self.instances if i.version]
        if not known:
            return {}
        oldest = min(known, key=lambda i: Version.parse(i.version))
        same_version = all(i.version == oldest.version for i in known)
        return {
            k: v
            for k, v in oldest.tags.items()
            if k == VERSION_TAG or (same_version and k.startswith(FLAGS_TAG_PREFIX))
        }


def checksum_tags(version: str, checksums: Checksums) -> dict[str, str]:
    """Return the tags that pass the checksums of a release to new machines."""
    return {
        f"{SHA256_TAG_PREFIX}{version}:{component}:{file}": sha256
        for component, files in checksums.items()
        for file, sha256 in files.items()
    }


def terminate_command(instance: str) -> str:
    """Return the AWS CLI command that terminates an instance and shrinks its group.

    Without the decrement, AWS would launch a replacement that pawl did not request.
    """
    return (
        f"aws autoscaling terminate-instance-in-auto-scaling-group --instance-id {instance} "
        "--should-decrement-desired-capacity"
    )


async def describe(aws: Aws, name: str) -> Group:
    """Fetch an Auto Scaling group and its instances. Raise `StepFailed` if it does not exist."""
    response = await aws(
        "autoscaling", "describe_auto_scaling_groups", AutoScalingGroupNames=[name]
    )
    if not response.get("AutoScalingGroups"):
        raise StepFailed(f"the Auto Scaling group {name} does not exist: fix aws.groups")
    group = response["AutoScalingGroups"][0]
    lifecycles = {
        str(i["InstanceId"]): str(i["LifecycleState"])
        for i in group.get("Instances", ())
        if not str(i["LifecycleState"]).startswith(INACTIVE_STATE_PREFIXES)
    }
    return Group(
        name=name,
        desired=int(group["DesiredCapacity"]),
        max_size=int(group["MaxSize"]),
        template=_template(group),
        suspended=tuple(str(p["ProcessName"]) for p in group.get("SuspendedProcesses", ())),
        balancers=_balancers(group),
        health_check_type=str(group.get("HealthCheckType", "")),
        tags=_tags(group),
        instances=await _instances(aws, lifecycles),
    )


async def active_refresh(aws: Aws, name: str) -> str:
    """Describe the group's active instance refresh and how to cancel it; "" if there is none."""
    response = await aws("autoscaling", "describe_instance_refreshes", AutoScalingGroupName=name)
    if all(r["Status"] in FINAL_REFRESH_STATES for r in response.get("InstanceRefreshes", ())):
        return ""
    cancel = f"aws autoscaling cancel-instance-refresh --auto-scaling-group-name {quote(name)}"
    return f"an instance refresh of the group {name} (to cancel it: {cancel})"


async def _instances(aws: Aws, lifecycles: Mapping[str, str]) -> tuple[Instance, ...]:
    """Fetch the EC2 details of a group's instances, skipping those that EC2 does not list yet.

    A new instance appears in the group before it appears in EC2. The request uses a filter because
    one unknown instance ID would make the whole request fail.
    """
    found: list[Mapping[str, Any]] = []
    remaining: Sequence[str] = sorted(lifecycles)
    while remaining:
        filters = [{"Name": "instance-id", "Values": [*remaining[:MAX_FILTER_VALUES]]}]
        response = await aws("ec2", "describe_instances", Filters=filters)
        found += [i for r in response.get("Reservations", ()) for i in r["Instances"]]
        remaining = remaining[MAX_FILTER_VALUES:]
    return tuple(
        Instance(
            id=str(instance["InstanceId"]),
            lifecycle=lifecycles[str(instance["InstanceId"])],
            state=str(instance["State"]["Name"]),
            address=str(instance.get("PrivateIpAddress", "")),
            tags=_tags(instance),
        )
        for instance in sorted(found, key=lambda i: str(i["InstanceId"]))
        if instance["State"]["Name"] not in ("shutting-down", "terminated")
    )


def _tags(resource: Mapping[str, Any]) -> dict[str, str]:
    return {str(t["Key"]): str(t.get("Value", "")) for t in resource.get("Tags", ())}


def _balancers(group: Mapping[str, Any]) -> frozenset[str]:
    sources = (str(s["Identifier"]) for s in group.get("TrafficSources", ()))
    named = (*group.get("TargetGroupARNs", ()), *group.get("LoadBalancerNames", ()))
    return frozenset({*sources, *map(str, named)})


def _template(group: Mapping[str, Any]) -> str:
    """Return the group's launch template version, or "" if it has no launch template."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    template = group.get("LaunchTemplate") or mixed.get("LaunchTemplateSpecification") or {}
    return str(template.get("Version", ""))


async def write_tags(aws: Aws, group: str, tags: Mapping[str, str], *, propagate: bool) -> None:
    """Set tags on the Auto Scaling group. With `propagate`, they also propagate to new
    instances."""
    if tags:
        await aws(
            "autoscaling",
            "create_or_update_tags",
            Tags=_tag_arguments(group, tags, propagate=propagate),
        )


async def delete_tags(aws: Aws, group: Group, *keys: str) -> None:
    """Delete these tags from the Auto Scaling group, skipping any that are not set."""
    present = {k: group.tags[k] for k in keys if k in group.tags}
    if present:
        await aws(
            "autoscaling", "delete_tags", Tags=_tag_arguments(group.name, present, propagate=False)
        )


def _tag_arguments(group: str, tags: Mapping[str, str], *, propagate: bool) -> list[dict[str, Any]]:
    return [
        {
            "ResourceId": group,
            "ResourceType": "auto-scaling-group",
            "Key": key,
            "Value": value,
            "PropagateAtLaunch": propagate,
        }
        for key, value in tags.items()
    ]
