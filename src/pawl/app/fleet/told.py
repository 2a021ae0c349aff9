"""What the journal of one cluster tells a list of many, read on as it grows.

A list shows one sentence of each, so no more is read than that takes: of a run that is over how it
began and ended, of a plan nothing until it counts.
"""

from __future__ import annotations

from collections import defaultdict

from pawl.app.orders import signed
from pawl.engine.run_journal import APPROVALS
from pawl.model.errors import JournalLost, PawlError
from pawl.model.events import Evidence
from pawl.model.plan import Plan
from pawl.ports.journal import Journal
from pawl.rules import approvals, run_view
from pawl.rules.predict import wall_seconds
from pawl.rules.run_view import ENDED, RunView

TOLD = "told"
"""Name of the evidence of a notification that was delivered; it holds the notification's id."""
LAST = 20
"""Events at the end of a run among which is how it ended: packs write after it."""


class Told:
    """`view` is of the newest run; when that is over, it knows none of its steps. `given` holds the
    approvals that name a plan alone, and `makers` who made which plan."""

    def __init__(self, journal: Journal, plan: str = "") -> None:
        """`plan`: the digest of the one that is to run next; by default the newest approved one,
        else the newest."""
        self._journal, self._named = journal, plan
        self.view = RunView()
        self.given = RunView()
        self.makers: defaultdict[str, set[str]] = defaultdict(set)
        self.notifications: set[str] = set()
        """Ids of notifications about runs that were delivered."""
        self._plans_made: tuple[str, ...] = ()
        self._marks = [0, 0]
        self._plans: dict[str, Plan] = {}
        self._seconds: dict[str, float] = {}

    def read(self) -> None:
        """Take in what is new of approvals, the newest run and the plans."""
        journal = self._journal
        given, self._marks[0] = journal.since(self._marks[0], APPROVALS)
        for event in given:
            self.given = run_view.apply(self.given, event)
            if made := signed(event):
                self.makers[made.digest].add(made.by)
            if isinstance(event, Evidence) and event.name == TOLD:
                self.notifications.add(event.data)
        run = next(iter(journal.runs()), "")
        self._plans_made = (self._named,) if self._named else journal.plans()
        if run != self.view.run:
            self.view, self._marks[1] = RunView(), 0
        if run and not self._marks[1]:
            self.view = run_view.fold(journal.ends(run, LAST))
            if self.view.outcome in ENDED:
                return
            self.view = RunView()
        events, self._marks[1] = journal.since(self._marks[1], run) if run else ((), 0)
        for event in events:
            self.view = run_view.apply(self.view, event)

    def to_do(self, since: float = 0.0) -> tuple[Plan, RunView] | None:
        """Return the plan that is to be run or is running, with the view of its run: that of the
        newest run unless it is over, else one that was made afterwards. None where there is none.

        One that nobody has approved counts only if it was made after `since` (Unix time)."""
        view = self.view
        if view.run and view.outcome not in ENDED:
            return self.plan(view.plan), run_view.with_approvals(view, self.given)
        newer = approvals.newer(self._plans_made, {view.plan})
        approved = approvals.newest_approved(newer, self.given)
        for digest in dict.fromkeys(filter(None, (approved, *newer[:1]))):
            try:
                plan = self.plan(digest)
            except JournalLost:
                raise
            except PawlError:  # it is of another pawl, and never runs: a newer one takes its place
                if digest == newer[0]:
                    raise
                continue
            made = plan.source.taken_at
            counts = digest == approved or made > since
            if self._named or (counts and made > (view.started_at or 0.0)):
                return plan, self.given
        return None

    @property
    def newer(self) -> str:
        """Return the plan that was made after the approved one, and takes its place once it is
        approved itself; "" for none."""
        found = self.to_do()
        waits = found and not found[1].run and found[0].digest != self._plans_made[0]
        return self._plans_made[0] if waits else ""

    def to_approve(self) -> tuple[Plan, RunView] | None:
        """Return the newest plan that counts, or would once it is approved, as `to_do` does."""
        newer = self.newer
        return (self.plan(newer), self.given) if newer else self.to_do()

    def seconds(self, plan: Plan) -> float:
        """Return how long a run of this plan takes. A campaign asks again and again, and a schedule
        of all steps takes longer than everything else that it asks."""
        if plan.digest not in self._seconds:
            self._seconds = {plan.digest: wall_seconds(plan.steps)}
        return self._seconds[plan.digest]

    def plan(self, digest: str) -> Plan:
        """Return a plan of the journal. Keeps the last two: the newest, and that of the run.
        Raises PawlError for one that is not there, or cannot be used."""
        if digest not in self._plans:
            over = digest == self.view.plan and self.view.outcome in ENDED
            try:
                found = self._journal.plan(digest, past=over)
            except KeyError:
                raise PawlError(f"plan {digest[:12]} is not in its journal.") from None
            self._plans = {digest: found, **dict(list(self._plans.items())[:1])}
        return self._plans[digest]
