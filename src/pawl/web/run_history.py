"""The recent runs of a cluster, for its page in the web UI."""

from typing import NamedTuple

from pawl.app.reporting.journal_summary import TAIL_EVENTS
from pawl.app.reporting.rollback_story import plan_of_run, read_story
from pawl.core.decision.cluster_status import ClusterFacts, ClusterStatus, Kind, cluster_status
from pawl.core.engine.run_journal import read_run_outline
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.ports.journal import Journal
from pawl.core.report.story import Story
from pawl.core.report.verdict import describe_goal

MAX_RUNS = 5


class RunEntry(NamedTuple):
    """One run. `reverts` is the ID of the upgrade that it rolls back, or ""."""

    run: str
    goal: str
    started_at: float
    kind: Kind
    reverts: str


class RunHistory:
    """Caches what it reads, because a page can be rendered twice a second."""

    def __init__(self) -> None:
        self._entries: dict[tuple[str, bool], RunEntry | None] = {}
        self._story: tuple[object, Story | None] = (None, None)

    def entries(self, journal: Journal, status: ClusterStatus) -> list[RunEntry]:
        """Return the latest runs, newest first. `status` is the cluster's current status."""
        keys = [(run, run == status.run) for run in journal.runs()[:MAX_RUNS]]
        self._entries = {key: self._entries.get(key) or _entry(journal, key[0]) for key in keys}
        entries = [entry for entry in self._entries.values() if entry]
        return [e._replace(kind=status.kind) if e.run == status.run else e for e in entries]

    def story(self, journal: Journal, view: RunState, plan: Plan) -> Story | None:
        """Return the story of the latest run, if it is a rollback that has stopped or ended."""
        if not (plan.origin and view.outcome):
            return None
        if self._story[0] != (key := (view.run, view.ended_at)):
            self._story = key, read_story(journal, view.run, plan)
        return self._story[1]


def _entry(journal: Journal, run: str) -> RunEntry | None:
    view, plan = read_run_outline(journal, run, TAIL_EVENTS), plan_of_run(journal, run)
    if plan is None:
        return None
    # Without a plan, the state depends neither on the time nor on the policy.
    status = cluster_status(ClusterFacts(latest=view, view=view), 0.0, PolicyConfig())
    reverts = plan.origin.run if plan.origin else ""
    return RunEntry(run, describe_goal(plan), view.started_at or 0.0, status.kind, reverts)
