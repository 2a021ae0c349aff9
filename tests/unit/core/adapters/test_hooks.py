"""Hooks and reboots run through the real guard script, with a local shell instead of SSH."""

import fcntl
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any, Literal, cast

import anyio
import pytest

from pawl.core.adapters.hooks import LiveHooks
from pawl.core.adapters.hosts.remote_output import RemoteResult
from pawl.core.adapters.hosts.ssh import SshHosts
from pawl.core.model.errors import Fenced, Temporary
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.output.logs import log_to_file

RunOn = Literal["host", "workstation"]
SYSTEMCTL = (
    '#!/bin/sh\n[ "$1" = is-system-running ] && exec cat "$0.state"\necho "$@" >>"$0.calls"\n'
)
everywhere = pytest.mark.parametrize("run_on", ["host", "workstation"])


class LocalConnections:
    """Runs commands locally, with a fake systemctl first in the PATH."""

    def __init__(self, directory: Path) -> None:
        self._environment = {"PATH": f"{directory}:{os.environ['PATH']}", "https_proxy": "proxy"}
        (directory / "systemctl").write_text(SYSTEMCTL)
        (directory / "systemctl").chmod(0o755)

    async def run(
        self, name: str, argv: Sequence[str], *, timeout: float, stdin: str = ""
    ) -> RemoteResult:
        # Unlike a pipe, a file tolerates a command that exits without reading its input.
        with anyio.fail_after(timeout), TemporaryFile() as file:
            file.write(stdin.encode() or b"\n")
            file.seek(0)
            done = await anyio.run_process(
                list(argv), stdin=file, env=self._environment, check=False
            )
        return RemoteResult(
            code=done.returncode, out=done.stdout.decode(), err=done.stderr.decode()
        )


def local_hosts(directory: Path) -> SshHosts:
    layout = LayoutConfig(epoch_file=f"{directory}/var/epoch")
    return SshHosts(cast("Any", LocalConnections(directory)), layout, TimeoutConfig())


def run_hook(
    directory: Path, run_on: RunOn, script: str, *, timeout: float = 60.0, epoch: int = 5
) -> str | None:
    hooks = LiveHooks(
        local_hosts(directory), directory=directory, kubeconfig=Path("/config"), state=directory
    )
    hook = HookConfig(name="check", when="after_drain", run_on=run_on, command=("sh", "-c", script))
    return anyio.run(hooks.run, hook, "w-1", {"PAWL_NODE": "$(id) -x"}, timeout, epoch)


@everywhere
def test_hook_receives_its_variables_and_its_output_stays_private(
    tmp_path: Path, run_on: RunOn
) -> None:
    with log_to_file(tmp_path, "run") as log:
        failure = run_hook(tmp_path, run_on, 'echo "node=$PAWL_NODE"; echo error >&2; exit 77')
    output = tmp_path / "output/hook.check.w-1.log"
    assert failure == f"exited with status 77 (its output is in {output})"
    assert output.read_text().splitlines() == ["node=$(id) -x", "error"]
    assert output.stat().st_mode & 0o777 == 0o600
    assert "node=" not in log.read_text()


def test_hook_succeeds_although_its_output_cannot_be_saved(tmp_path: Path) -> None:
    (tmp_path / "output").touch()
    assert run_hook(tmp_path, "workstation", "echo done") is None


@everywhere
def test_hook_is_terminated_after_its_timeout(tmp_path: Path, run_on: RunOn) -> None:
    assert "timed out after 1 s" in (run_hook(tmp_path, run_on, "sleep 600", timeout=1.0) or "")


def test_host_hook_keeps_the_proxy_settings_and_does_not_block_a_takeover(tmp_path: Path) -> None:
    script = f'[ "$https_proxy" = proxy ] && flock -n {tmp_path}/var/lock true'
    assert run_hook(tmp_path, "host", script) is None


def test_host_hook_does_not_start_for_a_fenced_process(tmp_path: Path) -> None:
    assert run_hook(tmp_path, "host", "true", epoch=6) is None
    with pytest.raises(Fenced):
        run_hook(tmp_path, "host", f"touch {tmp_path}/ran", epoch=5)
    assert not (tmp_path / "ran").exists()


def test_host_hook_does_not_start_while_an_earlier_hook_is_running(tmp_path: Path) -> None:
    (tmp_path / "var").mkdir()
    with (tmp_path / "var/epoch.hook.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        with pytest.raises(Temporary):
            run_hook(tmp_path, "host", "true")


KILLED_PAWL = """
import sys, anyio, pathlib
from pawl.core.adapters.hooks import LiveHooks
from pawl.core.model.settings.hooks import HookConfig
here = pathlib.Path.cwd()
hook = HookConfig(name="a", when="after_drain", run_on="workstation", command=tuple(sys.argv[1:]))
anyio.run(LiveHooks(None, directory=here, kubeconfig=here, state=here).run, hook, "w-1", {}, 60, 1)
"""


def test_workstation_hook_waits_for_the_hook_of_a_killed_process(tmp_path: Path) -> None:
    script = "echo $$ >pid; kill -9 $PPID; exec sleep 600"
    command = [sys.executable, "-c", KILLED_PAWL, "sh", "-c", script]
    assert subprocess.run(command, cwd=tmp_path, check=False).returncode == -signal.SIGKILL
    try:
        with pytest.raises(Temporary, match="an earlier hook is still running"):
            run_hook(tmp_path, "workstation", "true")
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    with (tmp_path / "hook.w-1.lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # Wait until the hook has exited.
    assert run_hook(tmp_path, "workstation", "true") is None


def test_daemon_of_a_workstation_hook_does_not_block_the_next_hook(tmp_path: Path) -> None:
    assert run_hook(tmp_path, "workstation", "sleep 600 >/dev/null 2>&1 & echo $! >pid") is None
    try:
        assert run_hook(tmp_path, "workstation", "true") is None
    finally:
        os.kill(int((tmp_path / "pid").read_text()), signal.SIGKILL)


@pytest.mark.parametrize(
    ("has_rebooted", "state", "reboots"),
    [(False, "running", True), (True, "running", False), (False, "stopping", False)],
)
def test_reboot_is_requested_only_once_per_boot_id(
    tmp_path: Path, has_rebooted: bool, state: str, reboots: bool
) -> None:
    (tmp_path / "systemctl.state").write_text(state)
    current = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    anyio.run(local_hosts(tmp_path).reboot, "w-1", "earlier" if has_rebooted else current, 5)
    assert (tmp_path / "systemctl.calls").exists() == reboots
