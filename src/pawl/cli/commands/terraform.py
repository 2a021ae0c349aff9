"""`pawl terraform`: check that a Terraform module is safe for replacing machines."""

from __future__ import annotations

import msgspec
from cyclopts import App

from pawl.app import wiring
from pawl.app.terraform_check import check as check_module
from pawl.cli import exit_codes, tabular
from pawl.cli.options import ConfigFile, Output

app = App(name="terraform", help="Work with machines that Terraform or OpenTofu manages.")


@app.command
async def check(*, output: Output = "table", config: ConfigFile = None) -> int:
    """Check that the Terraform module can safely replace machines, and suggest fixes.

    Runs your Terraform to plan the replacement of each machine, and never applies these plans.
    Exit codes: 0 safe, 1 improvements are recommended, 2 pawl would refuse to replace a machine.

    For example:

        pawl terraform check --config envs/prod/pawl.yaml
    """
    async with wiring.open_session(config, offline=True) as session:
        found = await check_module(session.terraform)
    if output != "table":
        tabular.emit([msgspec.to_builtins(a) for a in found], (), output)
    elif not found:
        print("Each machine can be replaced without changing any other resource.")
    else:
        for advice in found:
            print(f"{'refused' if advice.is_blocking else 'recommended'}: {advice.description}")
            if advice.snippet:
                print(f"  in {advice.location}:")
                print("\n".join(f"    {line}" for line in advice.snippet))
    if not found:
        return exit_codes.DONE
    return exit_codes.REFUSED if any(a.is_blocking for a in found) else exit_codes.FINDINGS
