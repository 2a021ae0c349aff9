"""The kOps recipe, with the output of kOps 1.36.2 that support/recipes.py recorded against moto."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest
from anyio.lowlevel import checkpoint

from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.aws.discovery import discover
from pawl.infra.aws.driver import AsgDriver
from support.paths import FIXTURES, ROOT

RECORDED = FIXTURES / "kops"
STUB = '#!/bin/sh\nif [ "$1" = get ]; then cat "$SPEC"; else echo "$1 $5"; fi'
CONTROL_PLANE = "update --instance-group-roles=control-plane,apiserver"


@pytest.mark.parametrize(
    ("group", "version", "calls"),
    [
        ("control-plane", "1.34.3", ["edit --set", CONTROL_PLANE]),
        ("control-plane", "1.33.4", [CONTROL_PLANE]),
        ("web", "1.33.4", ["update --instance-group=web"]),
        ("web", "1.32.0", []),
    ],
)
def test_only_the_control_plane_changes_the_cluster_version(
    tmp_path: Path, group: str, version: str, calls: list[str]
) -> None:
    (tmp_path / "kops").write_text(STUB)
    (tmp_path / "kops").chmod(0o755)
    done = subprocess.run(
        [ROOT / "deploy/kops/publish", "shop", group, version],
        env={"PATH": f"{tmp_path}:{os.defpath}", "SPEC": str(RECORDED / "cluster.yaml")},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.stdout.splitlines(), done.returncode) == (calls, 0 if calls else 1)


@pytest.mark.anyio
async def test_pawl_and_kops_agree_on_the_outdated_instances() -> None:
    """The recording was made after the control plane's template was published."""
    recording = json.loads((RECORDED / "aws.json").read_text())

    async def aws(service: str, operation: str, /, **arguments: Any) -> dict[str, Any]:
        return dict(recording["responses"][f"{operation} {json.dumps(arguments)}"])

    sections = (await discover(lambda _: aws, recording["nodes"], "", 443)).sections
    drivers = (AsgDriver(GroupConfig(**g), aws, lambda _: checkpoint()) for g in sections["groups"])
    groups = [await driver.describe() for driver in drivers]
    assert sections["load_balancer"]["kind"] == "aws-nlb"
    assert [(g.role, g.surges, {m.outdated for m in g.active}) for g in groups] == [
        ("control-plane", False, {True}),
        ("worker", True, {False}),
    ]
    assert {m.id: m.outdated for g in groups for m in g.active} == {
        instance["id"]: instance["status"] == "NeedsUpdate"
        for instance in json.loads((RECORDED / "instances.json").read_text())
    }
    assert {p.kind for g in groups for p in g.problems} == {"interference"}  # lifecycle hooks
