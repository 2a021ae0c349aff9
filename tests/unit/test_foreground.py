"""A command in the person's terminal, with real processes and a real terminal."""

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
        print("parent goes on", code, flush=True)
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


def test_arguments_reach_it_as_they_are_and_its_exit_code_comes_back(tmp_path: Path) -> None:
    said = "import sys; open(sys.argv[1], 'w').write(sys.argv[2]); sys.exit(5)"
    words = (sys.executable, "-c", said, str(tmp_path / "out"), "$HOME; a  b")
    assert anyio.run(_run, *words) == 5
    assert (tmp_path / "out").read_text() == "$HOME; a  b"


def test_a_signal_that_ended_it_is_told_as_a_shell_does() -> None:
    code = anyio.run(_run, sys.executable, "-c", "import os; os.kill(os.getpid(), 9)")
    assert code == 137


def test_a_program_that_is_not_there_is_told_before_anything_begins() -> None:
    with pytest.raises(ConfigError, match="'kubeadmm' was not found"):
        Foreground(["kubeadmm", "upgrade"])


def _until(wanted: str, terminal: int, said: str = "") -> str:
    while wanted not in said:
        said += os.read(terminal, 1000).decode()
    return said


def test_ctrl_c_in_a_terminal_reaches_the_command_once_and_not_pawl() -> None:
    pid, terminal = pty.fork()
    if not pid:
        os.execv(sys.executable, [sys.executable, "-c", PARENT, sys.executable, "-c", CHILD])
    try:
        _until("child runs", terminal)
        os.write(terminal, b"\x03")
        said = _until("parent goes on", terminal)
        assert "child heard 1" in said
        assert "goes on 7" in _until("\n", terminal, said.partition("parent ")[2])
    finally:
        os.close(terminal)
        os.waitpid(pid, 0)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_to_pawl_alone_is_passed_on(number: signal.Signals) -> None:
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
    assert process.stdout.read() == "child heard 1\nparent goes on 7\n"
    assert process.wait() == 0


def test_a_signal_that_comes_while_it_starts_is_passed_on() -> None:
    async def go() -> int:
        with Foreground([sys.executable, "-c", "import time; time.sleep(3600)"]) as command:
            os.kill(os.getpid(), signal.SIGTERM)
            return await command.run()

    assert anyio.run(go) == 128 + signal.SIGTERM
