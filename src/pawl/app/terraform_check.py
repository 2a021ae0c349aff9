"""Check a Terraform module for problems that would make replacing machines unsafe."""

from __future__ import annotations

from collections.abc import Mapping

from pawl.adapters.machines.command import Terraform
from pawl.model.errors import StepFailed
from pawl.terraform import advice
from pawl.terraform.advice import Advice
from pawl.terraform.plan import OUTPUT, Declared, TerraformPlan, declared

NEVER = "0.0.1"
"""A version that no machine runs, so every resource that depends on it changes in a plan."""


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
        machines = declared(await terraform.output(OUTPUT))
    except ValueError as error:
        return (Advice(what=str(error)),)
    found: list[Advice] = []
    if not machines:
        found.append(advice.no_output(baseline))
    try:
        changed = await terraform.plan(image={n: _image(m, 1) for n, m in machines.items()})
    except StepFailed as failed:
        if "undeclared variable" not in str(failed):
            raise
        return advice.once([*found, advice.no_image()])
    found += advice.not_ignored(changed, machines)
    for number, (name, machine) in enumerate(machines.items()):
        plan = await _replaced(terraform, name, machine, 1)
        found += advice.refused(plan, name, _versions(machine))
        if number == 0:
            other = await _replaced(terraform, name, machine, 2)
            found += advice.epoch_lost(plan, other, machine)
            found += await _unprotected(terraform, baseline, machine)
    return advice.once(found)


async def _replaced(
    terraform: Terraform, name: str, machine: Declared, epoch: int
) -> TerraformPlan:
    return await terraform.plan(
        f"-replace={machine.resource}", image={name: _image(machine, epoch)}
    )


async def _unprotected(
    terraform: Terraform, plain: TerraformPlan, machine: Declared
) -> list[Advice]:
    """Check that a machine's disk is protected, by confirming that a plan to replace it fails."""
    disk = advice.disk_of(plain, machine)
    if disk is None:
        return []
    try:
        await terraform.plan(f"-replace={disk.address}")
    except StepFailed:
        return []
    return [advice.unprotected(disk)]


def _versions(machine: Declared) -> Mapping[str, str]:
    return dict.fromkeys(machine.versions, NEVER)


def _image(machine: Declared, epoch: int) -> dict[str, str]:
    return {**_versions(machine), "epoch": str(epoch)}
