"""Evaluate the Terraform plans of a rollout before the approval."""

from collections.abc import Iterable

from msgspec.structs import replace

from pawl.core.model.settings.groups import TerraformGroupConfig
from pawl.infra.terraform.configuration import Configuration, block_address
from pawl.infra.terraform.plan import Change, Resource, TerraformPlan
from pawl.infra.terraform.variables import split_version


def skippable_changes(plan: TerraformPlan) -> list[str]:
    """Return the addresses of the changes that the apply of a targeted plan may silently skip.

    An apply follows dependencies only through changed resources (observed with OpenTofu 1.11). For
    example, it skips the launch template of a targeted group that refers to `$Latest`.
    """
    unchanged = (r.address for r in plan.resource_changes if r.change.actions == ("no-op",))
    needed = plan.dependencies(unchanged)
    return [r.address for r in plan.changes if block_address(r.address) in needed]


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
    if not config.variable or plan.configuration == Configuration():  # A state has no variables.
        return None
    if config.variable not in plan.variables:
        return f"the root module has no variable {config.variable}"
    current = split_version(plan.variables[config.variable].value)
    if current and current[1] != config.value:
        return f'{config.variable} has the format "{current[1]}", but `value` is "{config.value}"'
    return None
