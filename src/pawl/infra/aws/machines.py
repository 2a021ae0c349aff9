"""Implements the interface for creating and deleting machines (core/ports/machines.py) with AWS
Auto Scaling groups.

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

from pawl.core.model.errors import Refused, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import Machine
from pawl.core.model.settings.aws import AwsGroupConfig
from pawl.core.model.settings.layout import COMPONENTS_BY_ROLE
from pawl.core.ports.machines import Checksums, MachineImage
from pawl.infra.aws import groups
from pawl.infra.aws.api import Aws, AwsError
from pawl.infra.aws.groups import Group, Instance, terminate_command

POLL_SECONDS = 5.0
"""Seconds between polls of a new instance, which takes about a minute to boot."""
CONSISTENCY_SECONDS = 30
"""Maximum seconds to wait for a change to become visible in the AWS API."""


class HostAccess(Protocol):
    """Establishes trusted SSH access to a new machine."""

    def has_host_key(self, instance: str, address: str) -> bool:
        """Return whether the host key of the instance at this address is already trusted."""
        ...

    async def verify_login(self, instance: str, name: str, address: str) -> None:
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
        host_access: HostAccess,
        timeout_seconds: float,
        balancer: str = "",
    ) -> None:
        self._aws = aws
        self._config = config
        self._host_access = host_access
        self._timeout_seconds = timeout_seconds
        self._balancer = balancer
        self._resize_locks: Mapping[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        """One lock per Auto Scaling group. Adding one instance at a time lets pawl identify the new
        instance. A concurrent removal would change the desired capacity and the launch tags."""

    async def list(self) -> tuple[Machine, ...]:
        found: list[Machine] = []
        for config in self._config:
            group = await groups.describe(self._aws, config.name)
            refresh = await groups.active_refresh(self._aws, config.name)
            found += [
                replace(self._to_machine(config, i), replaced_by=refresh) for i in group.instances
            ]
        return tuple(found)

    async def add(self, name: str, role: str, pool: str, image: MachineImage) -> Machine:
        config = self._group_for(role, pool)
        async with self._resize_locks[config.name]:
            deadline = anyio.current_time() + self._timeout_seconds
            group = await groups.describe(self._aws, config.name)
            if group.named(name) is None:
                await self._scale_up(group, name, image)
            instance = await self._wait_in_service(config.name, name, deadline)
            await self._reset_launch_tags(config.name)
        _verify_launch_tags(instance, name, image)
        await self._wait_for_ssh(instance, deadline)
        return self._to_machine(config, instance)

    async def check_replaceable(self, name: str, image: MachineImage) -> None:
        await self.replace(name, image)  # always raises Refused

    async def replace(self, name: str, image: MachineImage) -> Machine:
        raise Refused(
            [
                f"an Auto Scaling group cannot recreate {name} with the same disk and address. "
                "For machines that must keep both, such as etcd members, set `machines.provider: "
                "terraform`, or upgrade in place"
            ]
        )

    async def remove(self, name: str) -> None:
        for config in self._config:
            async with self._resize_locks[config.name]:
                await self._remove_from(await groups.describe(self._aws, config.name), name)

    async def _remove_from(self, group: Group, name: str) -> None:
        if (found := group.named(name)) is None:
            return
        await self._suspend_processes(group)
        await self._terminate(group, found)
        deadline = anyio.current_time() + self._timeout_seconds
        while (await groups.describe(self._aws, group.name)).named(name) is not None:
            if anyio.current_time() >= deadline:
                raise Temporary(
                    f"AWS has not started to terminate {name} ({found.id}).", POLL_SECONDS
                )
            await anyio.sleep(POLL_SECONDS)
        await self._reset_launch_tags(group.name)

    async def pending_cleanup(
        self, versions: Mapping[str, str], *, run_ended: bool = True
    ) -> tuple[str, ...]:
        messages: list[str] = []
        for config in self._config:
            group = await groups.describe(self._aws, config.name)
            if processes := group.processes_to_resume(over=run_ended):
                messages.append(f"The group {group.name} resumes {', '.join(processes)}.")
            if not run_ended:
                continue
            if refresh := await groups.active_refresh(self._aws, config.name):
                messages.append(f"Machines are being terminated without a drain by {refresh}.")
            if release := group.version_tag_update(versions):
                messages.append(f"The group {group.name} now launches machines with {release}.")
            pending = group.named(group.tags.get(groups.NAME_TAG, ""))
            if group.tags.get(groups.TARGET_SIZE_TAG) == str(group.desired) and pending is None:
                messages.append(
                    f"The desired capacity of the group {group.name} was raised by one to "
                    f"{group.desired}, but AWS has not launched the instance yet: restore the "
                    "previous capacity."
                )
        return tuple(messages)

    async def clean_up(
        self,
        versions: Mapping[str, str],
        *,
        run_ended: bool = True,
        checksums: Mapping[str, Checksums] | None = None,
    ) -> None:
        for config in self._config:
            group = await groups.describe(self._aws, config.name)
            if run_ended:
                await self._set_release(group, versions, checksums or {})
            if not (processes := group.processes_to_resume(over=run_ended)):
                continue
            await self._aws(
                "autoscaling",
                "resume_processes",
                AutoScalingGroupName=group.name,
                ScalingProcesses=[*processes],
            )
            if run_ended:
                flags = [k for k in group.tags if k.startswith(groups.FLAGS_TAG_PREFIX)]
                progress_tags = (
                    groups.NAME_TAG,
                    groups.REPLACES_TAG,
                    groups.TARGET_SIZE_TAG,
                    groups.SUSPENDED_TAG,
                )
                await groups.delete_tags(self._aws, group, *progress_tags, *flags)
            else:
                still_suspended = " ".join(p for p in group.suspended_by_pawl if p not in processes)
                await groups.write_tags(
                    self._aws, group.name, {groups.SUSPENDED_TAG: still_suspended}, propagate=False
                )
            for _ in range(CONSISTENCY_SECONDS):
                if not (await groups.describe(self._aws, config.name)).processes_to_resume(
                    over=run_ended
                ):
                    break
                await anyio.sleep(1.0)

    async def _set_release(
        self, group: Group, runs: Mapping[str, str], checksums: Mapping[str, Checksums]
    ) -> None:
        """Set the Kubernetes version and binary checksums for instances that the Auto Scaling group
        launches on its own."""
        release = group.version_tag_update(runs) or group.tags.get(groups.VERSION_TAG)
        if not release:
            return
        pinned = [key for key in group.tags if key.startswith(groups.SHA256_TAG_PREFIX)]
        stale = [
            key for key in pinned if not key.startswith(f"{groups.SHA256_TAG_PREFIX}{release}:")
        ]
        tags = (
            {} if release == group.tags.get(groups.VERSION_TAG) else {groups.VERSION_TAG: release}
        )
        if pinned == stale:  # no checksums for this release yet, as after an in-place upgrade
            for instance in group.instances:
                if runs.get(instance.name) == release:
                    tags |= groups.checksum_tags(release, checksums.get(instance.name, {}))
        await groups.write_tags(self._aws, group.name, tags, propagate=True)
        await groups.delete_tags(self._aws, group, *stale)

    # -- scaling up ------------------------------------------------------------------------------

    def _group_for(self, role: str, pool: str) -> AwsGroupConfig:
        for config in self._config:
            if (config.role, config.pool) == (role, pool):
                return config
        raise Refused([f"no group in aws.groups has the role {role} and the pool {pool}; add one"])

    async def _scale_up(self, group: Group, name: str, image: MachineImage) -> None:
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
        await self._suspend_processes(group)
        target_size = group.desired + 1
        if (
            group.tags.get(groups.NAME_TAG) == name
            and group.tags.get(groups.TARGET_SIZE_TAG, "").isdecimal()
        ):
            target_size = int(group.tags[groups.TARGET_SIZE_TAG])
        if target_size > group.max_size:
            raise Refused(
                [
                    f"the group {group.name} is limited to {group.max_size} instances and needs "
                    "one more during a replacement: raise its max_size by one for each node that "
                    "policy.limits.max_surge allows"
                ]
            )
        launch_tags = {
            groups.NAME_TAG: name,
            groups.VERSION_TAG: image.versions["kubernetes"],
            groups.EPOCH_TAG: str(image.epoch),
            groups.REPLACES_TAG: image.replaces,
            **{
                f"{groups.FLAGS_TAG_PREFIX}{c}": " ".join(flags) for c, flags in image.flags.items()
            },
            **groups.checksum_tags(image.versions["kubernetes"], image.checksums),
        }
        await groups.write_tags(
            self._aws, group.name, {groups.TARGET_SIZE_TAG: str(target_size)}, propagate=False
        )
        await groups.write_tags(self._aws, group.name, launch_tags, propagate=True)
        if group.desired < target_size:
            await self._aws(
                "autoscaling",
                "set_desired_capacity",
                AutoScalingGroupName=group.name,
                DesiredCapacity=target_size,
                HonorCooldown=False,
            )

    async def _wait_in_service(self, group: str, name: str, deadline: float) -> Instance:
        """Wait until the instance is running and InService, with all lifecycle hooks completed."""
        while True:
            found = (await groups.describe(self._aws, group)).named(name)
            if found and found.lifecycle == "InService" and found.state == "running":
                return found
            if anyio.current_time() >= deadline:
                status = f"is still {found.lifecycle}" if found else "has not been launched"
                raise StepFailed(
                    f"{name} {status} {self._timeout_seconds:.0f} s after the group {group} was "
                    f"scaled up. {await self._last_activity(group)}Fix the cause, then run "
                    "`pawl resume`."
                )
            await anyio.sleep(POLL_SECONDS)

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

    async def _wait_for_ssh(self, instance: Instance, deadline: float) -> None:
        while True:
            try:
                return await self._host_access.verify_login(
                    instance.id, instance.name, instance.address
                )
            except Unreachable as error:
                if anyio.current_time() >= deadline:
                    raise StepFailed(
                        f"{instance.name} ({instance.id}) is running, but SSH login fails: {error}"
                    ) from error
            await anyio.sleep(POLL_SECONDS)

    # -- scaling down ----------------------------------------------------------------------------

    async def _terminate(self, group: Group, instance: Instance) -> None:
        try:
            await self._aws(
                "autoscaling",
                "terminate_instance_in_auto_scaling_group",
                InstanceId=instance.id,
                ShouldDecrementDesiredCapacity=True,
            )
        except AwsError as error:
            if error.code == "ValidationError" and "min size" in str(error).lower():
                raise StepFailed(
                    f"the group {group.name} is at its minimum size, so {instance.name} cannot be "
                    "removed without a replacement: lower its min_size by one, then run "
                    "`pawl resume`."
                ) from error
            if (await groups.describe(self._aws, group.name)).named(instance.name) is not None:
                raise

    # -- suspending Auto Scaling processes -------------------------------------------------------

    async def _suspend_processes(self, group: Group) -> None:
        """Suspend the Auto Scaling processes that would interfere with replacing an instance.

        The processes are recorded in a tag first. A stale tag is cleaned up later, whereas an
        unrecorded process would stay suspended forever. Processes that someone else suspended are
        not recorded, so pawl never resumes them.
        """
        interfering = group.processes_to_suspend(self._balancer)
        new = [p for p in interfering if p not in (*group.suspended, *group.suspended_by_pawl)]
        if new:
            recorded = " ".join([*group.suspended_by_pawl, *new])
            await groups.write_tags(
                self._aws, group.name, {groups.SUSPENDED_TAG: recorded}, propagate=False
            )
        if to_suspend := [p for p in (*group.suspended_by_pawl, *new) if p not in group.suspended]:
            await self._aws(
                "autoscaling",
                "suspend_processes",
                AutoScalingGroupName=group.name,
                ScalingProcesses=to_suspend,
            )

    async def _reset_launch_tags(self, name: str) -> None:
        """Reset the tags that an Auto Scaling group gives to new instances so that they match its
        oldest instance, and remove the tag that names the next instance."""
        group = await groups.describe(self._aws, name)
        defaults = {k: v for k, v in group.default_tags().items() if group.tags.get(k) != v}
        await groups.write_tags(self._aws, name, defaults, propagate=True)
        flags = [
            k
            for k in group.tags
            if k.startswith(groups.FLAGS_TAG_PREFIX) and k not in group.default_tags()
        ]
        await groups.delete_tags(
            self._aws, group, groups.NAME_TAG, groups.REPLACES_TAG, groups.TARGET_SIZE_TAG, *flags
        )

    def _to_machine(self, config: AwsGroupConfig, instance: Instance) -> Machine:
        """Convert an EC2 instance to pawl's provider-independent `Machine` type.

        An instance that pawl launched counts as running only after its SSH host key is trusted.
        """
        launched_by_pawl = groups.NAME_TAG in instance.tags
        in_service = instance.lifecycle == "InService" and instance.state == "running"
        return Machine(
            name=instance.name,
            address=instance.address,
            roles=(config.role,),
            pool=config.pool,
            identity=instance.id,
            replaces=instance.tags.get(groups.REPLACES_TAG, ""),
            running=in_service
            and (
                not launched_by_pawl
                or self._host_access.has_host_key(instance.id, instance.address)
            ),
            versions=dict.fromkeys(COMPONENTS_BY_ROLE[config.role], instance.version)
            if instance.version
            else {},
        )


def _verify_launch_tags(instance: Instance, name: str, image: MachineImage) -> None:
    """Raise `StepFailed` unless the instance was launched with the requested tags."""
    expected = {
        groups.NAME_TAG: name,
        groups.VERSION_TAG: image.versions["kubernetes"],
        **{f"{groups.FLAGS_TAG_PREFIX}{c}": " ".join(flags) for c, flags in image.flags.items()},
        **groups.checksum_tags(image.versions["kubernetes"], image.checksums),
    }
    mismatches = [
        f"{k} is {instance.tags.get(k) or 'not set'}"
        for k, v in expected.items()
        if instance.tags.get(k) != v
    ]
    if mismatches:
        raise StepFailed(
            f"{name} was launched with the wrong tags ({', '.join(mismatches)}): terminate it "
            f"with `{terminate_command(instance.id)}`, then run `pawl resume`."
        )
