"""Running a command in the user's terminal, with real processes and a real pseudo-terminal."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
import sys
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.foreground import Foreground
from pawl.core.model.errors import ConfigError

PARENT = """
import signal, sys, anyio
from pawl.core.adapters.foreground import Foreground
signal.signal(signal.SIGINT, signal.default_int_handler)  # a job in the background ignores it
async def main():
    command = Foreground(sys.argv[1:])
    with command:
        code = await command.run()
        await command.wait_for_interrupt()
        print("parent continues", code, flush=True)
anyio.run(main)
"""
CHILD = """
import signal, time
heard = []
signal.signal(signal.SIGINT, lambda *_: heard.append(1))
print("child runs", flush=True)
while not heard:
    time.sleep(0.01)
time.sleep(0.5)  # a second signal would come now
print("child heard", len(heard), flush=True)
raise SystemExit(7)
"""


async def _run(*words: str) -> int:
    with Foreground(words) as command:
        return await command.run()


def test_arguments_and_exit_code_pass_through_unchanged(tmp_path: Path) -> None:
    output = "import sys; open(sys.argv[1], 'w').write(sys.argv[2]); sys.exit(5)"
    words = (sys.executable, "-c", output, str(tmp_path / "out"), "$HOME; a  b")
    assert anyio.run(_run, *words) == 5
    assert (tmp_path / "out").read_text() == "$HOME; a  b"


def test_death_by_signal_uses_the_shell_exit_code_convention() -> None:
    code = anyio.run(_run, sys.executable, "-c", "import os; os.kill(os.getpid(), 9)")
    assert code == 137


def test_missing_executable_is_reported_before_starting() -> None:
    with pytest.raises(ConfigError, match="'kubeadmm' was not found"):
        Foreground(["kubeadmm", "upgrade"])


def _until(expected: str, terminal: int, output: str = "") -> str:
    while expected not in output:
        output += os.read(terminal, 1000).decode()
    return output


def test_ctrl_c_in_a_terminal_reaches_the_command_once_and_not_pawl() -> None:
    pid, terminal = pty.fork()
    if not pid:
        os.execv(sys.executable, [sys.executable, "-c", PARENT, sys.executable, "-c", CHILD])
    try:
        _until("child runs", terminal)
        os.write(terminal, b"\x03")
        output = _until("parent continues", terminal)
        assert "child heard 1" in output
        assert "continues 7" in _until("\n", terminal, output.partition("parent ")[2])
    finally:
        os.close(terminal)
        os.waitpid(pid, 0)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_signal_sent_only_to_pawl_is_forwarded(number: signal.Signals) -> None:
    child = CHILD.replace("signal.SIGINT", f"signal.{number.name}")
    process = subprocess.Popen(
        [sys.executable, "-c", PARENT, sys.executable, "-c", child],
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert process.stdout is not None
    assert process.stdout.readline() == "child runs\n"
    process.send_signal(number)
    assert process.stdout.read() == "child heard 1\nparent continues 7\n"
    assert process.wait() == 0


def test_signal_during_startup_is_forwarded() -> None:
    async def scenario() -> int:
        with Foreground([sys.executable, "-c", "import time; time.sleep(3600)"]) as command:
            os.kill(os.getpid(), signal.SIGTERM)
            return await command.run()

    assert anyio.run(scenario) == 128 + signal.SIGTERM
