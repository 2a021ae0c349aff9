"""`pawl run` outside its maintenance windows, and runs started as separate processes."""

import signal
import subprocess
import sys
import time
from pathlib import Path

import anyio
import pytest

from pawl.app.runs.launch import LOG_FILE, Launcher
from pawl.cli.commands.run import run_in_windows
from pawl.cli.main import main
from pawl.cli.screen import RunScreen
from pawl.core.engine.identity import is_alive_locally
from pawl.core.model.durations import format_duration
from pawl.core.scheduling.predict import wall_seconds
from support.pki import credentials
from support.sites import Site

NEVER = {"window": [{"rule": "FREQ=YEARLY;BYMONTH=1;BYMONTHDAY=1", "duration": 60}]}
"""A window of one minute per year, which is too short for any upgrade."""


def test_run_outside_its_window_explains_why_and_does_not_start(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path, "shop", NEVER).planned().approved()
    credentials(site.at)
    with pytest.raises(SystemExit) as result:
        main(["run", "--no-wait", "--config", str(site.file)])
    assert result.value.code == 1
    output = capsys.readouterr().err
    assert "waiting: " in output
    duration = format_duration(wall_seconds(site.plan.steps))
    assert f"No window within a year is long enough: it is predicted to take {duration}" in output
    assert site.journal.runs() == ()


@pytest.mark.parametrize("lost", ["pawl.yaml", "pawl.yaml, while it ran", "journal"])
def test_waiting_run_survives_a_temporarily_unreadable_config_or_journal(
    tmp_path: Path, lost: str
) -> None:
    """Regression test: a half-saved pawl.yaml or a database restart on Thursday canceled Saturday's
    run."""
    day = (time.gmtime().tm_mday + 13) % 28 + 1  # two weeks from now
    later = {"window": [{"rule": f"FREQ=MONTHLY;BYMONTHDAY={day}", "duration": 86400}]}
    site = Site(tmp_path, "shop", later).planned().approved()
    credentials(site.at)
    original, output = site.file.read_text(), list[str]()
    site.journal.close()
    journal, aside = site.state / "journal.db", site.state / "aside"

    class Screen(RunScreen):
        def on_message(self, line: str) -> None:
            output.append(line)
            broken = len(output) == (0 if lost.endswith("ran") else 1)
            if lost == "journal" and broken:
                journal.rename(aside)
                journal.write_bytes(b"no database" * 100)
            elif aside.exists():
                aside.replace(journal)
            else:
                site.file.write_text(original + ("hosst: []" if broken else ""))
            if len(output) == 3:
                raise KeyboardInterrupt

    async def scenario() -> None:
        screen = Screen("table")
        if lost.endswith("ran"):  # `pawl run` ran until the window closed
            site.file.write_text(f"{original}hosst: []")
            output.append("waiting: No maintenance window is open.")
        await run_in_windows("", site.file, screen, wait=True, probe=False, poll_seconds=0.0)

    with pytest.raises(KeyboardInterrupt):
        anyio.run(scenario)
    why = f"the journal {journal} cannot be" if lost == "journal" else "did you mean `hosts`?"
    assert output[1].startswith("waiting until this is fixed: ")
    assert why in output[1]
    assert all(output[n].startswith("waiting: No maintenance window is open.") for n in (0, 2))


COMMAND = """
import signal, sys
from pawl.cli.main import main
signal.signal(signal.SIGINT, getattr(signal, sys.argv.pop(1)))
main()
"""


@pytest.mark.parametrize("sigint", ["default_int_handler", "SIG_IGN"])
@pytest.mark.parametrize("waits_for", ["approval", "window"])
def test_interrupted_wait_prints_how_to_continue(
    tmp_path: Path, waits_for: str, sigint: str
) -> None:
    """SIGTERM acts like Ctrl-C, even in a background job that ignores SIGINT."""
    day = (time.gmtime().tm_mday + 13) % 28 + 1  # two weeks from now
    later = {"window": [{"rule": f"FREQ=MONTHLY;BYMONTHDAY={day}", "duration": 86400}]}
    site = Site(tmp_path, "shop", later if waits_for == "window" else {}).planned()
    if waits_for == "window":
        site.approved()
    credentials(site.at)
    words = [sys.executable, "-c", COMMAND, sigint, "run", site.plan.digest]
    process = subprocess.Popen(
        [*words, "--config", str(site.file)], stderr=subprocess.PIPE, text=True
    )
    assert process.stderr is not None
    assert process.stderr.readline().startswith("waiting: ")
    process.send_signal(signal.SIGTERM)
    assert "pawl: stopped; to continue, run the same command again\n" in process.stderr.read()
    assert process.wait() == 130


LOST = """
import os, signal, time, weakref
from pawl.cli import main

class Thing: pass

def wait(_):
    thing = Thing()
    ref = weakref.ref(thing, lambda _: os.kill(os.getpid(), signal.SIGTERM))
    del thing
    time.sleep(60)

signal.signal(signal.SIGINT, signal.SIG_IGN)
main.INTERRUPT_RETRY_SECONDS = 0.2
main.main([], wait)
"""


def test_signal_during_a_weakref_callback_is_not_lost() -> None:
    """Python discards exceptions raised in such callbacks, and every import ends with one."""
    result = subprocess.run(
        [sys.executable, "-c", LOST], capture_output=True, text=True, timeout=30, check=False
    )
    assert result.returncode == 130
    assert "Exception ignored" in result.stderr
    assert result.stderr.endswith("pawl: stopped; to continue, run the same command again\n")


def test_run_now_requires_a_reason(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    site = Site(tmp_path, "shop", NEVER).planned().approved()
    credentials(site.at)
    with pytest.raises(SystemExit) as result:
        main(["run", "--now", " ", "--config", str(site.file)])
    assert result.value.code == 4
    assert "requires a reason" in capsys.readouterr().err


def test_launched_run_is_tracked_while_its_process_is_alive(tmp_path: Path) -> None:
    """Without credentials the run exits immediately and logs the reason."""
    site, launcher = Site(tmp_path, "shop").planned().approved(), Launcher()
    holder = launcher.run(site.file, site.state, site.plan.digest)
    assert is_alive_locally(holder)
    while is_alive_locally(holder):
        time.sleep(0.1)
    launcher.reap()
    assert "ssh.key" in (site.state / LOG_FILE).read_text()
