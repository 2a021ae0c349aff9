"""Publish the template of a group that Terraform manages, together with its boot files.

A targeted apply also changes everything that its targets depend on, which can include etcd's
machines. pawl therefore saves the plan, checks it, and applies exactly that plan.
"""

from collections.abc import Collection, Sequence
from pathlib import Path

from msgspec.structs import replace

from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.terraform import accounting, boot_files, preview
from pawl.infra.terraform.plan import DeclaredMachine, TerraformPlan
from pawl.infra.terraform_cli.command import Terraform, target_flags
from pawl.infra.terraform_cli.root_module import RootModule, variable_flags


async def publish_asg(
    module: RootModule, group: GroupConfig, work_dir: Path, version: str, gate: Gate
) -> None:
    """Store the version, and apply the Auto Scaling group and its boot files. Raise `StepFailed` if
    the policy rejects the Terraform plan."""
    assert group.terraform is not None
    terraform = module.terraform(work_dir)
    await terraform.applies.wait()
    with module.advising_on_failed_plan():
        state = await terraform.pull_state()
        whole = await module.plan(group.variables_for(version), state)
        error = preview.setting_error(whole, group.asg, group.terraform)
        require_allowed(group, [error] if error else ())
        await require_boot_files(module, group, version, state)
        targets = accounting.publish_targets(whole, group)
        await apply_template(module, terraform, group, version, targets, whole.machines, gate)


async def apply_template(
    module: RootModule,
    terraform: Terraform,
    group: GroupConfig,
    version: str,
    targets: Sequence[str],
    machines: dict[str, DeclaredMachine],
    gate: Gate,
) -> None:
    """Check the plan for `targets`, pass the gate, store the version, and apply that plan."""
    has_changes = False
    try:
        await module.require_own_file(group, version)
        if targets:
            flags = variable_flags(group.variables_for(version))
            plan = await terraform.plan_targets(*flags, *target_flags(targets))
            plan = replace(plan, machines=machines, groups=tuple(module.groups))
            require_allowed(group, accounting.publish_blockers(plan, group, module.all_groups))
            has_changes = bool(plan.changes)
        await gate()
        module.store_version(group, version)
        if has_changes:
            await terraform.apply(waits_for_lock=False)
    finally:
        terraform.discard()


def boot_file_errors(
    whole: TerraformPlan, group: GroupConfig, drifted: Collection[str] = ()
) -> list[str]:
    """Return why a new machine could lack a boot file. The code can change after the approval."""
    problems = list(accounting.late_file_problems(whole, group))
    if files := [f for f in accounting.unassigned_files(whole) if f not in drifted]:
        problems.append(accounting.file_problem(files))
    errors = [f"{problem.message} {problem.remedy.rstrip('.')}" for problem in problems]
    return [*boot_files.broken_references(whole, group), *errors]


async def require_boot_files(
    module: RootModule, group: GroupConfig, version: str, state: str
) -> None:
    """Raise `StepFailed` if a new machine could lack a boot file. A rollback ignores the unassigned
    files that have only drifted. `state` is the pulled state."""
    whole = await module.plan_rollout(group.variables_for(version), state, group)
    newer = group.variables_for(module.reverted.get(group.name, ""))
    drifted = await module.drifted_files(whole, newer, state, group) if newer else []
    require_allowed(group, boot_file_errors(whole, group, drifted))


def require_allowed(group: GroupConfig, blockers: Sequence[str]) -> None:
    """Raise `StepFailed` if there is a reason not to publish the group's template."""
    if blockers:
        raise StepFailed(
            f"Terraform's plan to publish the template of group {group.name} is not allowed, so "
            f"nothing was applied: {'; '.join(dict.fromkeys(blockers))}. See "
            "docs/reference/terraform.md, then run `pawl run`."
        )
