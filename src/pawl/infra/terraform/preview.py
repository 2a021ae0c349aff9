"""Predict the problems of a rollout from untargeted Terraform plans, before the approval.

A targeted plan contains its targets and all instances of the resources that they depend on. The
state lists those dependencies, so one untargeted plan serves all groups and machines. The run still
checks each real plan before it applies it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from msgspec.structs import replace

from pawl.core.model.facts.groups import GroupProblem
from pawl.core.model.plural import abbreviate
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.terraform import policy
from pawl.infra.terraform.configuration import block_address
from pawl.infra.terraform.plan import Change, Resource, TerraformPlan
from pawl.infra.terraform.variables import split_version

MAX_LISTED = 3
"""Maximum number of policy violations or resources in one message."""


def targeted(plan: TerraformPlan, targets: Collection[str]) -> TerraformPlan:
    """Return the part of a plan that `-target` selects for these resource instances."""
    blocks = set(map(block_address, targets))
    needed = _dependencies(plan, blocks) - blocks

    def is_kept(address: str) -> bool:
        return address in targets or block_address(address) in needed

    return replace(
        plan,
        resource_changes=tuple(r for r in plan.resource_changes if is_kept(r.address)),
        action_invocations=tuple(a for a in plan.action_invocations if is_kept(a.trigger)),
    )


def skippable_changes(plan: TerraformPlan) -> list[str]:
    """Return the addresses of the changes that the apply of a targeted plan may silently skip.

    An apply follows dependencies only through changed resources (observed with OpenTofu 1.11). For
    example, it skips the launch template of a targeted group that refers to `$Latest`.
    """
    unchanged = (r.address for r in plan.resource_changes if r.change.actions == ("no-op",))
    needed = _dependencies(plan, set(map(block_address, unchanged)))
    return [r.address for r in plan.changes if block_address(r.address) in needed]


def _dependencies(plan: TerraformPlan, blocks: Collection[str]) -> set[str]:
    resources = plan.prior_state.values.root_module.all_resources()
    return {d for r in resources if block_address(r.address) in blocks for d in r.depends_on}


def group_changes(plan: TerraformPlan, group: GroupConfig) -> tuple[Resource, ...]:
    """Return the changes that the rollout of one group applies."""
    targets = [t for m in plan.machines.values() if m.group == group.name for t in m.targets]
    return targeted(plan, targets or [r.address for r in plan.scaling_groups([group.asg])]).changes


def without_changes(plan: TerraformPlan, applied: Iterable[Resource]) -> TerraformPlan:
    """Return the plan as it will be once some of its changes are no longer pending."""
    addresses = {r.address for r in applied}
    resources = (
        replace(r, change=Change(actions=("no-op",), before=r.change.before, after=r.change.before))
        if r.address in addresses
        else r
        for r in plan.resource_changes
    )
    return replace(plan, resource_changes=tuple(resources))


def setting_error(plan: TerraformPlan, asg: str, config: TerraformGroupConfig) -> str | None:
    """Return why a group's `terraform` settings do not match the root module, or None."""
    if asg and config.resource not in [r.address for r in plan.scaling_groups([asg])]:
        return f"{config.resource} is not the Auto Scaling group {asg} in the Terraform state"
    if not config.variable:
        return None
    if config.variable not in plan.variables:
        return f"the root module has no variable {config.variable}"
    current = split_version(plan.variables[config.variable].value)
    if current and current[1] != config.value:
        return f'{config.variable} has the format "{current[1]}", but `value` is "{config.value}"'
    return None


def is_ineffective(current: TerraformPlan, new: TerraformPlan, group: GroupConfig) -> bool:
    """Return whether two plans with different variables change a group in the same way."""
    return current.variables != new.variables and (
        group_changes(current, group) == group_changes(new, group)
    )


def side_effects(
    current: TerraformPlan, new: TerraformPlan, groups: Sequence[GroupConfig]
) -> Iterator[GroupProblem]:
    """Report the changes that a new version causes outside the groups that use its variable."""
    known = [*current.changes, *(r for group in groups for r in group_changes(new, group))]
    rest = replace(new, resource_changes=tuple(r for r in new.changes if r not in known))
    if rest.changes:
        yield GroupProblem(
            kind="unapplied-change",
            message=f"The new version also causes changes that pawl does not apply: "
            f"{abbreviate(policy.change_summary(rest), MAX_LISTED)}.",
            remedy="If new machines need one of these resources, add it to their template's "
            "`depends_on`. Review the others before your next `terraform apply`.",
        )


def summarize(blockers: Iterable[str]) -> str:
    """Join the first distinct policy violations, and count the others."""
    found = list(dict.fromkeys(blockers))
    more = [f"and {len(found) - MAX_LISTED} more"] if found[MAX_LISTED:] else []
    return "; ".join([*found[:MAX_LISTED], *more])
