"""An Auto Scaling group: its machines, and what pawl writes on it while it replaces them.

What a new machine is made from stands in tags of the group, which its machines are born with: their
first boot asks EC2 for them. So one launch template makes every version, and
nothing needs the right to start instances. pawl's own notes are tags too, because they must be
found by whoever goes on after a crash.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from shlex import quote
from typing import Any

import msgspec

from pawl.adapters.aws.api import Aws
from pawl.model.errors import StepFailed
from pawl.model.version import Version
from pawl.ports.machines import Checksums

NAME, VERSION, EPOCH = "pawl:name", "pawl:kubernetes", "pawl:epoch"
FLAGS = "pawl:flags:"
"""What a machine is born with: its name, the release, the epoch of the pawl process, and after
`FLAGS` the component whose extra flags the tag holds."""
REPLACES = "pawl:replaces"
"""The tag that records which instance pawl created this one to replace."""
SHA256 = "pawl:sha256:"
"""The prefix of the tags `pawl:sha256:VERSION:COMPONENT:FILE`, which the first boot verifies its
downloads against. The version is in the key because a group has two releases during an upgrade."""
WANTS, HOLDS = "pawl:wants", "pawl:holds"
"""Notes of pawl on the group alone: the size that it is to have with the new machine, and the
processes that pawl has suspended."""
SCALES = ("AlarmNotification", "ScheduledActions")
"""Processes by which a group follows its load and its calendar."""
INTERFERE = ("AZRebalance", "InstanceRefresh", *SCALES)
"""Processes that end machines by themselves, undrained, or make some, while pawl replaces them."""
REGISTERS = "AddToLoadBalancer"
"""The process that gives a new machine to the group's load balancers, ready or not."""
JUDGES = "HealthCheck"
"""The process that has a machine ended. Where a load balancer's checks count for the group, that is
also one which pawl has taken out of the balancer, or not put in yet."""
SPARE = {JUDGES, "ReplaceUnhealthy"}
"""While one of them is suspended, a group ends no machine for its health."""
REFRESHED = ("Successful", "Failed", "Cancelled", "RollbackFailed", "RollbackSuccessful")
"""States of an instance refresh that is over."""
GOES = ("Terminat", "Detach", "Warmed")
"""How the lifecycle states begin of machines that are the group's no longer, or not yet."""


_A_NAME = re.compile(r"[a-z0-9][a-z0-9.-]{0,62}")
_A_VERSION = re.compile(r"\d{1,4}\.\d{1,4}\.\d{1,4}")
AT_ONCE = 200
"""Values that EC2 takes in one filter."""


class Instance(msgspec.Struct, frozen=True, kw_only=True):
    """A machine of a group. `lifecycle` is what the group says, `state` what EC2 says."""

    id: str
    lifecycle: str
    state: str
    address: str
    tags: dict[str, str]

    @property
    def name(self) -> str:
        """Its name; a machine that the group has made by itself bears its instance's id."""
        told = self.tags.get(NAME, "")
        return told if _A_NAME.fullmatch(told) else self.id

    @property
    def version(self) -> str:
        """The release that it was born with, "" where no tag tells one."""
        told = self.tags.get(VERSION, "")
        return told if _A_VERSION.fullmatch(told) else ""


class Group(msgspec.Struct, frozen=True, kw_only=True):
    """A group as it is now. `template` is the version of its launch template."""

    name: str
    desired: int
    most: int
    template: str
    suspended: tuple[str, ...]
    balancers: frozenset[str]
    """Those that new machines are registered with: ARNs of target groups, names of classic ones."""
    checked: str
    """Whose checks count for its machines: "EC2", or "ELB"."""
    tags: dict[str, str]
    instances: tuple[Instance, ...]

    @property
    def holds(self) -> tuple[str, ...]:
        """Processes that pawl has suspended."""
        may = (*INTERFERE, REGISTERS, JUDGES)
        return tuple(p for p in self.tags.get(HOLDS, "").split() if p in may)

    def goes_on(self, *, over: bool) -> tuple[str, ...]:
        """Return the processes that go on when a run stops: all that pawl has suspended once it is
        `over`, else those that scale. They wait for a machine that is ordered, since they would
        change the size by which whoever goes on knows that."""
        if over:
            return self.holds
        return () if NAME in self.tags else tuple(p for p in self.holds if p in SCALES)

    def interfering(self, balancer: str) -> tuple[str, ...]:
        """Return the processes that must rest while pawl replaces machines. `balancer` is the one
        that pawl registers API servers with; where the group has others too, AWS goes on
        registering, for nobody else would do it there."""
        judges = (JUDGES,) if "ELB" in self.checked else ()
        registers = (REGISTERS,) if self.balancers == {balancer} else ()
        return (*INTERFERE, *judges, *registers)

    def named(self, name: str) -> Instance | None:
        """Return the machine of that name. Raises `StepFailed` where two have it."""
        found = [i for i in self.instances if i.name == name]
        if len(found) > 1:
            raise StepFailed(
                f"{len(found)} machines of the group {self.name} are named {name}: "
                f"{', '.join(i.id for i in found)}. End the one that is not in use, with "
                f"`{ending('INSTANCE')}`, then: pawl resume."
            )
        return found[0] if found else None

    def makes(self, runs: Mapping[str, str]) -> str:
        """Return the release that the group's tag must name, for machines that the group makes by
        itself; "" where it names that already, or there is no such tag.

        It is the oldest release that runs in the group. `runs` has it by machine; where it has none
        of them, what they were made with counts, which an upgrade in place does not change."""
        told = self.tags.get(VERSION, "")
        seen = [runs[i.name] for i in self.instances if i.name in runs]
        known = seen or [i.version for i in self.instances if i.version]
        oldest = min(known, key=Version.parse, default=told)
        return oldest if told and oldest != told else ""

    def usual(self) -> dict[str, str]:
        """Return the tags for machines that the group makes by itself, in place of one that has
        failed: what the oldest release in it has, which all others still go with.

        Flags count only while all machines have that release. One that is to be replaced may have
        lost those that it was born with: the emulated version ends with the upgrade that set it.
        """
        known = [i for i in self.instances if i.version]
        if not known:
            return {}
        oldest = min(known, key=lambda i: Version.parse(i.version))
        alike = all(i.version == oldest.version for i in known)
        return {
            k: v for k, v in oldest.tags.items() if k == VERSION or (alike and k.startswith(FLAGS))
        }


def checksum_tags(version: str, checksums: Checksums) -> dict[str, str]:
    """Return the tags that pass the checksums of a release to new machines."""
    return {
        f"{SHA256}{version}:{component}:{file}": sha256
        for component, files in checksums.items()
        for file, sha256 in files.items()
    }


def ending(instance: str) -> str:
    """Return the command that ends a machine, and makes its group smaller: else AWS would make
    another in its place, which pawl has not ordered."""
    return (
        f"aws autoscaling terminate-instance-in-auto-scaling-group --instance-id {instance} "
        "--should-decrement-desired-capacity"
    )


async def read(aws: Aws, name: str) -> Group:
    """Return the group with its machines. Raises `StepFailed` where AWS knows none of that name."""
    told = await aws("autoscaling", "describe_auto_scaling_groups", AutoScalingGroupNames=[name])
    if not told.get("AutoScalingGroups"):
        raise StepFailed(f"AWS has no Auto Scaling group {name}: correct aws.groups")
    group = told["AutoScalingGroups"][0]
    here = {
        str(i["InstanceId"]): str(i["LifecycleState"])
        for i in group.get("Instances", ())
        if not str(i["LifecycleState"]).startswith(GOES)
    }
    return Group(
        name=name,
        desired=int(group["DesiredCapacity"]),
        most=int(group["MaxSize"]),
        template=_template(group),
        suspended=tuple(str(p["ProcessName"]) for p in group.get("SuspendedProcesses", ())),
        balancers=_balancers(group),
        checked=str(group.get("HealthCheckType", "")),
        tags=_tags(group),
        instances=await _instances(aws, here),
    )


async def refreshed(aws: Aws, name: str) -> str:
    """Return the instance refresh that replaces the group's machines now, with the command that
    cancels it; "" where none is under way."""
    told = await aws("autoscaling", "describe_instance_refreshes", AutoScalingGroupName=name)
    if all(r["Status"] in REFRESHED for r in told.get("InstanceRefreshes", ())):
        return ""
    cancel = f"aws autoscaling cancel-instance-refresh --auto-scaling-group-name {quote(name)}"
    return f"an instance refresh of the group {name} (to cancel it: {cancel})"


async def _instances(aws: Aws, lifecycles: Mapping[str, str]) -> tuple[Instance, ...]:
    """Return what EC2 says of a group's machines, but those that it does not know yet.

    The group hears of a new machine first. They are asked for by a filter, since an unknown id
    would refuse them all.
    """
    found: list[Mapping[str, Any]] = []
    wanted: Sequence[str] = sorted(lifecycles)
    while wanted:
        filters = [{"Name": "instance-id", "Values": [*wanted[:AT_ONCE]]}]
        told = await aws("ec2", "describe_instances", Filters=filters)
        found += [i for r in told.get("Reservations", ()) for i in r["Instances"]]
        wanted = wanted[AT_ONCE:]
    return tuple(
        Instance(
            id=str(each["InstanceId"]),
            lifecycle=lifecycles[str(each["InstanceId"])],
            state=str(each["State"]["Name"]),
            address=str(each.get("PrivateIpAddress", "")),
            tags=_tags(each),
        )
        for each in sorted(found, key=lambda i: str(i["InstanceId"]))
        if each["State"]["Name"] not in ("shutting-down", "terminated")
    )


def _tags(thing: Mapping[str, Any]) -> dict[str, str]:
    return {str(t["Key"]): str(t.get("Value", "")) for t in thing.get("Tags", ())}


def _balancers(group: Mapping[str, Any]) -> frozenset[str]:
    sources = (str(s["Identifier"]) for s in group.get("TrafficSources", ()))
    named = (*group.get("TargetGroupARNs", ()), *group.get("LoadBalancerNames", ()))
    return frozenset({*sources, *map(str, named)})


def _template(group: Mapping[str, Any]) -> str:
    """Return the version of the launch template; "" for a group that has none."""
    mixed = group.get("MixedInstancesPolicy", {}).get("LaunchTemplate", {})
    template = group.get("LaunchTemplate") or mixed.get("LaunchTemplateSpecification") or {}
    return str(template.get("Version", ""))


async def write(aws: Aws, group: str, tags: Mapping[str, str], *, born: bool) -> None:
    """Write tags on the group; `born`: new machines get them too."""
    if tags:
        await aws("autoscaling", "create_or_update_tags", Tags=_of(group, tags, born=born))


async def wipe(aws: Aws, group: Group, *keys: str) -> None:
    """Take these tags off the group, as far as it has them."""
    there = {k: group.tags[k] for k in keys if k in group.tags}
    if there:
        await aws("autoscaling", "delete_tags", Tags=_of(group.name, there, born=False))


def _of(group: str, tags: Mapping[str, str], *, born: bool) -> list[dict[str, Any]]:
    return [
        {
            "ResourceId": group,
            "ResourceType": "auto-scaling-group",
            "Key": key,
            "Value": value,
            "PropagateAtLaunch": born,
        }
        for key, value in tags.items()
    ]
