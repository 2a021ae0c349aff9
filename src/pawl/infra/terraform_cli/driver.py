"""The machine group driver for instances of one Terraform resource (docs/how-to/terraform.md).

After a template change, a plain apply would replace all machines at once. The driver targets one
machine and its attachments, checks that plan against the policy, and applies exactly that plan.
"""

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import anyio
from msgspec.structs import replace

from pawl.core.model.errors import PawlError, StepFailed, Temporary
from pawl.core.model.facts.groups import Group, GroupProblem
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate, LeaseCheck
from pawl.infra.aws.api import Aws
from pawl.infra.aws.instances import instance_state, stop_instance
from pawl.infra.group_commands import GroupCommands
from pawl.infra.terraform import accounting, groups, policy, preview
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.machines import unique_id
from pawl.infra.terraform.plan import DeclaredMachine, Resource, TerraformPlan
from pawl.infra.terraform.replacement import keeps_address
from pawl.infra.terraform.resource_types import BOOT_FILES, MACHINES
from pawl.infra.terraform.state import parse_state
from pawl.infra.terraform_cli.command import target_flags
from pawl.infra.terraform_cli.observations import Observation, Observations
from pawl.infra.terraform_cli.publish import apply_template, boot_file_errors, require_boot_files
from pawl.infra.terraform_cli.root_module import RootModule, Values, variable_flags

RETRY_SECONDS = 60.0
"""How long polls use the Terraform state after a failed plan, before they plan again."""


class TerraformDriver:
    """Implements `GroupDriver` with Terraform or OpenTofu. With `aws`, it can stop EC2 instances.

    A plan takes seconds to minutes. Polls therefore run no command, and `fresh` plans again only if
    the Terraform state or the configuration has changed. While the plan fails, polls list the
    machines in the state, and `fresh` raises the error.
    """

    def __init__(
        self,
        group: GroupConfig,
        module: RootModule,
        work_dir: Path,
        commands: GroupCommands,
        aws: Aws | None = None,
    ) -> None:
        assert group.terraform is not None
        self._group, self._config, self._module = group, group.terraform, module
        self._terraform, self._commands = module.terraform(work_dir), commands
        self._aws = None if self._config.stop else aws
        self._stored = Observations(work_dir)
        self._lock = asyncio.Lock()
        self._cache: Observation | None = None
        self._cached_values: Values = {}
        self._last_apply: int | None = None
        self._retry_at = 0.0
        self._retiring = ""
        """The ID of the machine that this driver's latest apply replaces."""

    async def describe(self, *, fresh: bool = False) -> Group:
        observed = await self._observe(fresh=fresh)
        group, old = observed.group, observed.group.machine(self._retiring)
        if old and self._terraform.has_replaced(observed.machines[old.name].resource):
            machines = (replace(m, terminating=True) if m is old else m for m in group.machines)
            group = replace(group, machines=tuple(machines))
            self._cache = replace(observed, group=group)
        return group

    async def preview(
        self, values: Values, state: str, applied: Sequence[Resource]
    ) -> tuple[Group, list[GroupProblem]]:
        """Return the group as it would be with `values`, and the problems in the Terraform plan
        of each machine's replacement. The run applies the changes in `applied` before those."""
        observed, blockers = await self._read(values, state), list[str]()
        group = observed.group
        for machine in group.machines:
            flags = _flags(observed, machine.name, recreate=True)
            plan = await self._module.plan(values, state, *flags)
            plan = preview.without_changes(replace(plan, machines=observed.machines), applied)
            blockers += policy.replacement_blockers(plan, machine.name, stops=group.can_stop)
        problems = [p for p in group.problems if p.kind == "unsafe-change"] + _unsafe(blockers)
        try:
            if self._aws and group.can_stop and group.active:
                await instance_state(self._aws, group.active[0].id)
        except PawlError as error:
            problems.append(
                GroupProblem(
                    kind="cannot-replace",
                    message=f"pawl cannot stop the group's instances: {str(error).rstrip('.')}.",
                    remedy="Check `aws.region` and the AWS credentials, or set `terraform.stop`.",
                )
            )
        return group, list(dict.fromkeys(problems))

    async def publish(self, version: str, gate: Gate) -> None:
        if self._group.publish:
            await self._commands.publish(version, gate)
            self._forget()
            return
        async with self._planning():
            await self._terraform.applies.wait()
            module, terraform, group = self._module, self._terraform, self._group
            self._cache = self._cache or await self._poll()  # The gate polls this driver.
            observed = await self._load(group.variables_for(version))
            if observed.file_errors:
                await require_boot_files(module, group, version, await terraform.pull_state())
            targets = observed.unpublished
            await apply_template(
                module, terraform, group, version, targets, observed.machines, gate
            )
            module.selected[group.name] = version
            if targets:  # The machines are unchanged, so the observation needs no new plan.
                state = await terraform.pull_state()
                if module.with_machines(parse_state(state)).machines == observed.machines:
                    self._stored.save(state, replace(observed, unpublished=()))

    async def hold(self) -> None:
        return

    async def restore(self, settings: Mapping[str, str], peak_size: int) -> None:
        return

    async def surge(self, size: int, check_lease: LeaseCheck) -> None:
        raise StepFailed(f"pawl cannot resize the group {self._group.name}: Terraform manages it.")

    async def retire(self, machine_id: str, name: str, gate: Gate, *, shrink: bool) -> None:
        async with self._planning():
            await self._terraform.applies.wait()
            await self._commands.wait()
            observed = await self._cached(fresh=True)
            if observed.group.named(name) is None:
                raise StepFailed(f"{self._config.resource} no longer declares the machine {name}.")
            if observed.is_settled and observed.group.machine(machine_id) is None:
                return
            try:
                await self._replace(observed, machine_id, name, gate)
            finally:
                self._terraform.discard()
            await self._poll()

    async def stop(self, name: str, gate: Gate) -> None:
        machine = (await self._observe(fresh=False)).machines[name]
        await self._commands.wait()
        await self._stop(machine, gate)

    async def console_output(self, machine_id: str) -> str:
        return ""

    @property
    def _values(self) -> Values:
        return self._group.variables_for(self._module.selected.get(self._group.name, ""))

    async def _stop(self, machine: DeclaredMachine, gate: Gate) -> None:
        if self._aws:
            await stop_instance(self._aws, machine.id, gate, self._group.timeout)
        else:
            await gate()
            await self._commands.change(self._config.stop, id=machine.id, address=machine.address)

    async def _replace(self, observed: Observation, machine_id: str, name: str, gate: Gate) -> None:
        """Replace the machine, or complete its replacement. The saved plan decides which, because
        Terraform rejects it if the state changes before the apply."""
        machine = observed.machines[name]
        plan = await self._save_plan(observed, name, recreate=True)
        for problem in groups.deposed_problems(plan):
            raise StepFailed(f"{problem.message} {problem.remedy} Then run `pawl run`.")
        old = plan.resource(machine.resource)
        is_old = old.change.before is not None and unique_id(old) == machine_id
        stops = is_old and observed.group.can_stop
        if is_old or old.is_incomplete:
            blockers = policy.replacement_blockers(plan, name, stops=stops or not is_old)
        else:
            plan = await self._save_plan(observed, name, recreate=False)
            if not any(link.is_incomplete for link in map(plan.resource, machine.links)):
                self._forget()  # the replacement may have run on another workstation
                return
            blockers = policy.completion_blockers(plan, name)
        if blockers:
            raise StepFailed(
                f"Terraform's plan to replace {name} is not allowed, so nothing was applied: "
                f"{'; '.join(blockers)}."
            )
        missing = [r.address for r in plan.changes if r.type in BOOT_FILES and r.is_incomplete]
        if is_old and missing and not self._group.publish:
            self._forget()
            raise StepFailed(
                f"The boot file {missing[0]} does not exist, so {name} was not stopped. Run "
                "`pawl runs abort` and create a new plan, which publishes the file again."
            )
        planned = groups.argument_digests(plan, machine)
        changed = [k for k, v in observed.arguments[name].items() if planned.get(k, v) != v]
        if is_old and changed:  # A data source, such as the latest image, has a new result.
            self._forget()
            raise Temporary(f"The {changed[0]} of {name} has changed since the last plan.", 1.0)
        await (
            self._stop(replace(machine, id=old.change.old_value("id")), gate) if stops else gate()
        )
        self._retiring = machine_id
        await self._terraform.apply(waits_for_lock=stops or not is_old)
        if observed.is_settled:
            await self._record_successor(observed, name)

    async def _record_successor(self, before: Observation, name: str) -> None:
        """Read the new machine from the state, so that no plan delays its verification."""
        state = await self._terraform.pull_state()
        plan = self._module.with_machines(parse_state(state))
        new = {m.name: m for m in groups.machines(self._own(plan), plan)}
        if name in new and {**plan.machines, name: None} == {**before.machines, name: None}:
            machines = tuple(new[name] if m.name == name else m for m in before.group.machines)
            group = replace(before.group, machines=machines)
            self._cache = replace(before, group=group, machines=plan.machines)
            self._last_apply = self._terraform.applies.finished_at()
            self._stored.save(state, self._cache)

    def _forget(self) -> None:
        self._last_apply = None
        self._stored.delete()
        self._module.forget_plans()

    async def _observe(self, *, fresh: bool) -> Observation:
        if self._cache is not None and self._lock.locked() and not fresh:
            return self._cache
        async with self._planning() if fresh else self._lock:
            return await (self._cached(fresh=True) if fresh else self._poll())

    @asynccontextmanager
    async def _planning(self) -> AsyncIterator[None]:
        """Hold the lock for an operation that needs a successful plan."""
        async with self._lock:
            with self._module.advising_on_failed_plan():
                yield

    async def _poll(self) -> Observation:
        """Return the cached observation. If the plan fails, read the machines from the state."""
        has_failed = self._cache is not None and self._cache.group.is_template_unknown
        try:
            return await self._cached(fresh=has_failed and anyio.current_time() >= self._retry_at)
        except StepFailed as error:
            last_apply = self._terraform.applies.finished_at()
            whole = self._module.with_machines(parse_state(await self._terraform.pull_state()))
            if not self._own(whole).machines:
                raise
            problem = GroupProblem(
                kind="unknown-template",
                message=f"Terraform cannot plan the group: {str(error).rstrip('.')}.",
                remedy=self._module.plan_remedy(),
            )
        observed = self._observation(whole, whole, inputs="")
        group = replace(observed.group, revision="", problems=(problem,))
        self._cache = replace(observed, group=group, is_settled=False)
        self._last_apply, self._cached_values = last_apply, self._values
        self._retry_at = anyio.current_time() + RETRY_SECONDS
        return self._cache

    async def _cached(self, *, fresh: bool = False) -> Observation:
        last_apply, values = self._terraform.applies.finished_at(), self._values
        is_stale = last_apply not in (None, self._last_apply) or values != self._cached_values
        if fresh or is_stale or self._cache is None:
            self._cache = await self._load(values)
            self._last_apply, self._cached_values = last_apply, values
        return self._cache

    async def _load(self, values: Values) -> Observation:
        """Return the stored observation for the current state and files, or make a new one."""
        if self._cache and not self._cache.is_settled:
            self._module.forget_plans()
        state = await self._terraform.pull_state()
        stored = self._stored.load(state, self._module.fingerprint(values))
        return stored or await self._read(values, state)

    async def _read(self, values: Values, state: str) -> Observation:
        inputs = self._module.fingerprint(values)
        whole = recreation = await self._module.plan(values, state)
        own = self._own(whole)
        self._require_machines(own)
        resources = [whole.resource(m.resource) for m in own.machines.values()]
        is_unchanged = all(r.change.is_noop for r in resources)
        if not is_unchanged or self._module.may_hide_changes(resources[0].type):
            recreation = await self._module.plan_rollout(values, state, self._group)
        observed = self._observation(whole, recreation, inputs)
        self._stored.save(state, observed)
        return observed

    def _observation(
        self, whole: TerraformPlan, recreation: TerraformPlan, inputs: str
    ) -> Observation:
        own = self._own(whole)
        machines = list(own.machines.values())
        resources = [whole.resource(m.resource) for m in machines]
        targets = [target for m in machines for target in m.targets]
        can_stop = bool(self._config.stop or (self._aws and all(map(groups.can_stop, resources))))
        listed = tuple(groups.machines(own, recreation))
        outdated = {m.name: own.machines[m.name] for m in listed if m.outdated}
        losses = policy.data_loss_blockers(replace(recreation, machines=outdated))
        problems = [*groups.deposed_problems(own), *_unsafe(losses)]
        is_settled = not problems and not any(whole.resource(t).is_incomplete for t in targets)
        # Any other machine has left service by then.
        if self._group.role == "etcd" and not can_stop and groups.detaches_while_running(own):
            problems.append(
                GroupProblem(
                    kind="abrupt-stop",
                    message="Terraform detaches disks or addresses while a machine is running.",
                    remedy="Set the group's `terraform.stop` to a command that shuts it down.",
                )
            )
        first = own.machines[min(own.machines)]
        return Observation(
            group=Group(
                name=self._group.name,
                role=self._group.role,
                size=len(machines),
                machines=listed,
                revision=groups.revision(recreation, first),
                can_stop=can_stop,
                changes_addresses=self._group.role != "etcd"
                and not all(
                    keeps_address(recreation, m, recreation.resource(m.resource)) for m in machines
                ),
                problems=tuple(problems),
            ),
            inputs=inputs,
            machines=whole.machines,
            arguments={n: groups.argument_digests(recreation, m) for n, m in own.machines.items()},
            is_settled=is_settled,
            files=tuple(accounting.file_targets(recreation, self._group)),
            unpublished=tuple(accounting.publish_targets(recreation, self._group)),
            file_errors=tuple(boot_file_errors(recreation, self._group)),
        )

    def _own(self, plan: TerraformPlan) -> TerraformPlan:
        """Return the plan with only this group's machines."""
        own = {name: m for name, m in plan.machines.items() if m.group == self._group.name}
        return replace(plan, machines=own)

    async def _save_plan(
        self, observed: Observation, name: str, *, recreate: bool
    ) -> TerraformPlan:
        flags = _flags(observed, name, recreate=recreate)
        plan = await self._terraform.plan_targets(*variable_flags(self._values), *flags)
        return replace(plan, machines=observed.machines, groups=tuple(self._module.groups))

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


def _flags(observed: Observation, name: str, *, recreate: bool) -> list[str]:
    """Return the options that plan one machine, its attachments and their dependencies."""
    machine = observed.machines[name]
    if not recreate:
        return target_flags(machine.targets)
    return [*target_flags((*machine.targets, *observed.files)), f"-replace={machine.resource}"]


def _unsafe(blockers: Sequence[str]) -> list[GroupProblem]:
    return [
        GroupProblem(
            kind="unsafe-change",
            message=f"Terraform cannot safely replace a single machine: {blocker}.",
            remedy="Change the module (docs/reference/terraform.md).",
        )
        for blocker in dict.fromkeys(blockers)
    ]
