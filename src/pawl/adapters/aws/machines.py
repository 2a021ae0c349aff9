"""Auto Scaling groups as pawl's provider of machines (ports/machines.py).

    the group grows by one -> the new machine is verified -> pawl drains an old one -> it is ended,
                                                             and the group shrinks by one

For machines without an identity: API servers and workers. An etcd member keeps its disk and
address, which a group cannot give to a new machine; Terraform can.

While machines are replaced, nothing else may end or make any, or send connections to a new API
server that pawl has not checked. So the group's own balancing between zones, its instance refresh,
its scaling and its registering with the load balancer are suspended, and given back when the run is
over, by whoever ends it. A run that stops for a while lets the group scale meanwhile.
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
"""Seconds between two looks at a machine that takes a minute to boot."""
SHOWS = 30
"""Seconds in which AWS must show what was changed."""


class Arrivals(Protocol):
    """Who lets a new machine in."""

    def knows(self, instance: str, address: str) -> bool:
        """Return whether the host key of this machine, which is at the address now, is known."""
        ...

    async def greet(self, instance: str, name: str, address: str) -> None:
        """Learn the host key on another way than the network, and log in with it. Raises
        `Unreachable` for as long as that does not work."""
        ...


class AwsMachines:
    """`Machines`. `seconds`: how long a new machine may take until its sshd answers. `balancer`:
    the target group or classic load balancer that pawl registers API servers with, "" for none."""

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
        """A group grows by one machine at a time: which one is new would be a guess otherwise."""

    async def list(self) -> tuple[Machine, ...]:
        found: list[Machine] = []
        for config in self._config:
            group = await groups.read(self._aws, config.name)
            by = await groups.refreshed(self._aws, config.name)
            found += [replace(self._fact(config, i), replaced_by=by) for i in group.instances]
        return tuple(found)

    async def add(self, name: str, role: str, pool: str, image: Image) -> Machine:
        config = self._group_for(role, pool)
        async with self._growing[config.name]:
            deadline = anyio.current_time() + self._seconds
            group = await groups.read(self._aws, config.name)
            if group.named(name) is None:
                await self._grow(group, name, image)
            made = await self._in_service(config.name, name, deadline)
            await self._settle(config.name)
        _verify(made, name, image)
        await self._answers(made, deadline)
        return self._fact(config, made)

    async def may_replace(self, name: str, image: Image) -> None:
        await self.replace(name, image)  # which refuses

    async def replace(self, name: str, image: Image) -> Machine:
        raise Refused(
            [
                f"an Auto Scaling group cannot make {name} anew with the disk and address that it "
                "has. For machines that keep them, as etcd members do, set `machines.provider: "
                "terraform`; or upgrade in place"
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
                    raise Temporary(f"AWS has not begun to end {name} ({found.id}).", LOOK_EVERY)
                await anyio.sleep(LOOK_EVERY)
            await self._settle(config.name)

    async def held(self, runs: Mapping[str, str], *, over: bool = True) -> tuple[str, ...]:
        told: list[str] = []
        for config in self._config:
            group = await groups.read(self._aws, config.name)
            if on := group.goes_on(over=over):
                told.append(f"The group {group.name} goes on with {', '.join(on)}.")
            if not over:
                continue
            if by := await groups.refreshed(self._aws, config.name):
                told.append(f"Machines are ended undrained by {by}.")
            if release := group.makes(runs):
                told.append(f"The group {group.name} makes machines with {release} now.")
            there = group.named(group.tags.get(groups.NAME, ""))
            if group.tags.get(groups.WANTS) == str(group.desired) and there is None:
                told.append(
                    f"The group {group.name} is to have {group.desired} machines, one more than "
                    "before, and AWS has not made it yet: set its desired capacity back."
                )
        return tuple(told)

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
            if not (on := group.goes_on(over=over)):
                continue
            await self._aws(
                "autoscaling",
                "resume_processes",
                AutoScalingGroupName=group.name,
                ScalingProcesses=[*on],
            )
            if over:
                flags = [k for k in group.tags if k.startswith(groups.FLAGS)]
                notes = (groups.NAME, groups.REPLACES, groups.WANTS, groups.HOLDS)
                await groups.wipe(self._aws, group, *notes, *flags)
            else:
                rest = " ".join(p for p in group.holds if p not in on)
                await groups.write(self._aws, group.name, {groups.HOLDS: rest}, born=False)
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

    # -- one machine more ------------------------------------------------------------------------

    def _group_for(self, role: str, pool: str) -> AwsGroupConfig:
        for config in self._config:
            if (config.role, config.pool) == (role, pool):
                return config
        raise Refused([f"no group in aws.groups has the role {role} and the pool {pool}; name it"])

    async def _grow(self, group: Group, name: str, image: Image) -> None:
        """Order one machine more. The size is noted before it is ordered, as a number: whoever
        repeats this after a crash orders the same size, and no second machine."""
        if group.template.startswith("$"):
            raise Refused(
                [
                    f"the group {group.name} makes machines from {group.template} of its launch "
                    "template, so nobody knows from what the next one is made: name a version by "
                    "its number"
                ]
            )
        await self._hold(group)
        wants = group.desired + 1
        if group.tags.get(groups.NAME) == name and group.tags.get(groups.WANTS, "").isdecimal():
            wants = int(group.tags[groups.WANTS])
        if wants > group.most:
            raise Refused(
                [
                    f"the group {group.name} may have {group.most} machines and needs one more "
                    "while one is replaced: raise its max_size by one"
                ]
            )
        born = {
            groups.NAME: name,
            groups.VERSION: image.versions["kubernetes"],
            groups.EPOCH: str(image.epoch),
            groups.REPLACES: image.replaces,
            **{f"{groups.FLAGS}{c}": " ".join(flags) for c, flags in image.flags.items()},
            **groups.checksum_tags(image.versions["kubernetes"], image.checksums),
        }
        await groups.write(self._aws, group.name, {groups.WANTS: str(wants)}, born=False)
        await groups.write(self._aws, group.name, born, born=True)
        if group.desired < wants:
            await self._aws(
                "autoscaling",
                "set_desired_capacity",
                AutoScalingGroupName=group.name,
                DesiredCapacity=wants,
                HonorCooldown=False,
            )

    async def _in_service(self, group: str, name: str, deadline: float) -> Instance:
        """Wait until the group has the machine in service, past all hooks that hold it."""
        while True:
            found = (await groups.read(self._aws, group)).named(name)
            if found and found.lifecycle == "InService" and found.state == "running":
                return found
            if anyio.current_time() >= deadline:
                stands = f"is {found.lifecycle}" if found else "was not made"
                raise StepFailed(
                    f"{name} {stands} {self._seconds:.0f} s after the group {group} was to grow. "
                    f"{await self._last_activity(group)}Then: pawl resume."
                )
            await anyio.sleep(LOOK_EVERY)

    async def _last_activity(self, group: str) -> str:
        """Return what AWS says of the group's last attempt, as a sentence; "" for nothing."""
        arguments = {"AutoScalingGroupName": group, "MaxRecords": 1}
        told = await self._aws("autoscaling", "describe_scaling_activities", **arguments)
        for each in told.get("Activities", ()):
            if said := str(each.get("StatusMessage") or each.get("Description") or "").strip():
                return f"AWS says: {said.rstrip('.')}. "
        return ""

    async def _answers(self, made: Instance, deadline: float) -> None:
        while True:
            try:
                return await self._arrivals.greet(made.id, made.name, made.address)
            except Unreachable as error:
                if anyio.current_time() >= deadline:
                    raise StepFailed(
                        f"{made.name} ({made.id}) runs, and nobody can log in to it: {error}"
                    ) from error
            await anyio.sleep(LOOK_EVERY)

    # -- one machine less ------------------------------------------------------------------------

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
                    f"the group {group.name} is at its smallest size, so {instance.name} cannot go "
                    "without another in its place: lower its min_size by one, then: pawl resume."
                ) from error
            if (await groups.read(self._aws, group.name)).named(instance.name) is not None:
                raise

    # -- what nobody else may do meanwhile -------------------------------------------------------

    async def _hold(self, group: Group) -> None:
        """Suspend what must rest meanwhile. Noted first: a note too much is taken back, and a
        suspended process without one would stay so for good. What somebody else has suspended is
        not pawl's to give back."""
        rest = group.interfering(self._balancer)
        new = [p for p in rest if p not in (*group.suspended, *group.holds)]
        if new:
            holds = " ".join([*group.holds, *new])
            await groups.write(self._aws, group.name, {groups.HOLDS: holds}, born=False)
        if wanted := [p for p in (*group.holds, *new) if p not in group.suspended]:
            await self._aws(
                "autoscaling",
                "suspend_processes",
                AutoScalingGroupName=group.name,
                ScalingProcesses=wanted,
            )

    async def _settle(self, name: str) -> None:
        """Let the group make by itself what its oldest machines are, and none with a name."""
        group = await groups.read(self._aws, name)
        usual = {k: v for k, v in group.usual().items() if group.tags.get(k) != v}
        await groups.write(self._aws, name, usual, born=True)
        flags = [k for k in group.tags if k.startswith(groups.FLAGS) and k not in group.usual()]
        await groups.wipe(self._aws, group, groups.NAME, groups.REPLACES, groups.WANTS, *flags)

    def _fact(self, config: AwsGroupConfig, instance: Instance) -> Machine:
        """One that pawl has ordered runs for pawl only once it can log in there."""
        ordered = groups.NAME in instance.tags
        serves = instance.lifecycle == "InService" and instance.state == "running"
        return Machine(
            name=instance.name,
            address=instance.address,
            roles=(config.role,),
            pool=config.pool,
            identity=instance.id,
            replaces=instance.tags.get(groups.REPLACES, ""),
            running=serves and (not ordered or self._arrivals.knows(instance.id, instance.address)),
            versions=dict.fromkeys(OF_ROLE[config.role], instance.version)
            if instance.version
            else {},
        )


def _verify(made: Instance, name: str, image: Image) -> None:
    """Raise `StepFailed` unless the machine was born with what was ordered."""
    wanted = {
        groups.NAME: name,
        groups.VERSION: image.versions["kubernetes"],
        **{f"{groups.FLAGS}{c}": " ".join(flags) for c, flags in image.flags.items()},
        **groups.checksum_tags(image.versions["kubernetes"], image.checksums),
    }
    other = [
        f"{k} is {made.tags.get(k) or 'not set'}"
        for k, v in wanted.items()
        if made.tags.get(k) != v
    ]
    if other:
        raise StepFailed(
            f"{name} was not born as ordered ({', '.join(other)}): end it with "
            f"`{ending(made.id)}`, then: pawl resume."
        )
