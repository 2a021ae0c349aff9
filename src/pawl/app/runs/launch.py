"""Start each run as a separate process, so that a crash affects neither the web UI nor other
runs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from pawl.core.engine.identity import holder_identity, is_alive_locally
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError
from pawl.core.model.text import single_line
from pawl.core.ports.lock import LocalLock
from pawl.core.verify.prober.process import start_detached

if TYPE_CHECKING:  # Importing this module loads the entire upgrade engine.
    from pawl.app.cluster import Cluster

LOG_FILE = "launched.log"
"""The file in the state directory that contains the output of the last launched process."""
LOG_EXCERPT_CHARS = 500
"""Number of characters from the end of the launch log that are shown in a status message."""
LAUNCH_FILE = "launched"
"""The file in the state directory that identifies the launched process, so that other processes can
check whether it is alive. A run may wait for its maintenance window or measure a baseline before it
writes to the journal."""


class Launcher:
    """Starts `pawl run` in the background. That process waits for maintenance windows and approvals
    itself."""

    def __init__(self) -> None:
        self._children: list[subprocess.Popen[bytes]] = []

    def run(self, config: Path, state_dir: Path, plan_or_run: str) -> None:
        """Start a detached `pawl run` for a plan digest or run ID, unless a previously launched
        process is still alive.

        Raises:
            PawlError: The process could not be started.
        """
        if self.is_alive(state_dir):
            return
        argv = [sys.executable, "-m", "pawl", "run", plan_or_run, "--config", str(config)]
        argv += ["--no-resume"]  # An operator can pause the run while the process starts.
        try:
            state_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
            child = start_detached(argv, state_dir / LOG_FILE)
            self._children.append(child)
            (state_dir / LAUNCH_FILE).write_text(holder_identity(child.pid), encoding="utf-8")
        except OSError as error:
            raise PawlError(f"`pawl run` could not be started: {error.strerror}") from error

    def is_alive(self, state_dir: Path) -> bool:
        """Return whether a launched process is alive, even if it is only waiting for a maintenance
        window."""
        # Reap exited children, because zombie processes would appear to be alive.
        self._children = [c for c in self._children if c.poll() is None]
        return has_launched_process(state_dir)


def exited_process_output(state_dir: Path, since: float) -> str:
    """Return the last output of a process that was launched after `since` (Unix time) and has
    exited, or "" if there is no such process.

    If the process exited before it wrote to the journal, this output is the only record of the
    cause.
    """
    try:
        if has_launched_process(state_dir) or (state_dir / LAUNCH_FILE).stat().st_mtime < since:
            return ""
        return (
            single_line((state_dir / LOG_FILE).read_text("utf-8", "replace"))[-LOG_EXCERPT_CHARS:]
            or "no output"
        )
    except OSError:
        return ""


def has_live_runner(lock: LocalLock, run: str) -> bool:
    """Return whether a live process is executing this run, either locally or on another runner.

    Without a shared database, a process on another host cannot be detected and counts as exited.
    """
    note = lock.read()
    return lock.is_held_in_database() or (note.run == run and is_alive_locally(note.holder))


def active_run_notice(cluster: Cluster) -> str | None:
    """Return a notice if a run is currently changing the cluster, or None otherwise.

    The notice keeps operators from mistaking the components that pawl stopped for an outage.
    """
    if not cluster.config.store and not Path(cluster.config.state).exists():
        return None  # No run exists yet, and a read-only command must not create the journal.
    run = next(iter(cluster.journal.runs()), "")
    if not run or not has_live_runner(cluster.lock, run):
        return None
    view = read_run_state(cluster.journal, run)
    if view.outcome:  # For example, the process is waiting for the next maintenance window.
        return None
    steps = ", ".join(view.running) or "between two steps"
    return (
        f"a run is in progress ({steps}) and may have stopped components; check it with `pawl runs`"
    )


def has_launched_process(state_dir: Path) -> bool:
    """Return whether a process that a local `Launcher` started for this cluster is still alive.

    Processes on other hosts are not detected; the lock and the Lease prevent concurrent runs.
    """
    try:
        return is_alive_locally((state_dir / LAUNCH_FILE).read_text("utf-8"))
    except (OSError, UnicodeDecodeError):
        return False
