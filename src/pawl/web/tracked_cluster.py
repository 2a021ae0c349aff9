"""Track the status of one cluster from its journal, without contacting the cluster."""

from __future__ import annotations

import os
import sys
from contextlib import AsyncExitStack
from pathlib import Path

from msgspec.structs import replace

from pawl.app.reporting.journal_summary import JournalSummary
from pawl.app.runs.launch import (
    exited_process_output,
    has_launched_process,
    has_live_runner,
)
from pawl.app.session import complete
from pawl.core.adapters.config.lenient import load_config_leniently
from pawl.core.decision.cluster_status import (
    NO_PLAN,
    ClusterStatus,
    status_after_run,
    status_of_plan,
)
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import WAITING, RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.scheduling import scheduling
from pawl.core.scheduling.windows import format_time_short
from pawl.output.suggested import with_user_options

IDLE_EVALUATION_INTERVAL = 60.0
"""Seconds between status evaluations of a cluster whose journal has not changed. The status can
still change, for example when a maintenance window opens."""
ACTIVE_EVALUATION_INTERVAL = 15.0
"""Seconds between status evaluations while a process is upgrading the cluster, to detect a
crash."""
START_TIMEOUT = 600.0
"""Seconds after which a run that is ready but has not been resumed is reported as stopped. This
allows for a cron job that calls `pawl run --no-wait` every few minutes."""
CONFIG_CHECK_INTERVAL = 5.0
"""Seconds between checks for changes to pawl.yaml."""
UNAPPROVED_PLAN_MAX_AGE = 14 * 86_400.0
"""Age in seconds after which an unapproved plan is no longer shown."""
LOADING = ClusterStatus(kind="idle", why="Loading the journal.")


class TrackedCluster:
    """A cluster whose status is derived from its journal.

    Attributes:
        status: The latest status. If the journal is unreadable, the status is "stopped".
        alive: Whether a process is executing the cluster's run.
        config_error: The error in the cluster's pawl.yaml, or "". With such an error, only the
            journal is available.
    """

    def __init__(self, path: Path, name: str) -> None:
        self.path, self.name = path, name
        self.config_error = ""
        self.status = LOADING
        self.alive = False
        self.since = 0.0
        """Unix time when the cluster entered its current status or was first polled."""
        self._stack = AsyncExitStack()
        self._session: complete.Session | None = None
        self._summary: JournalSummary | None = None
        self._config_fingerprint: tuple[int, ...] = ()
        self._journal_revision = -1
        self._next_evaluation = self._last_config_check = 0.0
        self._idle_since = float("inf")
        """Unix time since which the run has been ready without any process executing it."""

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
    def newer_plan(self) -> str:
        """Return the digest of a newer plan that will replace the current plan once approved, or
        "".

        Raises:
            PawlError: The journal could not be opened.
        """
        return self.summary.newer_plan if self.status.plan else ""

    @property
    def view(self) -> RunState:
        """Return the state of the latest run. The state of a finished run does not include its
        steps."""
        return self._summary.view if self._summary else RunState()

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
        commands can be copied from the overview."""
        return with_user_options(text, {"--config": str(self.path)})

    def invalidate_status(self) -> None:
        """Force the cluster's status to be reevaluated at the next poll."""
        self._next_evaluation = 0.0

    def resumes_automatically(self, view: RunState) -> bool:
        """Return whether a run that is waiting for its next maintenance window will resume without
        an operator.

        The run can be resumed by its own waiting process, by a cron job that calls `pawl run
        --no-wait`, or by a job on another runner that shares the database.
        """
        state = self.session.state_dir
        return view.outcome == WAITING and (
            not view.waits
            or bool(self.session.config.store)
            or has_live_runner(self.session.lock, view.run)
            or has_launched_process(state)
        )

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
            has_process = self.alive or has_launched_process(self.session.state_dir)
            interval = ACTIVE_EVALUATION_INTERVAL if has_process else IDLE_EVALUATION_INTERVAL
            self._next_evaluation = now + interval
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
        self._next_evaluation = due
        self._set_status(ClusterStatus(kind="stopped", why=reason), now)
        return self.status != before

    def _set_status(self, new_status: ClusterStatus, now: float) -> None:
        """Update the cluster's status, and record the time if its kind has changed."""
        if new_status.kind != self.status.kind:
            self.since = now
        self.status = replace(new_status, why=self.with_config_option(new_status.why))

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

    def pending_plan(self, now: float) -> tuple[Plan, RunState] | None:
        """Return the plan that is running or will run next, with its run state, or None."""
        return self.summary.pending_plan(since=now - UNAPPROVED_PLAN_MAX_AGE)

    def _evaluate_status(self, now: float) -> ClusterStatus:
        session, pending = self.session, self.pending_plan(now)
        view = pending[1] if pending else RunState()
        self.alive = not view.outcome and has_live_runner(session.lock, view.run)
        if self.config_error:
            return ClusterStatus(kind="stopped", why=self.config_error)
        if pending is not None:
            alive = self.alive or self.resumes_automatically(view)
            current = status_of_plan(*pending, now, self.policy, alive=alive)
            last_output = (
                ""
                if view.run
                else exited_process_output(session.state_dir, pending[0].source.taken_at)
            )
            if current.kind == "waiting" and last_output:
                why = f"The pawl process exited before the run started: {last_output}"
                return replace(current, kind="stopped", why=why)
            return self._stopped_if_stalled(current, *pending, now)
        return status_after_run(self.view) if self.view.run else NO_PLAN

    def _stopped_if_stalled(
        self, current: ClusterStatus, plan: Plan, view: RunState, now: float
    ) -> ClusterStatus:
        """Return the given status, or "stopped" if the run has been ready for too long without any
        process executing it."""
        session, policy = self.session, self.policy
        idle = (
            current.kind == "waiting"
            and view.run
            and scheduling.run_delay(plan, view, now, policy.schedule) is None
            and not (
                has_live_runner(session.lock, view.run) or has_launched_process(session.state_dir)
            )
        )
        self._idle_since = min(self._idle_since, now) if idle else float("inf")
        if now - self._idle_since < START_TIMEOUT:
            return current
        since = format_time_short(self._idle_since, now, self.zone)
        why = f"The run has been ready to resume since {since}, but no process has picked it up"
        return replace(current, kind="stopped", why=f"{why}: pawl run {view.run}")


def _file_fingerprint(path: Path) -> tuple[int, ...]:
    """Return a file's modification time, inode and size, or an empty tuple if the file is
    inaccessible."""
    try:
        stat = os.stat(path)
    except OSError:
        return ()
    return stat.st_mtime_ns, stat.st_ino, stat.st_size
