"""Add-on install commands, run as real processes: arguments, kubeconfig and output."""

import stat
from pathlib import Path
from typing import cast

import pytest

from pawl.core.adapters.add_ons import LiveAddOns
from pawl.core.adapters.kube import KubeClient
from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.add_ons import AddOnConfig

pytestmark = pytest.mark.anyio


def add_on(tmp_path: Path, script: str, timeout: float = 600.0) -> AddOnConfig:
    (tmp_path / "install").write_text(f"#!/bin/sh\n{script}\n")
    (tmp_path / "install").chmod(0o700)
    return AddOnConfig(
        workload="kube-system/DaemonSet/cni",
        version="2.0.0",
        install=("./install", "cni {version}.yaml", "$HOME"),
        dry_run=("--dry-run",),
        timeout=timeout,
    )


@pytest.fixture
def add_ons(tmp_path: Path) -> LiveAddOns:
    no_api = cast(KubeClient, None)
    return LiveAddOns(no_api, directory=tmp_path, kubeconfig=Path("/shop"), log=tmp_path / "log")


async def test_install_command_receives_version_and_kubeconfig(
    add_ons: LiveAddOns, tmp_path: Path
) -> None:
    config = add_on(tmp_path, 'printf "%s|" "$KUBECONFIG" "$@" >>calls; echo >>calls')
    await add_ons.install(config, "1.0.0", dry_run=True)
    await add_ons.install(config, "2.0.0")
    assert (tmp_path / "calls").read_text().splitlines() == [
        "/shop|cni 1.0.0.yaml|$HOME|--dry-run|",
        "/shop|cni 2.0.0.yaml|$HOME|",
    ]


async def test_command_output_is_logged_but_not_included_in_errors(
    add_ons: LiveAddOns, tmp_path: Path
) -> None:
    with pytest.raises(StepFailed, match="it exited with status 3") as failed:
        await add_ons.install(add_on(tmp_path, "echo password: hunter2 >&2; exit 3"), "2.0.0")
    log = tmp_path / "log"
    assert "hunter2" not in str(failed.value)
    assert str(log) in str(failed.value)
    assert "hunter2" in log.read_text()
    assert stat.S_IMODE(log.stat().st_mode) == 0o600


async def test_hanging_command_times_out(add_ons: LiveAddOns, tmp_path: Path) -> None:
    with pytest.raises(StepFailed, match=r"timed out after 0\.2 s"):
        await add_ons.install(add_on(tmp_path, "exec sleep 600", timeout=0.2), "2.0.0")
