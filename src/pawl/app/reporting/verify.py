"""Compare the metrics of workloads on upgraded nodes with those on nodes not yet upgraded."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import ConfigError, Unreachable
from pawl.core.model.events import RunEnded, RunStarted
from pawl.core.model.run_state import ENDED
from pawl.core.model.similar_findings import describe_unread
from pawl.core.model.verification import BacktestResult, BacktestWindow, MetricEvaluation
from pawl.core.ports.journal import Journal
from pawl.core.ports.observer import Observer
from pawl.core.verify.analysis import replay
from pawl.core.verify.analysis.checks import MAX_LOOKBACK_SECONDS
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.checks.backtest import backtest
from pawl.core.verify.checks.collector import ComparisonScope, MetricsCollector
from pawl.core.verify.checks.monitor import (
    first_upgrade_time,
    in_place_upgrade_times,
    split_by_plan,
    split_by_version,
)
lazy from pawl.app.session.complete import Session

DEFAULT_LOOKBACK_MINUTES = 30.0
"""Number of minutes of metrics to evaluate if no run has recorded the time at which the first node
was upgraded."""


class NodeGroups(NamedTuple):
    """The names of the upgraded (`new`) and not yet upgraded (`old`) nodes.

    `since` is the time of the first node upgrade, or None if unknown. `in_place_upgrade_times`
    holds the time at which each node was upgraded in place.
    """

    new: frozenset[str]
    old: frozenset[str]
    since: float | None
    upgraded_at: dict[str, float]


async def evaluate_now(
    session: Session,
    measurer: MetricsCollector,
    new: Sequence[str] = (),
    minutes: float | None = None,
) -> MetricEvaluation:
    """Evaluate the metric checks over the last `minutes`, or since the run's first upgraded node.

    `new` lists the nodes to treat as upgraded. By default they are derived from the unfinished run
    or from the kubelet versions.
    """
    now = session.clock.now()
    since = begun = now - (DEFAULT_LOOKBACK_MINUTES if minutes is None else minutes) * 60
    if new:
        groups = _groups_from_names(new, {p.node for p in await measurer.pods(since, now)})
    else:
        groups = await split_nodes(session.observer, session.journal)
        if groups.since is not None and minutes is None:
            since = max(groups.since, now - MAX_LOOKBACK_SECONDS)
            begun = groups.since
    measured = await measurer.collect(
        ComparisonScope(
            new=groups.new,
            old=groups.old,
            since=since,
            begun=begun,
            now=now,
            upgraded_at=groups.upgraded_at,
        )
    )
    results = [*evaluate_checks(measured.comparisons), *measured.rules]
    return summarize_results(results, at=now, since=since, errors=measured.errors)


def _groups_from_names(new: Sequence[str], nodes: set[str]) -> NodeGroups:
    if unknown := [n for n in new if n not in nodes]:
        raise ConfigError(
            "--new", [f"the metrics show no pods on a node named {n}" for n in unknown]
        )
    return NodeGroups(frozenset(new), frozenset(nodes - set(new)), None, {})


async def split_nodes(observer: Observer, journal: Journal) -> NodeGroups:
    """Divide the nodes into those that are upgraded and those that are not, using the plan of the
    unfinished run if there is one, or else the kubelet versions.

    Raises:
        Unreachable: The nodes could not be listed.
    """
    state = await observer.observe()
    if not state.nodes:
        cause = describe_unread(state.unread)
        raise Unreachable(f"cannot determine which nodes are new ({cause}); list them with --new")
    for run in journal.runs()[:1]:
        view = read_run_state(journal, run)
        if view.plan and view.outcome not in ENDED:
            plan = journal.plan(view.plan, past=True)
            groups = split_by_plan(plan, state)
            return NodeGroups(
                *groups, first_upgrade_time(plan, view), in_place_upgrade_times(plan, view)
            )
    return NodeGroups(*split_by_version(state), None, {})


async def run_backtest(
    session: Session,
    measurer: MetricsCollector,
    *,
    windows: int,
    days: float,
    on_window: Callable[[BacktestWindow], None],
) -> BacktestResult:
    """Measure the false alarm rate of the metric checks on past periods without an upgrade."""
    return await backtest(
        measurer,
        now=session.clock.now(),
        count=windows,
        days=days,
        busy=_run_periods(session.journal, measurer.warm_up),
        on_window=on_window,
    )


def _run_periods(journal: Journal, warm_up: float) -> list[tuple[float, float]]:
    """Return the (start, end) time of each upgrade run. A test of the metric checks on past data
    must exclude these periods."""
    spans = []
    for run in journal.runs():
        events = journal.events(run)
        starts = [e.at for e in events if isinstance(e, RunStarted)]
        ends = [e.at for e in events if isinstance(e, RunEnded)]
        if starts:
            spans.append(
                (min(starts) - warm_up, max([*ends, events[-1].at]) + replay.WINDOW_SECONDS)
            )
    return spans
