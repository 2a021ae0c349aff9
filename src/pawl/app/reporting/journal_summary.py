"""An incremental summary of one cluster's journal, for the web UI and notifications.

An overview shows one status line per cluster, so the summary reads as little as possible: only the
first and last events of a finished run, and a plan only when it is needed.
"""

from __future__ import annotations

from collections import defaultdict

from pawl.core.decision import approvals
from pawl.core.engine.run_journal import APPROVALS, read_run_outline
from pawl.core.model import replay
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.events import Notified, PlanAuthor
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.ports.journal import Journal

TAIL_EVENTS = 20
"""Number of journal events to read from the end of a run to find its outcome. The outcome is not
always the last event, because post-upgrade checks write further events."""


class JournalSummary:
    """The latest run, the plans and the approvals in a cluster's journal.

    Attributes:
        view: The state of the latest run. The state of a finished run does not include its steps.
        plan_approvals: The approvals that refer to a plan rather than to a run.
        authors: The authors of each plan, by plan digest.
    """

    def __init__(self, journal: Journal, plan: str = "") -> None:
        """Create an empty summary of the journal. Call `read` to load it.

        `plan` is the digest of the plan to run next. It defaults to the newest approved plan, or to
        the newest plan if none is approved.
        """
        self._journal, self._requested_plan = journal, plan
        self.view = RunState()
        self.plan_approvals = RunState()
        self.authors: defaultdict[str, set[str]] = defaultdict(set)
        self.notifications: set[str] = set()
        """IDs of the run notifications that have been delivered."""
        self._plan_digests: tuple[str, ...] = ()
        self._cursors = [0, 0]
        self._plans: dict[str, Plan] = {}

    def read(self) -> None:
        """Update the summary with new approvals, new plans and new events of the latest run."""
        journal = self._journal
        approval_events, self._cursors[0] = journal.since(self._cursors[0], APPROVALS)
        for event in approval_events:
            self.plan_approvals = replay.apply(self.plan_approvals, event)
            if isinstance(event, PlanAuthor):
                self.authors[event.digest].add(event.by)
            if isinstance(event, Notified):
                self.notifications.add(event.id)
        run = next(iter(journal.runs()), "")
        self._plan_digests = (self._requested_plan,) if self._requested_plan else journal.plans()
        if run != self.view.run:
            self.view, self._cursors[1] = RunState(), 0
        if run and not self._cursors[1]:
            self.view = read_run_outline(journal, run, TAIL_EVENTS)
            if self.view.outcome in ENDED:
                return
            self.view = RunState()
        events, self._cursors[1] = journal.since(self._cursors[1], run) if run else ((), 0)
        for event in events:
            self.view = replay.apply(self.view, event)

    def pending_plan(self, since: float = 0.0) -> tuple[Plan, RunState] | None:
        """Return the plan that is running or will run next, with its run state, or None.

        This is the plan of the latest run if that run is unfinished, and otherwise a plan that was
        created later. An unapproved plan is ignored unless it makes changes and was created after
        `since` (Unix time).
        """
        view = self.view
        if view.run and view.outcome not in ENDED:
            return self.plan(view.plan), replay.with_approvals(view, self.plan_approvals)
        newer = approvals.plans_since_last_run(self._plan_digests, {view.plan})
        approved = approvals.newest_approved(newer, self.plan_approvals)
        for digest in dict.fromkeys(filter(None, (approved, *newer[:1]))):
            try:
                plan = self.plan(digest)
            except JournalLost:
                raise
            except PawlError:  # A damaged plan cannot run; try a newer one.
                if digest == newer[0]:
                    raise
                continue
            if isinstance(plan, ForeignPlan):
                if digest == approved == newer[0]:  # The operator expects this plan to run.
                    raise PawlError(plan.refusal())
                continue
            created_at = plan.source.taken_at
            is_eligible = digest == approved or (created_at > since and len(plan.steps) > 1)
            if self._requested_plan or (is_eligible and created_at > (view.started_at or 0.0)):
                return plan, self.plan_approvals
        return None

    @property
    def newer_plan(self) -> str:
        """Return the digest of a newer plan that will replace the approved plan once it is approved
        too, or "" if there is none."""
        pending = self.pending_plan()
        has_newer = pending and not pending[1].run and pending[0].digest != self._plan_digests[0]
        return self._plan_digests[0] if has_newer else ""

    def plan(self, digest: str) -> Plan:
        """Return a plan from the journal, caching the last two (the newest plan and the running
        plan).

        Raises:
            PawlError: The plan does not exist or cannot be used.
        """
        if digest not in self._plans:
            try:
                loaded = self._journal.plan(digest, past=True)
            except KeyError:
                raise PawlError(f"plan {digest[:12]} is not in the cluster's journal.") from None
            self._plans = {digest: loaded, **dict(list(self._plans.items())[:1])}
        return self._plans[digest]
