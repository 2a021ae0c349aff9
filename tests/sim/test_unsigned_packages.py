"""An incident keeps a way out if the packages that it needs have no trusted signature."""

import re

import pytest

from pawl.cli import exit_codes
from support.sim.drill import NEW, OLD, Drill
from support.sim.harness import virtual


@pytest.mark.parametrize("is_repair", [False, True])
@virtual
async def test_rollback_to_unsigned_packages_continues_after_a_waiver(is_repair: bool) -> None:
    drill = Drill(kubernetes=NEW, workers=1, workloads=False)
    drill.cluster.world.unsigned_packages.add("kubelet")
    if is_repair:
        drill.crash("kubelet", "cp-1", "cp-2", "cp-3")
        await drill.wait(600)
    rollback = f"rollback --to {OLD}"
    assert await drill.pawl(rollback) == exit_codes.REFUSED
    assert "no signed repository index lists them" in drill.out
    assert "--only nodes" not in drill.out
    (waiver,) = re.findall(r"pawl (check waive PAWL-H046 .*)", drill.out)
    assert await drill.pawl(waiver) == 0
    assert await drill.pawl(rollback) == 0
    assert "PAWL-H046" in drill.out
