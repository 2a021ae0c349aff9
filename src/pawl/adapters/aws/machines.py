"""Implements the machine provider port (ports/machines.py) with Auto Scaling groups.

To replace a machine, pawl grows the group by one, verifies the new instance, drains an old
instance, and terminates it, which shrinks the group again.

This works for stateless machines: API servers and workers. An etcd member must keep its disk and
address, which Terraform can provide but an Auto Scaling group cannot.

During a replacement, nothing else may launch or terminate instances, or send traffic to a new API
server that pawl has not verified. pawl therefore suspends the group's zone rebalancing, instance
refresh, scaling and load balancer registration. The process that ends the run resumes them. Scaling
is also resumed while a run is paused.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Protocol

import anyio
from msgspec.structs import replace

from pawl.adapters.aws import groups
from pawl.adapters.aws.api import Aws, AwsRefused
from pawl.adapters.aws.groups import Group, Instance, ending
from pawl.model.errors import Refused, StepFailed, Temporary, Unreachable
from pawl.model.facts.cluster import Machine
from pawl.model.settings.aws import AwsGroupConfig
from pawl.model.settings.layout import OF_ROLE
from pawl.ports.machines import Checksums, Image

LOOK_EVERY = 5.0
"""Seconds between polls of a new instance, which takes about a minute to boot."""
SHOWS = 30
"""Maximum seconds to wait for a change to become visible in the AWS API."""


class Arrivals(Protocol):
    """Establishes trusted SSH access to a new machine."""

    def knows(self, instance: str, address: str) -> bool:
        """Return whether the host key of the instance at this address is already trusted."""
        ...

    async def greet(self, instance: str, name: str, address: str) -> None:
        """Obtain the instance's host key out of band, then log in over SSH to verify the key.

        Raises:
            Unreachable: The key is not available yet, or the login failed.
        """
        ...


class AwsMachines:
    """Implements `Machines` with Auto Scaling groups.

    Args:
        seconds: How long to wait for a new instance to accept SSH connections.
        balancer: The target group or Classic Load Balancer that pawl registers API servers with, or
            "" if there is none.
    """

    def __init__(
        self,
        aws: Aws,
        config: Sequence[AwsGroupConfig],
        arrivals: Arrivals,
        seconds: float,
        balancer: str = "",
    ) -> None:
        self._aws = aws
        self._config = config
        self._arrivals = arrivals
        self._seconds = seconds
        self._balancer = balancer
        self._growing: Mapping[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        """One lock per group. Adding one instance at a time makes the new instance identifiable."""

    async def list(self) -> tuple[Machine, ...]:
        found: list[Machine] = []
        for config in self._config:
            group = await groups.read(self._aws, config.name)
            refresh = await groups.refreshed(self._aws, config.name)
            found += [replace(self._fact(config, i), replaced_by=refresh) for i in group.instances]
        return tuple(found)

    async def add(self, name: str, role: str, pool: str, image: Image) -> Machine:
        config = self._group_for(role, pool)
        async with self._growing[config.name]:
            deadline = anyio.current_time() + self._seconds
            group = await groups.read(self._aws, config.name)
            if group.named(name) is None:
                await self._grow(group, name, image)
            instance = await self._in_service(config.name, name, deadline)
            await self._settle(config.name)
        _verify(instance, name, image)
        await self._answers(instance, deadline)
        return self._fact(config, instance)

    async def may_replace(self, name: str, image: Image) -> None:
        await self.replace(name, image)  # always raises Refused

    async def replace(self, name: str, image: Image) -> Machine:
        raise Refused(
            [
                f"an Auto Scaling group cannot recreate {name} with the same disk and address. "
                "For machines that must keep both, such as etcd members, set `machines.provider: "
                "terraform`, or upgrade in place"
            ]
        )

    async def remove(self, name: str) -> None:
        for config in self._config:
            group = await groups.read(self._aws, config.name)
            if (found := group.named(name)) is None:
                continue
            await self._hold(group)
            await self._end(group, found)
            deadline = anyio.current_time() + self._seconds
            while (await groups.read(self._aws, config.name)).named(name) is not None:
                if anyio.current_time() >= deadline:
                    raise Temporary(
                        f"AWS has not started to terminate {name} ({found.id}).", LOOK_EVERY
                    )
                await anyio.sleep(LOOK_EVERY)
            await self._settle(config.name)

    async def held(self, runs: Mapping[str, str], *, over: bool = True) -> tuple[str, ...]:
        messages: list[str] = []
        for config in self._config:
            group = await groups.read(self._aws, config.name)
            if processes := group.goes_on(over=over):
                messages.append(f"The group {group.name} resumes {', '.join(processes)}.")
            if not over:
                continue
            if refresh := await groups.refreshed(self._aws, config.name):
                messages.append(f"Machines are being terminated without a drain by {refresh}.")
            if release := group.makes(runs):
                messages.append(f"The group {group.name} now launches machines with {release}.")
            pending = group.named(group.tags.get(groups.NAME, ""))
            if group.tags.get(groups.WANTS) == str(group.desired) and pending is None:
                messages.append(
                    f"The desired capacity of the group {group.name} was raised by one to "
                    f"{group.desired}, but AWS has not launched the instance yet: restore the "
                    "previous capacity."
                )
        return tuple(messages)

    async def give_back(
        self,
        runs: Mapping[str, str],
        *,
        over: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        for config in self._config:
            group = await groups.read(self._aws, config.name)
            if over:
                await self._set_release(group, runs, checksums or {})
            if not (processes := group.goes_on(over=over)):
                continue
            await self._aws(
                "autoscaling",
                "resume_processes",
                AutoScalingGroupName=group.name,
                ScalingProcesses=[*processes],
            )
            if over:
                flags = [k for k in group.tags if k.startswith(groups.FLAGS)]
                progress_tags = (groups.NAME, groups.REPLACES, groups.WANTS, groups.HOLDS)
                await groups.wipe(self._aws, group, *progress_tags, *flags)
            else:
                still_suspended = " ".join(p for p in group.holds if p not in processes)
                await groups.write(
                    self._aws, group.name, {groups.HOLDS: still_suspended}, born=False
                )
            for _ in range(SHOWS):
                if not (await groups.read(self._aws, config.name)).goes_on(over=over):
                    break
                await anyio.sleep(1.0)

    async def _set_release(
        self, group: Group, runs: Mapping[str, str], checksums: Mapping[str, Checksums]
    ) -> None:
        """Set the version and checksums for machines that the group launches on its own."""
        release = group.makes(runs) or group.tags.get(groups.VERSION)
        if not release:
            return
        pinned = [key for key in group.tags if key.startswith(groups.SHA256)]
        stale = [key for key in pinned if not key.startswith(f"{groups.SHA256}{release}:")]
        tags = {} if release == group.tags.get(groups.VERSION) else {groups.VERSION: release}
        if pinned == stale:  # no checksums for this release yet, as after an in-place upgrade
            for instance in group.instances:
                if runs.get(instance.name) == release:
                    tags |= groups.checksum_tags(release, checksums.get(instance.name, {}))
        await groups.write(self._aws, group.name, tags, born=True)
        await groups.wipe(self._aws, group, *stale)

    # -- scaling up ------------------------------------------------------------------------------

    def _group_for(self, role: str, pool: str) -> AwsGroupConfig:
        for config in self._config:
            if (config.role, config.pool) == (role, pool):
                return config
        raise Refused([f"no group in aws.groups has the role {role} and the pool {pool}; add one"])

    async def _grow(self, group: Group, name: str, image: Image) -> None:
        """Increase the group's desired capacity by one.

        The absolute target size is stored in a tag first, so a retry after a crash requests the
        same size and does not launch a second instance.
        """
        if group.template.startswith("$"):
            raise Refused(
                [
                    f"the group {group.name} uses version {group.template} of its launch template, "
                    "which can change before the next launch: pin the launch template to a "
                    "version number"
                ]
            )
        await self._hold(group)
        target_size = group.desired + 1
        if group.tags.get(groups.NAME) == name and group.tags.get(groups.WANTS, "").isdecimal():
            target_size = int(group.tags[groups.WANTS])
        if target_size > group.most:
            raise Refused(
                [
                    f"the group {group.name} is limited to {group.most} instances and needs one "
                    "more during a replacement: raise its max_size by one"
                ]
            )
        launch_tags = {
            groups.NAME: name,
            groups.VERSION: image.versions["kubernetes"],
            groups.EPOCH: str(image.epoch),
            groups.REPLACES: image.replaces,
            **{f"{groups.FLAGS}{c}": " ".join(flags) for c, flags in image.flags.items()},
            **groups.checksum_tags(image.versions["kubernetes"], image.checksums),
        }
        await groups.write(self._aws, group.name, {groups.WANTS: str(target_size)}, born=False)
        await groups.write(self._aws, group.name, launch_tags, born=True)
        if group.desired < target_size:
            await self._aws(
                "autoscaling",
                "set_desired_capacity",
                AutoScalingGroupName=group.name,
                DesiredCapacity=target_size,
                HonorCooldown=False,
            )

    async def _in_service(self, group: str, name: str, deadline: float) -> Instance:
        """Wait until the instance is running and InService, with all lifecycle hooks completed."""
        while True:
            found = (await groups.read(self._aws, group)).named(name)
            if found and found.lifecycle == "InService" and found.state == "running":
                return found
            if anyio.current_time() >= deadline:
                status = f"is still {found.lifecycle}" if found else "has not been launched"
                raise StepFailed(
                    f"{name} {status} {self._seconds:.0f} s after the group {group} was scaled up. "
                    f"{await self._last_activity(group)}Then: pawl resume."
                )
            await anyio.sleep(LOOK_EVERY)

    async def _last_activity(self, group: str) -> str:
        """Return the status of the group's latest scaling activity as a sentence, or ""."""
        arguments = {"AutoScalingGroupName": group, "MaxRecords": 1}
        response = await self._aws("autoscaling", "describe_scaling_activities", **arguments)
        for activity in response.get("Activities", ()):
            if status := str(
                activity.get("StatusMessage") or activity.get("Description") or ""
            ).strip():
                return f"AWS reports: {status.rstrip('.')}. "
        return ""

    async def _answers(self, made: Instance, deadline: float) -> None:
        while True:
            try:
                return await self._arrivals.greet(made.id, made.name, made.address)
            except Unreachable as error:
                if anyio.current_time() >= deadline:
                    raise StepFailed(
                        f"{made.name} ({made.id}) is running, but SSH login fails: {error}"
                    ) from error
            await anyio.sleep(LOOK_EVERY)

    # -- scaling down ----------------------------------------------------------------------------

    async def _end(self, group: Group, instance: Instance) -> None:
        try:
            await self._aws(
                "autoscaling",
                "terminate_instance_in_auto_scaling_group",
                InstanceId=instance.id,
                ShouldDecrementDesiredCapacity=True,
            )
        except AwsRefused as error:
            if error.code == "ValidationError" and "min size" in str(error).lower():
                raise StepFailed(
                    f"the group {group.name} is at its minimum size, so {instance.name} cannot be "
                    "removed without a replacement: lower its min_size by one, then: pawl resume."
                ) from error
            if (await groups.read(self._aws, group.name)).named(instance.name) is not None:
                raise

    # -- suspending Auto Scaling processes -------------------------------------------------------

    async def _hold(self, group: Group) -> None:
        """Suspend the Auto Scaling processes that would interfere with a replacement.

        The processes are recorded in a tag first. A stale tag is cleaned up later, whereas an
        unrecorded process would stay suspended forever. Processes that someone else suspended are
        not recorded, so pawl never resumes them.
        """
        interfering = group.interfering(self._balancer)
        new = [p for p in interfering if p not in (*group.suspended, *group.holds)]
        if new:
            recorded = " ".join([*group.holds, *new])
            await groups.write(self._aws, group.name, {groups.HOLDS: recorded}, born=False)
        if to_suspend := [p for p in (*group.holds, *new) if p not in group.suspended]:
            await self._aws(
                "autoscaling",
                "suspend_processes",
                AutoScalingGroupName=group.name,
                ScalingProcesses=to_suspend,
            )

    async def _settle(self, name: str) -> None:
        """Reset the group's launch tags to match its oldest instance, and remove the name tag."""
        group = await groups.read(self._aws, name)
        defaults = {k: v for k, v in group.usual().items() if group.tags.get(k) != v}
        await groups.write(self._aws, name, defaults, born=True)
        flags = [k for k in group.tags if k.startswith(groups.FLAGS) and k not in group.usual()]
        await groups.wipe(self._aws, group, groups.NAME, groups.REPLACES, groups.WANTS, *flags)

    def _fact(self, config: AwsGroupConfig, instance: Instance) -> Machine:
        """Convert an instance to a `Machine`.

        An instance that pawl launched counts as running only after its SSH host key is trusted.
        """
        launched_by_pawl = groups.NAME in instance.tags
        in_service = instance.lifecycle == "InService" and instance.state == "running"
        return Machine(
            name=instance.name,
            address=instance.address,
            roles=(config.role,),
            pool=config.pool,
            identity=instance.id,
            replaces=instance.tags.get(groups.REPLACES, ""),
            running=in_service
            and (not launched_by_pawl or self._arrivals.knows(instance.id, instance.address)),
            versions=dict.fromkeys(OF_ROLE[config.role], instance.version)
            if instance.version
            else {},
        )


def _verify(made: Instance, name: str, image: Image) -> None:
    """Raise `StepFailed` unless the instance was launched with the requested tags."""
    expected = {
        groups.NAME: name,
        groups.VERSION: image.versions["kubernetes"],
        **{f"{groups.FLAGS}{c}": " ".join(flags) for c, flags in image.flags.items()},
        **groups.checksum_tags(image.versions["kubernetes"], image.checksums),
    }
    mismatches = [
        f"{k} is {made.tags.get(k) or 'not set'}"
        for k, v in expected.items()
        if made.tags.get(k) != v
    ]
    if mismatches:
        raise StepFailed(
            f"{name} was launched with the wrong tags ({', '.join(mismatches)}): terminate it with "
            f"`{ending(made.id)}`, then: pawl resume."
        )
