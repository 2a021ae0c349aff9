"""Build the runner for a verification pack."""

from __future__ import annotations

from pathlib import Path

from pawl.core.adapters.packs import commands
from pawl.core.adapters.packs.load import load_pack
from pawl.core.model.settings.machines import MachinesConfig
from pawl.core.verify.analysis.pack import Check, CommandResult
from pawl.core.verify.checks.pack_runner import PackRunner


def pack_runner(path: Path, machines: MachinesConfig) -> PackRunner:
    """Load a verification pack and return its runner. Chaos experiments run only in a lab."""
    path = path.resolve()
    pack = load_pack(path)

    async def command(check: Check) -> CommandResult:
        return await commands.run(check.command(), path.parent, check.env, check.timeout)

    experiments = None
    if machines.provider == "lab":
        from pawl.lab.chaos import Chaos
        from pawl.lab.labs import open_lab

        experiments = Chaos(open_lab(machines.lab))
    return PackRunner(pack=pack, commands=command, experiments=experiments)
