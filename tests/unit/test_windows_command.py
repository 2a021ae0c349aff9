"""`pawl run` outside of its windows, and runs that are started as processes of their own."""

from __future__ import annotations

import shlex
import signal
import subprocess
import sys
import time
from pathlib import Path

import anyio
import pytest

from pawl.app.fleet.launch import LOG_FILE, Launcher
from pawl.cli.commands.run import run_in_windows
from pawl.cli.main import main
from pawl.cli.screen import RunScreen
from pawl.core.adapters.store import FileLock
from pawl.core.model.events import StepFailed
from pawl.output.suggested import with_user_options
from support.fleet import Site, fleet_yaml
from support.pki import credentials

NEVER = {"window": [{"rule": "FREQ=YEARLY;BYMONTH=1;BYMONTHDAY=1", "duration": 60}]}
"""A minute a year, in which no upgrade fits."""


def test_it_says_why_nothing_begins_and_touches_no_cluster(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path, "shop", NEVER).planned().approved()
    credentials(site.at)
    with pytest.raises(SystemExit) as ended:
        main(["run", "--no-wait", "--config", str(site.file)])
    assert ended.value.code == 1
    said = capsys.readouterr().err
    assert "waiting: " in said
    assert "No window within a year is open for 38 min" in said
    assert site.journal.runs() == ()


@pytest.mark.parametrize("lost", ["pawl.yaml", "pawl.yaml, while it ran", "journal"])
def test_what_cannot_be_read_for_a_while_ends_no_run_that_waits_for_its_window(
    tmp_path: Path, lost: str
) -> None:
    """Somebody saved pawl.yaml half written on Thursday, or the fleet's database was started anew,
    and on Saturday nothing began."""
    day = (time.gmtime().tm_mday + 13) % 28 + 1  # two weeks from now
    later = {"window": [{"rule": f"FREQ=MONTHLY;BYMONTHDAY={day}", "duration": 86400}]}
    site = Site(tmp_path, "shop", later).planned().approved()
    credentials(site.at)
    whole, said = site.file.read_text(), list[str]()
    site.journal.close()
    journal, aside = site.state / "journal.db", site.state / "aside"

    class Screen(RunScreen):
        def on_message(self, line: str) -> None:
            said.append(line)
            broken = len(said) == (0 if lost.endswith("ran") else 1)
            if lost == "journal" and broken:
                journal.rename(aside)
                journal.write_bytes(b"no database" * 100)
            elif aside.exists():
                aside.replace(journal)
            else:
                site.file.write_text(whole + ("hosst: []" if broken else ""))
            if len(said) == 3:
                raise KeyboardInterrupt

    async def go() -> None:
        screen = Screen("table")
        if lost.endswith("ran"):  # `pawl resume` has worked until the window closed
            site.file.write_text(f"{whole}hosst: []")
            said.append("waiting: No maintenance window is open.")
        await run_in_windows("", site.file, screen, wait=True, probe=False, poll_seconds=0.0)

    with pytest.raises(KeyboardInterrupt):
        anyio.run(go)
    why = f"the journal {journal} cannot be" if lost == "journal" else "did you mean `hosts`?"
    assert said[1].startswith("waiting until this is fixed: ")
    assert why in said[1]
    assert all(said[n].startswith("waiting: No maintenance window is open.") for n in (0, 2))


COMMAND = """
import signal, sys
from pawl.cli.main import main
signal.signal(signal.SIGINT, getattr(signal, sys.argv.pop(1)))
main()
"""


@pytest.mark.parametrize("sigint", ["default_int_handler", "SIG_IGN"])
@pytest.mark.parametrize("waits_for", ["approval", "window"])
def test_whoever_ends_a_wait_hears_how_to_go_on(
    tmp_path: Path, waits_for: str, sigint: str
) -> None:
    """SIGTERM ends a command as Ctrl-C does, also in a background job, which ignores SIGINT."""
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


def test_who_resumes_a_run_of_a_fleet_keeps_to_its_freezes(tmp_path: Path) -> None:
    """The command that the fleet told named no fleet.yaml, and the run went on in the freeze."""
    site = Site(tmp_path, "shop").planned().approved().with_started_run(3, alive=False)
    why, step = "The disk is full.", site.plan.steps[3].id
    site.journal.append(StepFailed(at=time.time(), run=site.run, step=step, why=why))
    site.ended("failed", why)
    credentials(site.at)
    fleet = fleet_yaml(tmp_path, ["shop"])
    frozen = "freeze: [{from: 2020-01-01, until: 9999-12-31, reason: Christmas trade}]"
    fleet.write_text(f"{fleet.read_text()}{frozen}\n")
    told = with_user_options(
        f"pawl resume {site.run}", {"--config": str(site.file), "--fleet": str(fleet)}
    )
    process = subprocess.run(
        [sys.executable, "-m", *shlex.split(told)], capture_output=True, text=True, check=False
    )
    assert "waiting: Frozen until Fri 9999-12-31" in process.stderr
    assert "earlier-boot" not in FileLock(site.state / "lock").read().holder, "who waits is known"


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
main.AGAIN = 0.2
main.main([], wait)
"""


def test_a_signal_in_a_callback_of_python_is_not_lost() -> None:
    """Python drops what is raised there. Each import ends with such a callback."""
    ended = subprocess.run(
        [sys.executable, "-c", LOST], capture_output=True, text=True, timeout=30, check=False
    )
    assert ended.returncode == 130
    assert "Exception ignored" in ended.stderr
    assert ended.stderr.endswith("pawl: stopped; to continue, run the same command again\n")


def test_an_order_to_run_now_needs_a_reason(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path, "shop", NEVER).planned().approved()
    credentials(site.at)
    with pytest.raises(SystemExit) as ended:
        main(["run", "--now", " ", "--config", str(site.file)])
    assert ended.value.code == 4
    assert "requires a reason" in capsys.readouterr().err


def test_a_run_of_its_own_is_known_while_it_lives(tmp_path: Path) -> None:
    """Without credentials it ends at once, and leaves word of why."""
    site, launcher = Site(tmp_path, "shop").planned().approved(), Launcher()
    assert not launcher.is_alive(site.state)
    launcher.run(site.file, site.state, site.plan.digest)
    assert launcher.is_alive(site.state)
    while launcher.is_alive(site.state):
        time.sleep(0.1)
    assert "ssh.key" in (site.state / LOG_FILE).read_text()
