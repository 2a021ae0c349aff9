"""When pawl interrupts a command, all of the command's child processes are stopped too."""

import os
import signal
from collections.abc import Awaitable, Callable
from pathlib import Path

import anyio
import pytest

from lab.sources.gorun import Go
from pawl.core.model.settings.terraform import TerraformConfig
from pawl.infra.terraform_cli.command import Terraform

pytestmark = pytest.mark.anyio
Start = Callable[[Path, float], Awaitable[object]]
DEAF = "sh -c 'trap \"\" INT TERM; echo $$ >child; exec sleep 600' &"


def terraform(binary: Path, grace: float) -> Awaitable[object]:
    config = TerraformConfig(directory=str(binary.parent), command=(str(binary),))
    return Terraform(config, binary.parent / "kept", {"PATH": os.defpath}, grace).prepare()


def go(binary: Path, grace: float) -> Awaitable[object]:
    return Go(str(binary), binary.parent, {"PATH": os.defpath}, grace).run("build")


def is_alive(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] not in "ZX"
    except OSError:
        return False


async def interrupt(start: Start, directory: Path, script: str, grace: float) -> int:
    """Interrupt a script after it writes the file `child`, and return the PID in that file."""
    binary, child = directory / "program", directory / "child"
    binary.write_text(f"#!/bin/sh\ncd {directory}\n{script}\n")
    binary.chmod(0o755)
    async with anyio.create_task_group() as group:
        group.start_soon(start, binary, grace)
        while not (child.exists() and child.read_text()):
            await anyio.sleep(0.05)
        await anyio.sleep(0.1)
        group.cancel_scope.cancel()
    return int(child.read_text())


@pytest.mark.parametrize("start", [terraform, go])
@pytest.mark.parametrize("then", ["wait", "exit"])
async def test_child_that_ignores_the_signal_is_killed(
    tmp_path: Path, start: Start, then: str
) -> None:
    child = await interrupt(start, tmp_path, f"{DEAF}\n{then}", grace=0.2)
    for _ in range(100):
        if not is_alive(child):
            return
        await anyio.sleep(0.05)
    os.kill(child, signal.SIGKILL)
    raise AssertionError("its child lives on")


@pytest.mark.parametrize(("start", "name"), [(terraform, "INT"), (go, "TERM")])
async def test_command_gets_its_expected_signal_and_a_grace_period(
    tmp_path: Path, start: Start, name: str
) -> None:
    script = f"trap 'sleep 0.3; touch saved; exit' {name}; echo $$ >child; sleep 600"
    # A job in the background ignores SIGINT, and a shell that inherits this cannot trap it.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        await interrupt(start, tmp_path, script, grace=30.0)
    finally:
        signal.signal(signal.SIGINT, before)
    assert (tmp_path / "saved").exists()
