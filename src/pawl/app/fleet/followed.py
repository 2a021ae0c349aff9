"""Track the status of one cluster in a fleet from its journal, without contacting the cluster."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from contextlib import AsyncExitStack
from pathlib import Path

from msgspec.structs import replace

from pawl.adapters.config.known import load_known
from pawl.app import wiring
from pawl.app.fleet.launch import driven, fallen, launched, started
from pawl.app.fleet.told import Told
from pawl.app.output.suggested import completed
from pawl.app.report import Doubt
from pawl.model.errors import JournalLost, PawlError
from pawl.model.plan import Plan
from pawl.model.settings.fleet import Fleet
from pawl.model.settings.policy import PolicyConfig
from pawl.rules import hours
from pawl.rules.run_view import WAITING, RunView
from pawl.rules.standing import NOTHING, Standing, asks_to_accept, over, standing
from pawl.rules.windows import near

JUDGE_EVERY = 60.0
"""Seconds between status evaluations of a cluster whose journal has not changed. The status can
still change, for example when a maintenance window opens."""
JUDGE_ALIVE = 15.0
"""Seconds between status evaluations while a process is upgrading the cluster, to detect a
crash."""
TAKEN_OVER = 60.0
"""Seconds after which a run that no fleet worker has taken over is reported as stopped."""
TAKES_UP = 600.0
"""Seconds after which a run that is ready but has not been started is reported as stopped. This
allows for a cron job that calls `pawl fleet run` every few minutes."""
CHECK_EVERY = 5.0
"""Seconds between checks for changes to pawl.yaml."""
PLANS = 14 * 86_400.0
"""Age in seconds after which an unapproved plan is no longer shown."""
UNREAD = Standing(kind="idle", why="Loading the journal.")


class Followed:
    """A cluster in a fleet whose status is derived from its journal.

    Attributes:
        standing: The latest status. If the journal is unreadable, the status is "stopped".
        alive: Whether a process is executing the cluster's run.
        mistake: The error in the cluster's pawl.yaml, or "". With such an error, only the journal
            is available.
    """

    def __init__(self, path: Path, name: str, fleet: Fleet | None = None) -> None:
        self.path, self.name, self.fleet = path, name, fleet
        self.mistake = ""
        self.renamed = False
        """Whether the pawl.yaml file now names a different cluster."""
        self.standing = UNREAD
        self.alive = False
        self.since = 0.0
        """Unix time when the cluster entered its current status or was first polled."""
        self._doubts: tuple[Doubt, ...] = ()
        self._judged = False
        self._stack = AsyncExitStack()
        self._session: wiring.Session | None = None
        self._told: Told | None = None
        self._config: tuple[int, ...] = ()
        self._written = -1
        self._due = self._checked = 0.0
        self._driven = float("-inf")
        self._let = False
        self._free = float("inf")
        """Unix time since which the run has been ready without any process executing it."""

    @property
    def session(self) -> wiring.Session:
        """The session that provides access to the cluster's journal. Raises PawlError if the
        cluster could not be loaded."""
        if self._session is None:
            raise PawlError(self.standing.why)
        return self._session

    @property
    def policy(self) -> PolicyConfig:
        """Return the cluster's policy, combined with the fleet's maintenance windows and freezes.

        Raises:
            PawlError: The cluster could not be loaded.
        """
        cluster_policy = self.session.config.policy
        return self.fleet.over(cluster_policy) if self.fleet else cluster_policy

    @property
    def zone(self) -> str:
        """Return the time zone in which times are displayed for this cluster."""
        return self.policy.schedule.zone if self._session else "UTC"

    @property
    def unread(self) -> bool:
        """Return whether the cluster's pawl.yaml, journal or plan is unusable. The cluster's status
        contains the reason."""
        return not self._judged or bool(self.mistake)

    @property
    def told(self) -> Told:
        """The summary of the cluster's journal. Raises PawlError if the journal could not be
        opened."""
        if self._told is None:
            raise PawlError(self.standing.why)
        return self._told

    @property
    def newer(self) -> str:
        """Return the digest of a newer plan that will replace the current plan once approved, or
        "".

        Raises:
            PawlError: The journal could not be opened.
        """
        return self.told.newer if self.standing.plan else ""

    @property
    def view(self) -> RunView:
        """Return the state of the latest run. The state of a finished run does not include its
        steps."""
        return self._told.view if self._told else RunView()

    async def open(self) -> None:
        """Load or reload the cluster's pawl.yaml and open its journal. Call `aclose` to close the
        journal."""
        await self._stack.aclose()
        self._session = self._told = None
        config, self.mistake = load_known(self.path)
        self.renamed = config.cluster != self.name
        if self.renamed:
            raise PawlError(f"{self.path} now describes a different cluster, {config.cluster}.")
        new_session = wiring.Session(config, self.path, self._stack)
        self._session, self._told, self._written = new_session, Told(new_session.journal), -1

    def completed(self, text: str) -> str:
        """Add this cluster's `--config` option to each pawl command in the text, so that the
        commands can be copied from fleet-wide output."""
        return completed(text, {"--config": str(self.path)})

    def obey(self, fleet: Fleet) -> None:
        """Apply a changed fleet.yaml and reevaluate the cluster's status at the next poll."""
        self.fleet = fleet
        self.judge()

    def judge(self) -> None:
        """Force the cluster's status to be reevaluated at the next poll."""
        self._due = 0.0

    def doubt(self, found: Iterable[Doubt]) -> None:
        """Record the problems in the cluster's last run that block later waves until an operator
        accepts them."""
        if self._doubts != (updated := tuple(found)):
            self._doubts = updated
            self.judge()

    def doubted(self) -> Doubt | None:
        """Return the first promotion blocker that an operator can still accept, or None. Data loss
        cannot be accepted."""
        return next((d for d in self._doubts if not (d.lost or self.accepted(d))), None)

    def accepted(self, doubt: Doubt) -> bool:
        """Return whether an operator has accepted this promotion blocker."""
        return self.told.given.approved(doubt.plan, doubt.run)

    def let(self, *, begin: bool) -> None:
        """Record whether the fleet scheduler allows this cluster's upgrade to start."""
        self._let = begin

    def continues(self, view: RunView) -> bool:
        """Return whether a run that is waiting for its next maintenance window will resume without
        an operator.

        The run can be resumed by its own waiting process, by a cron job that calls `pawl run
        --no-wait`, by a fleet worker, or by the `pawl fleet run` that started it.
        """
        state = self.session.state_dir
        return view.outcome == WAITING and (
            not view.waits
            or bool(self.session.config.store)
            or driven(self.session.lock, view.run)
            or launched(state)
            or started(state, view.run, view.operator)
        )

    async def aclose(self) -> None:
        await self._stack.aclose()

    def quiet(self, now: float) -> bool:
        """Return whether polling this cluster would find no changes.

        This check takes microseconds. Each of up to a thousand clusters is checked twice a second,
        and most of them are unchanged.
        """
        if self._session is None or now >= self._due or not 0 <= now - self._checked < CHECK_EVERY:
            return False
        try:
            return self._session.journal.written() == self._written
        except PawlError:
            return False

    async def look(self, now: float) -> bool:
        """Read new journal entries, and return whether the cluster's status was reevaluated."""
        before, due = self.standing, now
        if now < self._checked:  # The system clock was set back.
            self._checked = self._due = 0.0
        try:
            revision = await self._number(now)
            if revision != self._written:
                self.told.read()
                self._written, self._due = revision, now
            if now < self._due:
                return False
            self._stand(self._stands(now), now)
            has_process = self.alive or launched(self.session.state_dir)
            self._judged, self._due = True, now + (JUDGE_ALIVE if has_process else JUDGE_EVERY)
            return True
        except JournalLost as error:
            reason = str(error)
        except PawlError as error:  # The plan is from another version of pawl, so retry rarely.
            reason, due = str(error), now + JUDGE_EVERY
        except Exception as error:  # One broken cluster must not stop the polling of others.
            self._session = None  # An event may have been applied only partially.
            reason = f"The journal cannot be displayed: {error!r}"
            if reason != before.why:
                print(f"pawl: {self.name}: {reason}", file=sys.stderr)
        self._judged, self._due = False, due
        stopped = Standing(kind="stopped", why=reason)
        self._stand(stopped if self.alive else self._skipped() or stopped, now)
        return self.standing != before

    def _stand(self, found: Standing, now: float) -> None:
        """Update the cluster's status, and record the time if its kind has changed."""
        if found.kind != self.standing.kind:
            self.since = now
        self.standing = replace(found, why=self.completed(found.why))

    async def _number(self, now: float) -> int:
        """Return the journal's revision number, reopening the cluster if its pawl.yaml has changed
        or its journal file was replaced."""
        if now - self._checked >= CHECK_EVERY:
            fingerprint, self._checked = _state_of(self.path), now
            if fingerprint != self._config or self.mistake:  # The error may be in another file.
                self._config, self._session = fingerprint, None
        if self._session is not None:
            try:
                return self._session.journal.written()
            except PawlError:
                pass  # Reopening the journal reports the actual error.
        await self.open()
        return self.session.journal.written()

    def to_do(self, now: float) -> tuple[Plan, RunView] | None:
        """Return the plan that is running or will run next, with its run state, or None."""
        return self.told.to_do(since=now - PLANS)

    def _stands(self, now: float) -> Standing:
        session, pending = self.session, self.to_do(now)
        view = pending[1] if pending else RunView()
        if driven(session.lock, view.run):
            self._driven = now
        # With a shared database, another worker takes over the run.
        grace_period = TAKEN_OVER if session.config.store else 0.0
        self.alive = not view.outcome and 0 <= now - self._driven <= grace_period
        skipped = None if view.run else self._skipped()
        if skipped and (pending or self.mistake or not self.view.run):
            return skipped
        if self.mistake:
            return Standing(kind="stopped", why=self.mistake)
        if pending is not None:
            alive = self.alive or self.continues(view)
            current = standing(*pending, now, self.policy, alive=alive)
            last_output = "" if view.run else fallen(session.state_dir, pending[0].source.taken_at)
            if current.kind == "waiting" and last_output:
                why = f"The pawl process exited before the run started: {last_output}"
                return replace(current, kind="stopped", why=why)
            return self._unless_idle(current, *pending, now)
        if doubt := self.doubted():
            return asks_to_accept(doubt.plan, doubt.run, doubt.why)
        return over(self.view) if self.view.run else NOTHING

    def _skipped(self) -> Standing | None:
        """Return an idle status if fleet.yaml skips this cluster, or None otherwise."""
        why = self.fleet.skips(self.name) if self.fleet else ""
        return replace(NOTHING, why=why) if why else None

    def _unless_idle(self, stands: Standing, plan: Plan, view: RunView, now: float) -> Standing:
        """Return the given status, or "stopped" if the run has been ready for too long without any
        process executing it."""
        session, policy = self.session, self.policy
        idle = (
            stands.kind == "waiting"
            and (hours.goes_on(plan, view, now, policy.schedule) if view.run else self._let)
            and not (driven(session.lock, view.run) or launched(session.state_dir))
        )
        self._free = min(self._free, now) if idle else float("inf")
        if now - self._free < TAKES_UP:
            return stands
        since = near(self._free, now, self.zone)
        action = "resume" if view.run else "start"
        command = "fleet work" if session.config.store else f"run {view.run or plan.digest[:12]}"
        why = f"The run has been ready to {action} since {since}, but no process has picked it up"
        return replace(stands, kind="stopped", why=f"{why}: pawl {command}.")


def _state_of(path: Path) -> tuple[int, ...]:
    """Return a file's modification time, inode and size, or an empty tuple if the file is
    inaccessible."""
    try:
        stat = os.stat(path)
    except OSError:
        return ()
    return stat.st_mtime_ns, stat.st_ino, stat.st_size
