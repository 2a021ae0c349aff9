"""Check the rollouts of one root module's groups before the approval."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.version import Minor
from pawl.core.ports.groups import GroupDriver
from pawl.infra.terraform import accounting, allowlist, boot_files, groups, policy, preview
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.deletions import PIN_TEMPLATE_VERSION
from pawl.infra.terraform.plan import Resource, TerraformPlan
from pawl.infra.terraform.resource_types import BOOT_FILES
from pawl.infra.terraform.state import parse_state
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.root_module import RootModule

Rollout = tuple[GroupConfig, GroupAction]
_DO_NOT_APPLY = "Do not apply the change yourself, because pawl applies it during the run."


class RolloutCheck:
    """Follows the rollouts of one upgrade plan in their order. `pulled` is the Terraform state."""

    def __init__(
        self,
        module: RootModule,
        pulled: str,
        drivers: Mapping[str, GroupDriver],
        state: ClusterState,
    ) -> None:
        self._module, self._pulled, self._drivers, self._state = module, pulled, drivers, state
        self._current = module.with_machines(parse_state(pulled))
        self._values: dict[str, str] = {}
        """The variables that the rollouts have set so far."""
        self._applied: list[Resource] = []

    async def problems(self, rollouts: Sequence[Rollout]) -> list[tuple[str, GroupProblem]]:
        """Return every problem of the rollouts, with the name of its group."""
        with suppress(StepFailed):  # A rollback may revert the value that makes this plan fail.
            self._current = await self._module.plan({}, self._pulled)
        found = [
            (group.name, problem)
            for group, _ in rollouts
            for problem in groups.instance_refresh_problems(self._current, group.asg)
        ]
        own = [(g, a) for g, a in rollouts if g in self._module.groups]
        own = [(g, a) for g, a in own if not (g.asg and g.publish)]
        plans: list[TerraformPlan] = []
        for index, (group, action) in enumerate(own):
            problems = await self._setting_problems(group, action)
            try:
                if not self._setting_error(group):
                    self._values |= group.variables_for(action.target)
                    plans.append(await self._plan(group, own[index + 1 :]))
                    problems += await self._rollout_problems(plans[-1], group, action)
            except StepFailed as error:
                problems.append(_rejected(str(error), self._module.plan_remedy))
            found += [(group.name, problem) for problem in problems]
        if own and len(plans) == len(own):
            drifted = await self._drifted_files(plans, own)
            problems = self._unassigned(plans, [g for g, _ in own], drifted)
            found += [(own[0][0].name, problem) for problem in problems]
        return found

    async def _drifted_files(
        self, plans: Sequence[TerraformPlan], rollouts: Sequence[Rollout]
    ) -> set[str]:
        """Return the unassigned files whose changes a rollback does not cause in any of `plans`."""
        if not all(action.is_downgrade for _, action in rollouts):
            return set()
        newer: dict[str, str] = {}
        for group, action in reversed(rollouts):
            newer |= group.variables_for(action.source)
        drifted, caused = set[str](), set[str]()
        for plan, (group, _) in zip(plans, rollouts, strict=True):
            same = await self._module.drifted_files(plan, newer, self._pulled, group)
            drifted.update(same)
            caused.update(set(accounting.unassigned_files(plan)) - set(same))
        return drifted - caused

    def _setting_error(self, group: GroupConfig) -> str | None:
        assert group.terraform is not None
        return preview.setting_error(self._current, group.asg, group.terraform)

    async def _setting_problems(
        self, group: GroupConfig, action: GroupAction
    ) -> list[GroupProblem]:
        if error := self._setting_error(group):
            remedy = f"{policy.WRONG_STATE_HINT} Otherwise, correct the group in pawl.yaml."
            return [_rejected(error, remedy)]
        try:
            await self._module.require_own_file(group, action.target)
        except StepFailed as failure:
            return [_rejected(str(failure), "See docs/reference/terraform.md.")]
        return []

    async def _plan(self, group: GroupConfig, later: Sequence[Rollout]) -> TerraformPlan:
        """Return an untargeted plan for a rollout. It also sets the variables of later rollouts, so
        that they can reuse it, unless those variables may affect this group."""
        values, minors = dict(self._values), []
        for other, action in later:
            name = other.version_variable
            if name and name not in values and not self._setting_error(other):
                values |= other.variables_for(action.target)
                minors.append(str(Minor.parse(action.target)))
        plan = await self._module.plan(values, self._pulled)
        if accounting.may_depend_on(plan, group, minors):
            return await self._module.plan(self._values, self._pulled)
        return plan

    async def _rollout_problems(
        self, plan: TerraformPlan, group: GroupConfig, action: GroupAction
    ) -> list[GroupProblem]:
        state, driver = self._state, self._drivers.get(group.name)
        # A second rollout of a group repeats changes of the first, such as those of attachments.
        own = accounting.own_targets(plan, group)
        applied = [r for r in plan.changes if r in self._applied and r.address not in own]
        self._applied += accounting.group_changes(plan, group)
        has_surge = any(p.group == group.name and p.settings for p in state.progress)
        if has_surge or groups.instance_refresh_problems(plan, group.asg):
            # The run first reverts an earlier run's surge, and a refresh has its own finding.
            applied += plan.scaling_groups([group.asg])
        pending = preview.without_changes(plan, applied)
        published = preview.targeted(pending, accounting.publish_targets(pending, group))
        blockers = accounting.publish_blockers(published, group, self._module.all_groups)
        remedy = "See docs/reference/terraform.md. If you edit the module, do not apply it."
        problems = [
            _rejected(blocker, remedy)
            for blocker in (*blockers, *boot_files.broken_references(plan, group))
        ]
        if not action.is_downgrade:  # The machines that a rollback replaces have joined.
            problems += groups.blank_machine_problems(plan, plan.launchers(group))
        observed = state.group(group.name)
        if isinstance(driver, TerraformDriver):
            applied += published.changes
            observed, unsafe = await driver.preview(self._values, self._pulled, applied, plan)
            problems += [*unsafe, *accounting.late_file_problems(plan, group)]
        if action.changes_version and not group.publish:
            source, target = action.source, action.target
            old = machines.remaining(state, observed, source, target) if observed else []
            is_changed = all(m.outdated for m in old) or any(
                policy.changes_template(plan, r) for r in plan.scaling_groups([group.asg])
            )
            if self._is_variable_unused(plan, group):
                problems.append(_unchanged(group, ()))
            elif not is_changed:
                problems.append(_unchanged(group, accounting.group_changes(plan, group)))
        return problems

    def _is_variable_unused(self, plan: TerraformPlan, group: GroupConfig) -> bool:
        """Return whether an Auto Scaling group has the same changes without the new version."""
        name, current = group.version_variable, self._current
        if not group.asg or current.variables.get(name) in (None, plan.variables.get(name)):
            return False
        changes = accounting.group_changes(plan, group)
        is_known = not any(r.change.is_unknown("user_data") for r in changes)
        return is_known and changes == accounting.group_changes(current, group)

    def _unassigned(
        self, plans: Sequence[TerraformPlan], replaced: Sequence[GroupConfig], drifted: set[str]
    ) -> list[GroupProblem]:
        distinct = {id(plan): plan for plan in plans}.values()
        changes = {r.address: r for plan in distinct for r in accounting.unassigned(plan)}.values()
        files = [r.address for r in changes if r.type in BOOT_FILES and r.address not in drifted]
        others, last = [r for r in changes if r.type not in BOOT_FILES], plans[-1]
        if self._module.is_merged:  # `pawl gitops apply` applies the rest after the rollouts.
            others = [
                r
                for r in others
                if not (allowlist.allows(last, r) or allowlist.is_template_change(last, r))
            ]
        problems = [accounting.file_problem(files)] if files else []
        stored = self._current.variables
        if names := [name for name in self._values if stored.get(name) != last.variables.get(name)]:
            foreign = accounting.foreign_changes(last, self._current, self._module.all_groups)
            problems += [accounting.shared_variable_problem(names, foreign)] if foreign else []
            others = [r for r in others if r.address not in {f.address for f in foreign}]
        problems += [accounting.change_problem(others)] if others else []
        for error in sorted({plan.untargeted_error for plan in plans} - {""}):
            message = f"Terraform cannot list all changes of the new version: {error}."
            remedy = self._module.plan_remedy
            problems.append(GroupProblem(kind="unassigned-change", message=message, remedy=remedy))
        for group in self._module.groups:
            observed = self._state.group(group.name)
            is_postponed = group not in replaced and (
                group.version_variable in self._values
                or observed is None
                or any(m.outdated for m in observed.machines)
            )
            left = [r for r in last.launchers(group) if r in policy.rollout_changes(last)]
            left = accounting.without_declared(last, (r for r in left if r not in self._applied))
            if left and not is_postponed:
                problems.append(_left_outdated(group, block_address(left[0].address)))
        return problems


def _rejected(reason: str, remedy: str) -> GroupProblem:
    message = f"Terraform cannot safely publish the template: {reason.rstrip('.')}."
    return GroupProblem(kind="unsafe-publish", message=message, remedy=remedy)


def _left_outdated(group: GroupConfig, resource: str) -> GroupProblem:
    return GroupProblem(
        kind="unassigned-change",
        message=f"The version of another group also changes the machines of the group "
        f"{group.name}. After the run, a plain apply would replace or restart all of them at once.",
        remedy=f"Remove that version from their configuration. Alternatively, add {resource} to "
        "`terraform.unrelated`, and replace the machines with a second `pawl plan`.",
    )


def _unchanged(group: GroupConfig, changes: Sequence[Resource]) -> GroupProblem:
    """Return the problem of a rollout whose `changes` do not make the old machines outdated."""
    files = sorted({block_address(r.address) for r in changes if r.type in BOOT_FILES})
    if any(r.type == "aws_launch_template" for r in changes):
        message = "The launch template changes, but the group does not select its new version."
        remedy = (
            f"In the group's resource, {PIN_TEMPLATE_VERSION}, and do not list that block in "
            f"`ignore_changes`. {_DO_NOT_APPLY}"
        )
    elif files:
        message = (
            f"The new version changes {', '.join(files)}, but not the group's user data, so pawl "
            "cannot distinguish old machines from new ones."
        )
        remedy = f"Add a checksum of the file's content to the user data. {_DO_NOT_APPLY}"
    elif name := group.version_variable:
        message = f"A new value of {name} does not change the group's template."
        remedy = (
            "Check `terraform.variable`, and the module's `ignore_changes`. If machines download "
            "their configuration, add its checksum to their user data."
        )
    else:
        message = "The Terraform code has no pending change to the group's template."
        remedy = "Change the version in the code without applying it, or set `terraform.variable`."
    return GroupProblem(kind="unchanged-template", message=message, remedy=remedy)
