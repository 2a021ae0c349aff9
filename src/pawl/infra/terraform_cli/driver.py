"""The machine group driver for instances of one Terraform resource (docs/how-to/terraform.md).

After a template change, a plain apply would replace all machines at once. The driver targets one
machine and its attachments, checks that plan against the policy, and applies exactly that plan.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.groups import Group, GroupProblem
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.core.ports.groups import Gate, LeaseCheck
from pawl.infra.group_commands import GroupCommands
from pawl.infra.terraform import groups, policy
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.machines import unique_id, with_machines
from pawl.infra.terraform.plan import TerraformPlan
from pawl.infra.terraform.resource_types import MACHINES
from pawl.infra.terraform_cli.command import Terraform


class TerraformDriver:
    """Implements `GroupDriver` with Terraform or OpenTofu.

    A plan takes seconds to minutes, so the group's state is cached until an apply finishes.
    """

    def __init__(
        self,
        group: GroupConfig,
        config: TerraformGroupConfig,
        terraform: Terraform,
        commands: GroupCommands,
    ) -> None:
        self._group, self._config = group, config
        self._terraform, self._commands = terraform, commands
        self._lock = asyncio.Lock()
        self._cache: tuple[Group, TerraformPlan] | None = None
        self._last_apply: int | None = None
        self._retiring = ""
        """The ID of the machine that this driver's latest apply replaces."""

    async def describe(self, *, fresh: bool = False) -> Group:
        group, whole = await self._observe(fresh=fresh)
        old = group.machine(self._retiring)
        if old and self._terraform.has_replaced(whole.machines[old.name].resource):
            machines = (replace(m, terminating=True) if m is old else m for m in group.machines)
            group = replace(group, machines=tuple(machines))
            self._cache = group, whole
        return group

    async def asg_problems(self, asg: str) -> Sequence[GroupProblem]:
        """Return the problems of an Auto Scaling group that the same root module declares."""
        return groups.instance_refresh_problems((await self._observe(fresh=False))[1], asg)

    async def publish(self, version: str, gate: Gate) -> None:
        await self._commands.publish(version, gate)
        await self._observe(fresh=True)

    async def hold(self) -> None:
        return

    async def restore(self, settings: Mapping[str, str], peak_size: int) -> None:
        return

    async def surge(self, size: int, check_lease: LeaseCheck) -> None:
        raise StepFailed(f"pawl cannot resize the group {self._group.name}: Terraform manages it.")

    async def retire(self, machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        async with self._lock:
            await self._terraform.applies.wait()
            await self._commands.wait()
            _, whole = await self._cached()
            if name not in whole.machines:
                raise StepFailed(f"{self._config.resource} no longer declares the machine {name}.")
            try:
                await self._replace(whole, machine_id, name, gate)
            finally:
                self._terraform.discard()
            await self._cached()

    async def stop(self, name: str, gate: Gate) -> None:
        machine = (await self._observe(fresh=False))[1].machines[name]
        await self._commands.wait()
        await gate()
        await self._commands.change(self._config.stop, id=machine.id, address=machine.address)

    async def console_output(self, machine_id: str) -> str:
        return ""

    async def _replace(self, whole: TerraformPlan, machine_id: str, name: str, gate: Gate) -> None:
        """Replace the machine, or complete its replacement. The saved plan decides which, because
        Terraform rejects it if the state changes before the apply."""
        machine = whole.machines[name]
        plan = await self._plan(whole, name, recreate=True, save=True)
        for problem in groups.deposed_problems(plan):
            raise StepFailed(f"{problem.message} {problem.remedy} Then run `pawl run`.")
        old = plan.resource(machine.resource)
        is_old = old.change.before is not None and unique_id(old) == machine_id
        if is_old or old.is_incomplete:
            blockers = policy.replacement_blockers(plan, name)
        else:
            plan = await self._plan(whole, name, recreate=False, save=True)
            if not any(link.is_incomplete for link in map(plan.resource, machine.links)):
                self._last_apply = None  # the replacement may have run on another workstation
                return
            blockers = policy.completion_blockers(plan, name)
        if blockers:
            raise StepFailed(
                f"Terraform's plan to replace {name} is not allowed, so nothing was applied: "
                f"{'; '.join(blockers)}."
            )
        await gate()
        stops = is_old and bool(self._config.stop)
        if stops:
            await self._commands.change(
                self._config.stop, id=old.change.old_value("id"), address=machine.address
            )
        self._retiring = machine_id
        await self._terraform.apply(waits_for_lock=stops or not is_old)

    async def _observe(self, *, fresh: bool) -> tuple[Group, TerraformPlan]:
        if self._cache is not None and self._lock.locked() and not fresh:
            return self._cache
        async with self._lock:
            return await self._cached(fresh=fresh)

    async def _cached(self, *, fresh: bool = False) -> tuple[Group, TerraformPlan]:
        last_apply = self._terraform.applies.finished_at()
        if fresh or self._cache is None or last_apply not in (None, self._last_apply):
            self._cache, self._last_apply = await self._read(), last_apply
        return self._cache

    async def _read(self) -> tuple[Group, TerraformPlan]:
        whole = with_machines(await self._terraform.plan(save=False), [self._group])
        self._require_machines(whole)
        first = min(whole.machines)
        trial = recreation = await self._plan(whole, first, recreate=True, save=False)
        if any(not m.outdated and m.name != first for m in groups.machines(whole, trial)):
            recreation = await self._plan(whole, *whole.machines, recreate=True, save=False)
        blockers = policy.replacement_blockers(trial, first) or policy.data_loss_blockers(whole)
        problems = [
            GroupProblem(
                kind="unsafe-change",
                message=f"Terraform cannot safely replace a single machine: {blocker}.",
                remedy="See docs/how-to/terraform.md for the changes that pawl applies.",
            )
            for blocker in blockers
        ]
        if not self._config.stop and groups.detaches_while_running(whole):
            problems.append(
                GroupProblem(
                    kind="abrupt-stop",
                    message="Terraform detaches disks or addresses while a machine is running.",
                    remedy="Set the group's `terraform.stop` to a command that shuts it down.",
                )
            )
        group = Group(
            name=self._group.name,
            role=self._group.role,
            size=len(whole.machines),
            machines=tuple(groups.machines(whole, recreation)),
            revision=groups.revision(trial, whole.machines[first]),
            can_stop=bool(self._config.stop),
            problems=(*groups.deposed_problems(whole), *problems),
        )
        return group, whole

    async def _plan(
        self, whole: TerraformPlan, *names: str, recreate: bool, save: bool
    ) -> TerraformPlan:
        """Plan the changes to the named machines, their attachments and their dependencies."""
        machines = [whole.machines[name] for name in names]
        flags = [f"-target={address}" for m in machines for address in m.targets]
        flags += [f"-replace={m.resource}" for m in machines if recreate]
        return replace(await self._terraform.plan(*flags, save=save), machines=whole.machines)

    def _require_machines(self, plan: TerraformPlan) -> None:
        directory = self._config.directory
        if not any(r.change.before for r in plan.resource_changes):
            raise StepFailed(
                f"the Terraform state of {directory} is empty. {policy.WRONG_STATE_HINT}"
            )
        if not plan.machines:
            known = {block_address(r.address) for r in plan.resource_changes if r.type in MACHINES}
            raise StepFailed(
                f"{directory} has no resource {self._config.resource}: set `terraform.resource` to "
                f"{' or '.join(sorted(known)) or 'an address from `terraform state list`'}"
            )
