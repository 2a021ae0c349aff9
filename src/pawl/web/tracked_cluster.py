"""Track the state of one cluster from its journal, without contacting the cluster."""

import os
import sys
from contextlib import AsyncExitStack
from pathlib import Path

from pawl.app.reporting.cluster_facts import cluster_facts
from pawl.app.reporting.journal_summary import JournalSummary
from pawl.app.session import complete
from pawl.core.adapters.config.lenient import load_config_leniently
from pawl.core.decision.cluster_status import (
    ACTIVE,
    ClusterFacts,
    ClusterStatus,
    cluster_status,
    unreadable,
)
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.output.suggested import with_user_options

IDLE_EVALUATION_INTERVAL = 60.0
"""Seconds between status evaluations of a cluster whose journal has not changed. The status can
still change, for example when a maintenance window opens."""
WAITING_EVALUATION_INTERVAL = 15.0
ACTIVE_EVALUATION_INTERVAL = 2.0
"""Seconds between status evaluations while a process waits or works, to detect its exit."""
CONFIG_CHECK_INTERVAL = 5.0
"""Seconds between checks for changes to pawl.yaml."""
LOADING = ClusterStatus(kind="idle", why="Loading the journal.")


class TrackedCluster:
    """A cluster whose status is derived from its journal.

    Attributes:
        status: The latest status. If the journal is unreadable, the status is "stopped".
        facts: The facts from which that status was derived.
        config_error: The error in the cluster's pawl.yaml, or "". With such an error, only the
            journal is available.
    """

    def __init__(self, path: Path, name: str) -> None:
        self.path, self.name = path, name
        self.config_error = ""
        self.status, self.facts = LOADING, ClusterFacts()
        self.since = 0.0
        """Unix time when the cluster entered its current status or was first polled."""
        self._stack = AsyncExitStack()
        self._session: complete.Session | None = None
        self._summary: JournalSummary | None = None
        self._config_fingerprint: tuple[int, ...] = ()
        self._journal_revision = -1
        self._next_evaluation = self._last_config_check = 0.0

    @property
    def session(self) -> complete.Session:
        """The session that provides access to the cluster's journal. Raises PawlError if the
        cluster could not be loaded."""
        if self._session is None:
            raise PawlError(self.status.why)
        return self._session

    @property
    def policy(self) -> PolicyConfig:
        """Return the cluster's policy.

        Raises:
            PawlError: The cluster could not be loaded.
        """
        return self.session.config.policy

    @property
    def zone(self) -> str:
        """Return the time zone in which times are displayed for this cluster."""
        return self.policy.schedule.zone if self._session else "UTC"

    @property
    def summary(self) -> JournalSummary:
        """The summary of the cluster's journal. Raises PawlError if the journal could not be
        opened."""
        if self._summary is None:
            raise PawlError(self.status.why)
        return self._summary

    @property
    def alive(self) -> bool:
        """Whether a process is executing the cluster's run."""
        return self.facts.runner.presence == "executing"

    @property
    def view(self) -> RunState:
        """Return the state of the latest run. The state of a finished run does not include its
        steps."""
        return self._summary.view if self._summary else RunState()

    @property
    def quoted(self) -> set[str]:
        """The reasons that operators have typed (`typed_text.quotations`)."""
        return self._summary.quoted if self._summary else set()

    async def open(self) -> None:
        """Load or reload the cluster's pawl.yaml and open its journal. Call `aclose` to close the
        journal."""
        await self._stack.aclose()
        self._session = self._summary = None
        config, self.config_error = load_config_leniently(self.path)
        if config.cluster != self.name:
            raise PawlError(f"{self.path} now describes a different cluster, {config.cluster}.")
        new_session = complete.Session(config, self.path, self._stack)
        self._session, self._summary, self._journal_revision = (
            new_session,
            JournalSummary(new_session.journal),
            -1,
        )

    def with_config_option(self, text: str) -> str:
        """Add this cluster's `--config` option to each pawl command in the text, so that the
        commands can be copied."""
        return with_user_options(text, {"--config": str(self.path)})

    def invalidate_status(self) -> None:
        """Make the next poll read the journal and evaluate the cluster's status."""
        self._journal_revision, self._next_evaluation = -1, 0.0

    async def aclose(self) -> None:
        await self._stack.aclose()

    def is_unchanged(self, now: float) -> bool:
        """Return whether polling this cluster would find no changes.

        This check takes microseconds. Each of up to a thousand clusters is checked twice a second,
        and most of them are unchanged.
        """
        if (
            self._session is None
            or now >= self._next_evaluation
            or not 0 <= now - self._last_config_check < CONFIG_CHECK_INTERVAL
        ):
            return False
        try:
            return self._session.journal.change_token() == self._journal_revision
        except PawlError:
            return False

    async def poll(self, now: float) -> bool:
        """Read new journal entries, and return whether the cluster's status was reevaluated."""
        before, due = self.status, now
        if now < self._last_config_check:  # The system clock was set back.
            self._last_config_check = self._next_evaluation = 0.0
        try:
            revision = await self._read_revision(now)
            if revision != self._journal_revision:
                self.summary.read()
                self._journal_revision, self._next_evaluation = revision, now
            if now < self._next_evaluation:
                return False
            self._set_status(self._evaluate_status(now), now)
            self._next_evaluation = now + self._evaluation_interval()
            return True
        except JournalLost as error:
            reason = str(error)
        except PawlError as error:  # The plan is from another version of pawl, so retry rarely.
            reason, due = str(error), now + IDLE_EVALUATION_INTERVAL
        except Exception as error:  # One broken cluster must not stop the polling of others.
            self._session = None  # An event may have been applied only partially.
            reason = f"The journal cannot be displayed: {error!r}"
            if reason != before.why:
                print(f"pawl: {self.name}: {reason}", file=sys.stderr)
        self._next_evaluation, self.facts = due, ClusterFacts()
        self._set_status(unreadable(reason), now)
        return self.status != before

    def _set_status(self, new_status: ClusterStatus, now: float) -> None:
        """Update the cluster's status, and record the time if its kind has changed."""
        if new_status.kind != self.status.kind:
            self.since = now
        self.status = new_status

    async def _read_revision(self, now: float) -> int:
        """Return the journal's revision number, reopening the cluster if its pawl.yaml has changed
        or its journal file was replaced."""
        if now - self._last_config_check >= CONFIG_CHECK_INTERVAL:
            fingerprint, self._last_config_check = _file_fingerprint(self.path), now
            if (
                fingerprint != self._config_fingerprint or self.config_error
            ):  # The error may be in another file.
                self._config_fingerprint, self._session = fingerprint, None
        if self._session is not None:
            try:
                return self._session.journal.change_token()
            except PawlError:
                pass  # Reopening the journal reports the actual error.
        await self.open()
        return self.session.journal.change_token()

    def _evaluate_status(self, now: float) -> ClusterStatus:
        self.facts = cluster_facts(self.session, self.summary, now)
        if self.config_error:
            return unreadable(self.config_error)
        return cluster_status(self.facts, now, self.policy)

    def _evaluation_interval(self) -> float:
        if self.alive or self.status.kind in ACTIVE:
            return ACTIVE_EVALUATION_INTERVAL
        has_process = self.facts.runner.presence == "waiting"
        return WAITING_EVALUATION_INTERVAL if has_process else IDLE_EVALUATION_INTERVAL


def _file_fingerprint(path: Path) -> tuple[int, ...]:
    """Return a file's modification time, inode and size, or an empty tuple if the file is
    inaccessible."""
    try:
        stat = os.stat(path)
    except OSError:
        return ()
    return stat.st_mtime_ns, stat.st_ino, stat.st_size
