"""Start each run as a separate process, so that a crash affects neither the web UI nor other
runs."""

import subprocess
import sys
from pathlib import Path

from pawl.core.engine.identity import holder_identity, is_alive_locally
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError
from pawl.core.model.text import single_line
from pawl.core.ports.lock import LocalLock
from pawl.core.verify.prober.process import start_detached
lazy from pawl.app.cluster import Cluster

LOG_FILE = "launched.log"
"""The file in the state directory that contains the output of the last launched process."""
LOG_EXCERPT_CHARS = 500
"""Number of characters from the end of the launch log that are shown in a status message."""


class Launcher:
    """Starts `pawl run` in the background. That process waits for maintenance windows and approvals
    itself."""

    def __init__(self) -> None:
        self._children: list[subprocess.Popen[bytes]] = []

    def run(self, config: Path, state_dir: Path, plan_or_run: str) -> str:
        """Start a detached `pawl run` for a plan digest or run ID, and return its identity.

        Raises:
            PawlError: The process could not be started.
        """
        # An operator can pause the run while the process starts.
        arguments = ["run", plan_or_run, "--config", str(config), "--no-resume"]
        try:
            state_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
            return holder_identity(self.spawn(arguments, state_dir / LOG_FILE))
        except OSError as error:
            raise PawlError(f"`pawl run` could not be started: {error.strerror}") from error

    def spawn(self, arguments: list[str], log: Path) -> int:
        """Start pawl with these arguments, and return its process ID."""
        self._children.append(start_detached([sys.executable, "-m", "pawl", *arguments], log))
        return self._children[-1].pid

    def reap(self) -> None:
        """Remove the zombies of the processes that have exited."""
        self._children = [child for child in self._children if child.poll() is None]


def launch_output(state_dir: Path) -> str:
    """Return the end of the output of the last launched process. If it was killed or could not open
    the journal, this is the only record of the cause."""
    try:
        output = single_line((state_dir / LOG_FILE).read_text("utf-8", "replace"))
    except OSError:
        output = ""
    return output[-LOG_EXCERPT_CHARS:] or "no output"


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
