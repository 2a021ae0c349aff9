"""The commands that deploy/kops/publish runs, recorded by a stub instead of the real binary."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from support.paths import ROOT

STUB = (
    '#!/bin/sh\nif [ "$1" = get ]; then echo "  kubernetesVersion: v1.35.0"; else echo "$1 $5"; fi'
)
CONTROL_PLANE = "update --instance-group-roles=control-plane,apiserver"


@pytest.mark.parametrize(
    ("group", "version", "calls"),
    [
        ("control-plane", "1.36.0", ["edit --set", CONTROL_PLANE]),
        ("control-plane", "1.35.0", [CONTROL_PLANE]),
        ("web", "1.35.0", ["update --instance-group=web"]),
        ("web", "1.34.0", []),
    ],
)
def test_only_the_control_plane_changes_the_cluster_version(
    tmp_path: Path, group: str, version: str, calls: list[str]
) -> None:
    (tmp_path / "kops").write_text(STUB)
    (tmp_path / "kops").chmod(0o755)
    done = subprocess.run(
        [ROOT / "deploy/kops/publish", "shop", group, version],
        env={"PATH": f"{tmp_path}:{os.defpath}"},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.stdout.splitlines(), done.returncode) == (calls, 0 if calls else 1)
