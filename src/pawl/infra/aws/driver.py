"""The machine group driver for AWS Auto Scaling groups (docs/how-to/aws.md).

The driver stores nothing in AWS, because tools such as kOps delete unknown tags.
"""

import contextlib
from collections.abc import Awaitable, Callable, Mapping

import anyio

from pawl.core.model.errors import PawlError, StepFailed, Temporary
from pawl.core.model.facts.groups import Group, GroupProblem, Machine
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate, LeaseCheck
from pawl.infra.aws import groups, problems
from pawl.infra.aws.api import Aws, AwsError
from pawl.infra.aws.attachments import Attachments
from pawl.infra.aws.group_reader import GroupReader
from pawl.infra.aws.groups import AutoScalingGroup
from pawl.infra.group_cache import GroupCache

CONSISTENCY_SECONDS = 30
"""Maximum seconds to wait for a change to become visible in the AWS API."""
INTERFERING_PROCESSES = ("AZRebalance", "AlarmNotification", "InstanceRefresh", "ScheduledActions")
"""Auto Scaling processes that could launch instances, or terminate them without a drain."""
REFRESH_CHECK_SECONDS = 60.0
"""Seconds between the checks for an instance refresh in a group that pawl is not changing. AWS has
no request that covers several groups."""


class AsgDriver(Attachments):
    """Implements `GroupDriver` and `BalancedDriver` for one Auto Scaling group.

    Args:
        publish: Updates the group's template to a version.
        reader: Polls this group together with the cluster's other groups.
    """

    def __init__(
        self,
        config: GroupConfig,
        aws: Aws,
        publish: Callable[[str, Gate], Awaitable[None]],
        reader: GroupReader | None = None,
    ) -> None:
        super().__init__(aws)
        self._config, self._publish = config, publish
        self._name = {"AutoScalingGroupName": config.asg}
        self._reader = reader or GroupReader(aws, [config.asg])
        self._cache = GroupCache[Group]()
        self._is_held = False
        self._refreshes: list[GroupProblem] = []
        self._refreshes_due = float("-inf")
        self._addresses: dict[str, str] = {}
        self._contents: dict[groups.Template, str] = {}
        self._hooks: list[groups.LifecycleHook] = []
        self._lasting_problems: list[GroupProblem] | None = None
        """The problems that are too expensive to check at every poll."""

    async def describe(self, *, fresh: bool = False) -> Group:
        return await self._cache.get(lambda: self._observe(fresh=fresh), fresh=fresh)

    async def publish(self, version: str, gate: Gate) -> None:
        await self._publish(version, gate)
        self._refreshes_due = float("-inf")  # A new template can start a refresh.
        await self._forget()

    async def hold(self) -> None:
        group, self._is_held = await self._read(), True
        if processes := self._held_processes(group) - group.suspended:
            await self._aws(
                "autoscaling", "suspend_processes", **self._name, ScalingProcesses=sorted(processes)
            )
            await self._wait_until(lambda g: processes <= g.suspended)

    async def restore(self, settings: Mapping[str, str], peak_size: int) -> None:
        if "suspended" not in settings or not settings.get("max_size", "").isdecimal():
            raise StepFailed(
                f"the saved settings of the Auto Scaling group {self._config.asg} are invalid: "
                "restore its maximum size and suspended processes manually."
            )
        group, self._is_held = await self._read(), False
        max_size = max(int(settings["max_size"]), group.desired)  # a lower value would scale in
        if group.max_size > peak_size:  # Someone else has set this value.
            max_size = group.max_size
        if group.max_size > max_size:
            await self._set_max_size(max_size)
        held = self._held_processes(group)
        if self._config.role == "control-plane":  # A run of pawl 0.5 may have suspended it.
            held.add("AddToLoadBalancer")
        # An empty list would resume all processes.
        if processes := held - set(settings["suspended"].split()):
            await self._aws(
                "autoscaling", "resume_processes", **self._name, ScalingProcesses=sorted(processes)
            )
        await self._wait_until(lambda g: g.max_size <= max_size and not processes & g.suspended)

    async def restore_keeping_zones(self, settings: Mapping[str, str], peak_size: int) -> None:
        kept = f"{settings.get('suspended', '')} AZRebalance"
        await self.restore({**settings, "suspended": kept}, peak_size)

    async def surge(self, size: int, check_lease: LeaseCheck) -> None:
        group = await self._read()
        if size < group.desired and size < sum(not i.is_leaving for i in group.instances):
            await self._forget()  # AWS would choose an instance and terminate it
            raise Temporary(f"The group {group.name} has just launched an instance.", 1.0)
        if size > group.max_size:
            await check_lease()
            await self._set_max_size(size)
        await check_lease()
        await self._aws("autoscaling", "set_desired_capacity", **self._name, DesiredCapacity=size)
        await self._wait_until(lambda g: g.desired == size)

    async def retire(self, machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        # The call below takes no group name, and would terminate an instance of any group.
        if (await self._read()).is_active(machine_id):
            await gate()
            try:
                await self._aws(
                    "autoscaling",
                    "terminate_instance_in_auto_scaling_group",
                    InstanceId=machine_id,
                    ShouldDecrementDesiredCapacity=shrink,
                )
            except AwsError:
                if (await self._read()).is_active(machine_id):
                    raise
        await self._wait_until(lambda g: not g.is_active(machine_id))

    async def stop(self, name: str, gate: Gate) -> None:
        raise StepFailed(f"pawl cannot stop {name}: its Auto Scaling group would replace it.")

    async def console_output(self, machine_id: str) -> str:
        try:
            if machine_id:
                response = await self._aws("ec2", "get_console_output", InstanceId=machine_id)
                return str(response.get("Output", ""))
            response = await self._aws(
                "autoscaling",
                "describe_scaling_activities",
                **self._name,
                PaginationConfig={"MaxItems": 1, "PageSize": 1},
            )
        except PawlError:
            return ""
        return "".join(a.get("StatusMessage", "") for a in response.get("Activities", ()))

    async def _observe(self, *, fresh: bool) -> Group:
        aws = self._aws
        group, current = await self._reader.read(self._config.asg, fresh=fresh)
        for template in {*current, *(i.template for i in group.instances)} - self._contents.keys():
            self._contents[template] = await groups.content_of(aws, template)
        contents = {self._contents[template] for template in current}
        unknown = {i.id for i in group.instances} - self._addresses.keys()
        self._addresses |= await groups.addresses(aws, unknown)
        if fresh or self._lasting_problems is None:
            self._hooks = await groups.lifecycle_hooks(aws, group.name)
            self._lasting_problems = [
                *problems.hook_problems(group, self._hooks),
                *await problems.stack_problems(
                    aws, group, keeps_size=self._config.cloudformation is not None
                ),
            ]
        is_refreshing = any(problem.kind == "rollout-active" for problem in self._refreshes)
        if fresh or self._is_held or is_refreshing or anyio.current_time() >= self._refreshes_due:
            is_checked = bool(self._config.publish_command) and not self._config.publish
            self._refreshes = await problems.refresh_problems(aws, group, is_checked=is_checked)
            self._refreshes_due = anyio.current_time() + REFRESH_CHECK_SECONDS
        return Group(
            name=self._config.name,
            role=self._config.role,
            size=group.desired,
            identity=group.arn,
            revision=" ".join(sorted(f"{t.id}:{t.version}".rstrip(":") for t in current)),
            can_surge=self._config.surge,
            hook_seconds=max((hook.timeout for hook in self._hooks), default=0.0),
            settings={
                "max_size": str(group.max_size),
                "suspended": " ".join(sorted(group.suspended)),
            },
            machines=tuple(
                Machine(
                    id=i.id,
                    name=i.id,
                    address=self._addresses.get(i.id, ""),
                    outdated=self._contents[i.template] not in contents,
                    terminating=i.is_leaving,
                    pending=i.pending_reason(self._hooks) or "",
                    zone=i.zone,
                )
                for i in group.instances
            ),
            zones=group.zones,
            balancers=await self.balancers(group.balancers, fresh=fresh),
            problems=(
                *problems.setting_problems(group),
                *self._refreshes,
                *self._lasting_problems,
            ),
        )

    def _held_processes(self, group: AutoScalingGroup) -> set[str]:
        """Return the Auto Scaling processes to suspend while pawl replaces instances."""
        processes = set(INTERFERING_PROCESSES)
        if "ELB" in group.health_check_type:  # a drained instance would count as unhealthy
            processes.add("HealthCheck")
        return processes

    async def _read(self) -> AutoScalingGroup:
        return await groups.describe(self._aws, self._config.asg)

    async def _forget(self) -> None:
        await self._reader.clear()
        await self._cache.clear()

    async def _set_max_size(self, size: int) -> None:
        await self._aws("autoscaling", "update_auto_scaling_group", **self._name, MaxSize=size)

    async def _wait_until(self, is_visible: Callable[[AutoScalingGroup], bool]) -> None:
        """Wait until AWS reports a change, so that the next size is not based on stale data."""
        try:
            for _ in range(CONSISTENCY_SECONDS):
                with contextlib.suppress(Temporary):
                    if is_visible(await self._read()):
                        return
                await anyio.sleep(1.0)
        finally:
            await self._forget()
        raise Temporary(f"AWS does not report the change to the group {self._config.asg} yet.", 5.0)
