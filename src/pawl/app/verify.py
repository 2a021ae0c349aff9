"""Compare the metrics of workloads on upgraded nodes with those on nodes not yet upgraded."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, NamedTuple

from pawl.engine.run_journal import view_of
from pawl.gates.backtest import backtest
from pawl.gates.gate_watch import first_new_node, split_by_version, split_of_plan, turned
from pawl.gates.measurements import Measurer, Situation
from pawl.measure import replay
from pawl.measure.judge import judge
from pawl.measure.reading import Judgement, sum_up
from pawl.measure.replay import History, Window
from pawl.model.errors import ConfigError, Unreachable
from pawl.model.events import RunEnded, RunStarted
from pawl.model.similar_findings import why_unread
from pawl.ports.journal import Journal
from pawl.ports.observer import Observer
from pawl.rules.run_view import ENDED

if TYPE_CHECKING:
    from pawl.app.wiring import Session

MINUTES = 30.0
"""Length of the evaluated period when no run has recorded when the first node was upgraded."""


class Sides(NamedTuple):
    """The names of the upgraded (`new`) and not yet upgraded (`old`) nodes.

    `since` is the time of the first node upgrade, or None if unknown. `turned` holds the time at
    which each node was upgraded in place.
    """

    new: frozenset[str]
    old: frozenset[str]
    since: float | None
    turned: dict[str, float]


async def judge_now(
    session: Session, measurer: Measurer, new: Sequence[str] = (), minutes: float | None = None
) -> Judgement:
    """Evaluate the metric checks over the last `minutes`, or since the run's first upgraded node.

    `new` lists the nodes to treat as upgraded. By default they are derived from the unfinished run
    or from the kubelet versions.
    """
    now = session.clock.now()
    since = begun = now - (MINUTES if minutes is None else minutes) * 60
    if new:
        groups = _named(new, {p.node for p in await measurer.pods(since, now)})
    else:
        groups = await new_and_old(session.observer, session.journal)
        if groups.since is not None and minutes is None:
            since = max(groups.since, now - session.config.policy.gates.window)
            begun = groups.since
    measured = await measurer.measure(
        Situation(
            new=groups.new, old=groups.old, since=since, begun=begun, now=now, turned=groups.turned
        )
    )
    results = [*judge(measured.sides), *measured.rules]
    return sum_up(results, at=now, since=since, errors=measured.errors)


def _named(new: Sequence[str], nodes: set[str]) -> Sides:
    if unknown := [n for n in new if n not in nodes]:
        raise ConfigError(
            "--new", [f"the metrics show no pods on a node named {n}" for n in unknown]
        )
    return Sides(frozenset(new), frozenset(nodes - set(new)), None, {})


async def new_and_old(observer: Observer, journal: Journal) -> Sides:
    """Split the nodes into upgraded and old, by the unfinished run's plan or by kubelet version.

    Raises:
        Unreachable: The nodes could not be listed.
    """
    state = await observer.observe()
    if not state.nodes:
        cause = why_unread(state.unread)
        raise Unreachable(f"cannot determine which nodes are new ({cause}); list them with --new")
    for run in journal.runs()[:1]:
        view = view_of(journal, run)
        if view.plan and view.outcome not in ENDED:
            plan = journal.plan(view.plan)
            groups = split_of_plan(plan, state)
            return Sides(*groups, first_new_node(plan, view), turned(plan, view))
    return Sides(*split_by_version(state), None, {})


async def judge_past(
    session: Session,
    measurer: Measurer,
    *,
    windows: int,
    days: float,
    keep: bool,
    told: Callable[[Window], None],
) -> History:
    """Measure the false alarm rate of the metric checks on past periods without an upgrade.

    With `keep`, the result is saved as the backtest that allows the checks to stop a run.
    """
    history = await backtest(
        measurer,
        digest=session.measuring.digest,
        now=session.clock.now(),
        count=windows,
        days=days,
        busy=_own_runs(session.journal, measurer.warm_up),
        told=told,
    )
    if keep:
        session.measuring.proofs.save(history)
    return history


def _own_runs(journal: Journal, warm_up: float) -> list[tuple[float, float]]:
    """Return the (start, end) time of each pawl run, which a backtest must exclude."""
    spans = []
    for run in journal.runs():
        events = journal.events(run)
        starts = [e.at for e in events if isinstance(e, RunStarted)]
        ends = [e.at for e in events if isinstance(e, RunEnded)]
        if starts:
            spans.append((min(starts) - warm_up, max([*ends, events[-1].at]) + replay.SPAN))
    return spans
