"""Build a report on an upgrade run and its user impact from the run's journal and the recorded
availability probes."""

from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial

import msgspec
from anyio import to_thread

from pawl.app.reporting.rollback_story import plan_of_run, read_story
from pawl.app.runs.selection import run_or_latest
from pawl.core.decision.cluster_status import accept_command
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.errors import PawlError
from pawl.core.model.events import (
    AnyEvent,
    Approved,
    RunStarted,
    VerdictRecorded,
)
from pawl.core.model.plan import Plan
from pawl.core.model.replay import fold
from pawl.core.ports.journal import Journal
from pawl.core.report.applications import RunOutages
from pawl.core.report.disconnections import measure_while_connected
from pawl.core.report.end_state import SKIPPED_NODES
from pawl.core.report.measured import ProbeResults
from pawl.core.report.report import Report, baseline_interval, build, measurement_window
from pawl.core.report.verdict import Result
lazy from pawl.app.cluster import Cluster

MAX_RUNS_SEARCHED = 10
"""Number of recent runs to search for the run that installed a product's current release."""


class PromotionBlocker(msgspec.Struct, frozen=True, kw_only=True):
    """Problems in a run that block the same upgrade on other clusters.

    An operator can accept the problems by approving the run's ID. The exception is lost or
    inconsistent data (`is_data_loss`), which can never be accepted.
    """

    run: str
    plan: str
    why: str
    is_data_loss: bool = False
    result: Result = "problems"

    @property
    def sentence(self) -> str:
        if self.is_data_loss:
            return f"{self.why} Data loss cannot be accepted."
        return f"{self.why} To continue, accept this with: {accept_command(self.run)}"


def promotion_blocker(cluster: Cluster, run: str) -> PromotionBlocker | None:
    """Return the reasons why a run blocks other clusters, or None if there are none. These are the
    problems in its verdict, and the fact that it is a rollback."""
    blocker, view = verdict_problems(cluster, run), read_run_state(cluster.journal, run)
    if blocker is None and view.is_rollback:
        return PromotionBlocker(run=run, plan=view.plan, why="The upgrade was rolled back.")
    return blocker


def verdict_problems(
    cluster: Cluster, run: str, later_plans: Collection[Plan] = ()
) -> PromotionBlocker | None:
    """Return the problems in the verdict of a run that has ended, or None if it has none.

    A skipped node no longer counts if one of the completed `later_plans` has covered it.
    """
    report = report_on(cluster, run)
    missed = [indicator for indicator in report.indicators if indicator.is_problem]
    skipped = set(report.skipped_nodes)
    for plan in later_plans:
        skipped -= {step.action.node for step in plan.steps}
    if not skipped:
        missed = [indicator for indicator in missed if indicator.name != SKIPPED_NODES]
    problems = [indicator.description.rstrip(".") for indicator in missed]
    if report.verdict.result == "aborted":
        problems.append("The run was aborted before it verified the cluster")
    if not problems:
        return None
    return PromotionBlocker(
        run=run,
        plan=report.plan,
        why=f"{'. '.join(dict.fromkeys(problems))}.",
        result=report.verdict.result,
        is_data_loss=any(indicator.data_integrity for indicator in missed),
    )


def recent_runs(journal: Journal) -> Iterator[tuple[str, Plan]]:
    """Yield the ID and the plan of the latest runs, newest first."""
    for run in journal.runs()[:MAX_RUNS_SEARCHED]:
        if plan := plan_of_run(journal, run):
            yield run, plan


def installing_runs(journal: Journal) -> dict[str, str]:
    """Return the ID of the run that installed the current release of each product.

    This is the latest run whose plan started from a different release. It is needed because the
    report on a later Kubernetes upgrade does not include the user impact of an earlier etcd
    upgrade.
    """
    found: dict[str, str] = {}
    for run, plan in recent_runs(journal):
        for product, release in plan.releases.items():
            if plan.source.releases.get(product) != release:
                found.setdefault(product, run)
    return found


async def record_verdict(cluster: Cluster, run: str) -> Report:
    """Return the report of a completed run, and journal its verdict."""
    report = await read_report(cluster, run)
    cluster.journal.append(
        VerdictRecorded(
            at=cluster.clock.now(),
            run=run,
            summary="\n".join(report.verdict.lines),
            has_problems=report.verdict.result != "done",
        )
    )
    return report


async def read_report(cluster: Cluster, run: str) -> Report:
    """Return the report on a run, like `report_on`, but read the prober's records in a thread."""
    read = _report_builder(cluster, run)
    return await to_thread.run_sync(read) if cluster.prober else read()


def report_on(cluster: Cluster, run: str = "") -> Report:
    """Return the report on a run (default: the latest). Raises PawlError if there is no such
    run."""
    return _report_builder(cluster, run)()


def _preceding_repairs(
    journal: Journal, earlier_runs: Sequence[str], plan: Plan
) -> Iterator[tuple[Plan, Sequence[AnyEvent]]]:
    """Yield the plan and the events of the repairs for the same versions just before a run."""
    for run in earlier_runs:
        earlier = plan_of_run(journal, run)
        if not (earlier and earlier.is_repair and earlier.releases.items() & plan.releases.items()):
            return
        yield earlier, journal.events(run)


def _report_builder(cluster: Cluster, run: str) -> Callable[[], Report]:
    """Read the journal, and return a function that reads the prober's records and builds the
    report. Only that function may run in another thread, because SQLite connections cannot."""
    journal = cluster.journal
    runs = journal.runs()
    chosen = run or run_or_latest(journal, "")
    written = journal.since(0, APPROVALS, chosen)[0] if chosen in runs else ()
    events = [e for e in written if e.run == chosen]
    started = next((e for e in events if isinstance(e, RunStarted)), None)
    if started is None:
        known = ", ".join(runs[:5]) or "none"
        raise PawlError(f"no run {chosen!r} is in the journal; known: {known} (see `pawl runs`)")
    plan = journal.plan(started.plan, past=True)
    relevant_events = [  # in journal order, because the clocks of different runners may differ
        e
        for e in written
        if e.run == chosen or (isinstance(e, Approved) and e.digest == plan.digest)
    ]
    rehearsal = fold(e for e in written if e.run == APPROVALS).rehearsals.get(plan.digest)
    story = read_story(journal, chosen, plan)
    repairs = list(_preceding_repairs(journal, runs[runs.index(chosen) + 1 :], plan))
    if cluster.prober is None:
        return partial(build, plan, relevant_events, None, rehearsal, repairs, story)
    start, end = measurement_window(relevant_events, started.at)
    earlier = (journal.events(r)[-1].at for r in runs[runs.index(chosen) + 1 :][:1])
    before = baseline_interval(events, max(earlier, default=0.0))
    prober = cluster.prober

    def measured() -> ProbeResults | None:
        read = partial(prober.records, min(start, before.start), end)
        announced = RunOutages(plan, events).announced_windows()
        return measure_while_connected(read, start, end, before, announced)

    return lambda: build(plan, relevant_events, measured(), rehearsal, repairs, story)
