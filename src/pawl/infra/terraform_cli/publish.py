"""Publish the template of an Auto Scaling group that Terraform manages.

A targeted apply also changes everything that its target depends on, which can include etcd's
machines. pawl therefore saves the plan, checks it, and applies exactly that plan.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.groups import GroupConfig
from pawl.core.ports.groups import Gate
from pawl.infra.terraform import policy, preview
from pawl.infra.terraform_cli.root_module import RootModule, variable_flags


async def publish_asg(
    module: RootModule,
    group: GroupConfig,
    all_groups: Sequence[GroupConfig],
    work_dir: Path,
    version: str,
    gate: Gate,
) -> None:
    """Store the version, and apply the group's resource. Raise `StepFailed` if the policy rejects
    the Terraform plan."""
    assert group.terraform is not None
    terraform = module.terraform(work_dir)
    flags = variable_flags(group.variables_for(version))
    try:
        await terraform.applies.wait()
        plan = await terraform.plan_targets(f"-target={group.terraform.resource}", *flags)
        if error := preview.setting_error(plan, group.asg, group.terraform) or preview.summarize(
            policy.publish_blockers(module.with_machines(plan), other_asgs(group, all_groups))
        ):
            raise StepFailed(
                f"Terraform's plan to publish the template of group {group.name} is not allowed, "
                f"so nothing was applied: {error}. See docs/reference/terraform.md, then run "
                "`pawl run`."
            )
        await gate()
        module.store_version(group, version)
        if plan.changes:
            await terraform.apply(waits_for_lock=False)
    finally:
        terraform.discard()


def other_asgs(group: GroupConfig, all_groups: Sequence[GroupConfig]) -> list[str]:
    """Return the Auto Scaling groups whose templates must not change together with this group's."""
    return [g.asg for g in all_groups if g.asg and g.role != group.role]
