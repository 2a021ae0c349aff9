"""An incremental summary of one cluster's journal, from which the cluster's state is derived.

An overview shows one status line per cluster, so the summary reads as little as possible: only the
first and last events of a finished run, and a plan only when it is needed.
"""

from collections.abc import Iterator, Sequence

from pawl.core.decision import approvals
from pawl.core.engine.run_journal import APPROVALS
from pawl.core.model import replay
from pawl.core.model.errors import JournalLost, PawlError
from pawl.core.model.events import AnyEvent, Approved, Notified, RunStarted, StopObserved
from pawl.core.model.plan import ForeignPlan, Plan
from pawl.core.model.plan_history import PlanHistory
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.model.typed_text import quotations
from pawl.core.ports.journal import Journal

TAIL_EVENTS = 20
"""Number of journal events to read from the end of a run to find its outcome. The outcome is not
always the last event, because post-upgrade checks write further events."""
MAX_CACHED_PLANS = 3
"""The number of plans in memory: that of the latest run, the next one and a newer one."""


class JournalSummary:
    """The latest run, the plans and the approvals in a cluster's journal.

    Attributes:
        view: The state of the latest run. The state of a completed run does not include its steps.
        stop: What pawl observed when that run last stopped, unless it has continued since.
        plan_approvals: The approvals that refer to a plan rather than to a run.
        quoted: The reasons that operators have typed (`typed_text.quotations`).
        notifications: The IDs of the run notifications that have been delivered.
        changed_at: The Unix time of the latest event, other than a notification.
    """

    def __init__(self, journal: Journal) -> None:
        """Create an empty summary of the journal. Call `read` to load it."""
        self._journal = journal
        self.view = RunState()
        self.stop: StopObserved | None = None
        self.plan_approvals = RunState()
        self.history = PlanHistory()
        self.quoted: set[str] = set()
        self.notifications: set[str] = set()
        self.changed_at = 0.0
        self._plan_digests: tuple[str, ...] = ()
        self._run, self._run_cursor, self._approvals_cursor = "", 0, 0
        self._plans: dict[str, Plan] = {}
        self._rollbacks: dict[str, bool] = {}

    def read(self) -> None:
        """Update the summary with new approvals, new plans and new events of the latest run."""
        journal = self._journal
        events, self._approvals_cursor = journal.since(self._approvals_cursor, APPROVALS)
        self.quoted |= quotations(events)
        for event in events:
            self.plan_approvals = replay.apply(self.plan_approvals, event)
            self.history.add(event)
            if isinstance(event, Notified):
                self.notifications.add(event.id)
            else:
                self.changed_at = max(self.changed_at, event.at)
        self._plan_digests = journal.plans()
        run = next(iter(journal.runs()), "")
        if run != self._run:
            self._run, self._run_cursor = run, 0
        if not self._run_cursor:
            self.view, self.stop = RunState(), None
            outline = journal.first_and_last(run, TAIL_EVENTS) if run else ()
            if (view := replay.fold(outline)).plan and view.outcome == "done":
                self._add_run_events([e for e in outline if not isinstance(e, Approved)])
                return
        if run:
            events, self._run_cursor = journal.since(self._run_cursor, run)
            self._add_run_events(events)

    def _add_run_events(self, events: Sequence[AnyEvent]) -> None:
        self.quoted |= quotations(events)
        for event in events:
            self.view = replay.apply(self.view, event)
            self.changed_at = max(self.changed_at, event.at)
            if isinstance(event, RunStarted | StopObserved):
                self.stop = event if isinstance(event, StopObserved) else None
            elif isinstance(event, Approved):  # An accepted regression.
                self.history.add(event)

    @property
    def latest(self) -> RunState:
        """Return the state of the latest run with the approvals, as `read_run_state` does."""
        return replay.with_approvals(self.view, self.plan_approvals)

    @property
    def unstarted(self) -> tuple[str, ...]:
        """Return the digests of the plans that are newer than the latest run's, newest first."""
        return approvals.plans_since_last_run(self._plan_digests, {self.view.plan})

    def run_state_of(self, digest: str) -> RunState:
        """Return the state of a plan's unfinished run, or only the approvals if it has none."""
        is_running = digest == self.view.plan and self.view.outcome not in ENDED
        return self.latest if is_running else self.plan_approvals

    def next_plan(self, since: float = 0.0) -> Plan | None:
        """Return the plan that is running or is the next to run, unless a process starts another.

        An unfinished run gives way only to the approved plan of its rollback. Otherwise, this is
        the newest approved plan, or else the newest plan that makes changes and was created after
        the Unix time `since`. A preview is not a request, and counts only once it is approved.
        """
        view, newer = self.view, self.unstarted
        approved = approvals.newest_approved(newer, self.plan_approvals)
        if view.run and view.outcome not in ENDED:
            if approved and self._is_rollback(approved):
                rollback = self.plan(approved)
                if rollback.source.taken_at > (view.resumed_at or 0.0):
                    return rollback
            return self.plan(view.plan)
        requested = next((digest for digest in newer if not self.is_preview(digest)), "")
        requested = "" if requested in self.history.canceled else requested
        for digest in dict.fromkeys(filter(None, (approved, requested))):
            try:
                plan = self.plan(digest)
            except JournalLost:
                raise
            except PawlError:  # A damaged plan cannot run; try a newer one.
                if digest == requested:
                    raise
                continue
            if isinstance(plan, ForeignPlan):
                if digest == approved == newer[0]:  # The operator expects this plan to run.
                    raise PawlError(plan.refusal())
                continue
            created_at = plan.source.taken_at
            is_eligible = digest == approved or (created_at > since and len(plan.steps) > 1)
            if is_eligible and created_at > (view.started_at or 0.0):
                return plan
        return None

    def approvable(self) -> Iterator[str]:
        """Yield the digests of the plans that `next_plan` would return once approved, newest first.

        During an unfinished run, these are only its rollbacks.
        """
        view = self.view
        is_unfinished = bool(view.run) and view.outcome not in ENDED
        for digest in self.unstarted:
            if self.plan_approvals.approved(digest, "plan"):
                return
            try:
                plan = self.plan(digest)
            except JournalLost:
                raise
            except PawlError:  # A damaged plan cannot be approved.
                continue
            outdated_at = view.resumed_at if is_unfinished else view.started_at
            if plan.source.taken_at <= (outdated_at or 0.0) or isinstance(plan, ForeignPlan):
                return
            if len(plan.steps) > 1 and (plan.is_rollback or not is_unfinished):
                yield digest

    def is_preview(self, digest: str) -> bool:
        """Return whether a plan comes from a dry run, or from `pawl rollback`."""
        return digest in self.history.previews or self._is_rollback(digest)

    def _is_rollback(self, digest: str) -> bool:
        if digest not in self._rollbacks:
            try:
                self._rollbacks[digest] = self.plan(digest).is_rollback
            except JournalLost:
                raise
            except PawlError:  # The plan is damaged.
                self._rollbacks[digest] = False
        return self._rollbacks[digest]

    def full_digest(self, prefix: str) -> str | None:
        """Return the digest of the only plan that starts with `prefix`, or None."""
        matches = [digest for digest in self._plan_digests if digest.startswith(prefix)]
        return matches[0] if len(matches) == 1 else None

    def plan(self, digest: str) -> Plan:
        """Return a plan from the journal. The most recently used plans are cached.

        Raises:
            PawlError: The plan does not exist or cannot be used.
        """
        try:
            plan = self._plans.pop(digest, None) or self._journal.plan(digest, past=True)
        except KeyError:
            raise PawlError(f"plan {digest[:12]} is not in the cluster's journal.") from None
        self._plans = {digest: plan, **dict(list(self._plans.items())[: MAX_CACHED_PLANS - 1])}
        return plan
