"""An incident keeps a way out if the packages that it needs have no trusted signature."""

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.cli import exit_codes
from pawl.core.ports.artifacts import Artifact, ArtifactFile
from pawl.simulator.ports import SimArtifacts
from support.sim.drill import NEW, OLD, Drill
from support.sim.harness import virtual


@pytest.mark.parametrize("is_repair", [False, True])
@virtual
async def test_rollback_to_unsigned_packages_continues_after_a_waiver(
    monkeypatch: pytest.MonkeyPatch, is_repair: bool
) -> None:
    signed = SimArtifacts.fetch

    async def unsigned(self: SimArtifacts, *release: Any, **options: Any) -> Artifact:
        artifact = await signed(self, *release, **options)
        if artifact.component != "kubelet":
            return artifact
        package = ArtifactFile(name="kubelet.deb", path=Path(), sha256="a", size=1)
        return replace(artifact, files=(*artifact.files, package), needs_host_key=True)

    monkeypatch.setattr(SimArtifacts, "fetch", unsigned)
    drill = Drill(kubernetes=NEW, workers=1, workloads=False)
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
