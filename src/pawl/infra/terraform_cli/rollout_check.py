"""Check the rollouts of one root module's groups before the approval.

pawl creates each targeted plan that the run will apply. Such a plan still contains the changes of
earlier steps, which the checks ignore. Untargeted plans show the changes that no step applies.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.model.version import Minor
from pawl.core.ports.groups import GroupDriver
from pawl.infra.terraform import accounting, allowlist, boot_files, groups, policy, preview
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.deletions import PIN_TEMPLATE_VERSION
from pawl.infra.terraform.plan import Resource, TerraformPlan
from pawl.infra.terraform.resource_types import BOOT_FILES
from pawl.infra.terraform.state import parse_state
from pawl.infra.terraform_cli.command import target_flags
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.root_module import RootModule, Values

Rollout = tuple[GroupConfig, GroupAction]
_SEE_REFERENCE = "See docs/reference/terraform.md. If you edit the module, do not apply it."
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
                    values = await self._plan_values(group, own[index + 1 :])
                    plans.append(await self._module.plan_rollout(values, self._pulled, group))
                    plain = await self._module.plan(values, self._pulled)
                    found += self._plain_apply_problems(plain, [g for g, _ in own], group)
                    problems += await self._rollout_problems(plans[-1], group, action)
            except StepFailed as error:
                problems.append(_rejected(str(error), self._module.plan_remedy(error)))
            found += [(group.name, problem) for problem in problems]
        if own and len(plans) == len(own):
            drifted = await self._drifted_files(plans, own)
            problems = self._unassigned(plans, [g for g, _ in own], drifted)
            problems += await self._outdated_groups(plans[-1], [g for g, _ in own])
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

    async def _plan_values(self, group: GroupConfig, later: Sequence[Rollout]) -> Values:
        """Return the variables for a rollout's untargeted plan. They include those of later
        rollouts, so that these can reuse the plan, unless they may affect this group."""
        values, minors = dict(self._values), []
        if not group.asg:  # Its driver needs the plans for exactly these variables anyway.
            return values
        for other, action in later:
            name = other.version_variable
            if name and name not in values and not self._setting_error(other):
                values |= other.variables_for(action.target)
                minors.append(str(Minor.parse(action.target)))
        plan = await self._module.plan(values, self._pulled)
        return dict(self._values) if accounting.may_depend_on(plan, group, minors) else values

    def _plain_apply_problems(
        self, plain: TerraformPlan, replaced: Sequence[GroupConfig], current: GroupConfig
    ) -> list[tuple[str, GroupProblem]]:
        """Return the problems of an apply without targets during the rollout of `current`."""
        found = []
        for group in self._module.groups:
            names = [name for name, m in plain.machines.items() if m.group == group.name]
            members = [name for name in names if group.role == "etcd" or self._state.member(name)]
            problems = groups.plain_apply_problems(plain, members)
            # PAWL-G014 reports an excluded group that is outdated even without the run.
            if group in replaced or problems != groups.plain_apply_problems(self._current, members):
                found += [((group if group in replaced else current).name, p) for p in problems]
        return found

    async def _publish_problems(
        self, plan: TerraformPlan, group: GroupConfig, applied: list[Resource]
    ) -> list[GroupProblem]:
        """Check the plan that publishes a template, and add its changes to `applied`."""
        blockers, remedy = list(boot_files.broken_references(plan, group)), _SEE_REFERENCE
        if targets := accounting.publish_targets(preview.without_changes(plan, applied), group):
            real = await self._module.plan(self._values, self._pulled, *target_flags(targets))
            real = preview.without_changes(replace(real, machines=plan.machines), applied)
            blockers += accounting.publish_blockers(real, group, self._module.all_groups)
            applied += real.changes
            if real.moved:
                remedy = (
                    f"Terraform also plans {abbreviate(real.moved)}, because of a `moved` block. "
                    f"Run `{self._module.reader.name} apply -refresh-only` to record the move. "
                    f"{remedy}"
                )
        return [_rejected(blocker, remedy) for blocker in blockers]

    async def _rollout_problems(
        self, plan: TerraformPlan, group: GroupConfig, action: GroupAction
    ) -> list[GroupProblem]:
        state, driver = self._state, self._drivers.get(group.name)
        # A second rollout of a group repeats changes of the first, such as those of attachments.
        own = accounting.own_targets(plan, group)
        applied = [r for r in plan.changes if r in self._applied and r.address not in own]
        self._applied += accounting.group_changes(plan, group)
        sharing = accounting.sharing_groups(plan, group)
        for each in (group, *sharing):
            has_surge = any(p.group == each.name and p.settings for p in state.progress)
            if has_surge or (each is group and groups.instance_refresh_problems(plan, each.asg)):
                # The run first reverts an earlier run's surge, and a refresh has its own finding.
                applied += plan.scaling_groups([each.asg])
        problems = await self._publish_problems(plan, group, applied)
        problems += [_published_together(other) for other in sharing]
        if not action.is_downgrade:  # The machines that a rollback replaces have joined.
            problems += groups.blank_machine_problems(plan, plan.launchers(group))
        observed = state.group(group.name)
        if isinstance(driver, TerraformDriver):
            observed, unsafe = await driver.preview(self._values, self._pulled, applied)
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
            remedy = self._module.plan_remedy()
            problems.append(GroupProblem(kind="unassigned-change", message=message, remedy=remedy))
        return problems

    async def _outdated_groups(
        self, last: TerraformPlan, replaced: Sequence[GroupConfig]
    ) -> list[GroupProblem]:
        """Return a problem for each group of instances that another group's version changes."""
        problems = []
        for group in (g for g in self._module.groups if not g.asg):
            final = last
            if group in replaced:
                final = await self._module.plan_rollout(self._values, self._pulled, group)
            observed = self._state.group(group.name)
            is_postponed = group not in replaced and (
                group.version_variable in self._values
                or observed is None
                or any(m.outdated for m in observed.machines)
            )
            left = [r for r in final.launchers(group) if r in policy.rollout_changes(final)]
            left = accounting.without_declared(final, (r for r in left if r not in self._applied))
            if left and not is_postponed:
                problems.append(_left_outdated(group, block_address(left[0].address)))
        return problems


def _rejected(reason: str, remedy: str) -> GroupProblem:
    message = f"Terraform cannot safely publish the template: {reason.rstrip('.')}."
    return GroupProblem(kind="unsafe-publish", message=message, remedy=remedy)


def _published_together(other: GroupConfig) -> GroupProblem:
    return GroupProblem(
        kind="shared-file",
        message=f"shares a boot file with the group {other.name}, so pawl publishes both templates "
        "together.",
        remedy="To upgrade the groups independently, give each its own file.",
    )


def _left_outdated(group: GroupConfig, resource: str) -> GroupProblem:
    return GroupProblem(
        kind="unassigned-change",
        message=f"The version of another group also changes the machines of the group "
        f"{group.name}, so they would be outdated after the run.",
        remedy=f"Remove that version from their configuration. Alternatively, add {resource} to "
        "`terraform.unrelated`, and replace the machines with a second `pawl plan`.",
    )


def _unchanged(group: GroupConfig, changes: Sequence[Resource]) -> GroupProblem:
    """Return the problem of a rollout whose `changes` do not make the old machines outdated."""
    files = sorted({block_address(r.address) for r in changes if r.type in BOOT_FILES})
    if any(r.type == "aws_launch_template" for r in changes):
        message = "The launch template changes, but the group does not select its new version."
        # An instance may ignore the block, because its replacement gets the current arguments.
        visible = ", and do not list that block in `ignore_changes`" if group.asg else ""
        remedy = f"In the group's resource, {PIN_TEMPLATE_VERSION}{visible}. {_DO_NOT_APPLY}"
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
