"""Check a Terraform module for problems that would make replacing machines unsafe."""

from __future__ import annotations

from collections.abc import Mapping

from pawl.core.model.errors import StepFailed
from pawl.infra.terraform import advice
from pawl.infra.terraform.advice import Advice
from pawl.infra.terraform.plan import OUTPUT, DeclaredMachine, TerraformPlan, parse_machines
from pawl.infra.terraform_cli.command import Terraform

PLACEHOLDER_VERSION = "0.0.1"
"""A placeholder version that no machine runs. A Terraform plan with this version reveals every
resource that depends on the version."""


async def check(terraform: Terraform) -> tuple[Advice, ...]:
    """Return recommended fixes for a Terraform module, starting with those that block an upgrade.

    Runs `terraform plan` once per machine and never applies anything.

    Raises:
        StepFailed: Terraform cannot create a plan. The error contains Terraform's output.
    """
    try:
        return await _check(terraform)
    finally:
        terraform.discard()


async def _check(terraform: Terraform) -> tuple[Advice, ...]:
    await terraform.prepare()
    baseline = await terraform.plan()
    try:
        machines = parse_machines(await terraform.output(OUTPUT))
    except ValueError as error:
        return (Advice(description=str(error)),)
    found: list[Advice] = []
    if not machines:
        found.append(advice.missing_output(baseline))
    try:
        changed = await terraform.plan(image={n: _image(m, 1) for n, m in machines.items()})
    except StepFailed as failed:
        if "undeclared variable" not in str(failed):
            raise
        return advice.deduplicate([*found, advice.missing_image_variable()])
    found += advice.missing_ignore_changes(changed, machines)
    for number, (name, machine) in enumerate(machines.items()):
        plan = await _plan_replacement(terraform, name, machine, 1)
        found += advice.policy_violations(plan, name, _versions(machine))
        if number == 0:
            other = await _plan_replacement(terraform, name, machine, 2)
            found += advice.unused_epoch(plan, other, machine)
            found += await _check_disk_protection(terraform, baseline, machine)
    return advice.deduplicate(found)


async def _plan_replacement(
    terraform: Terraform, name: str, machine: DeclaredMachine, epoch: int
) -> TerraformPlan:
    return await terraform.plan(
        f"-replace={machine.resource}", image={name: _image(machine, epoch)}
    )


async def _check_disk_protection(
    terraform: Terraform, baseline: TerraformPlan, machine: DeclaredMachine
) -> list[Advice]:
    """Check that a machine's disk is protected, by confirming that a plan to replace it fails."""
    disk = advice.disk_of(baseline, machine)
    if disk is None:
        return []
    try:
        await terraform.plan(f"-replace={disk.address}")
    except StepFailed:
        return []
    return [advice.unprotected_disk(disk)]


def _versions(machine: DeclaredMachine) -> Mapping[str, str]:
    return dict.fromkeys(machine.versions, PLACEHOLDER_VERSION)


def _image(machine: DeclaredMachine, epoch: int) -> dict[str, str]:
    return {**_versions(machine), "epoch": str(epoch)}
