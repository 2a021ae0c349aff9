"""Collecting metrics while pods move: moved pods are not missing, and missing data is reported."""

import asyncio
from collections.abc import Mapping, Sequence

import msgspec

from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.verification import MetricResult
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.analysis.series import Series
from pawl.core.verify.checks.collector import CollectedMetrics, ComparisonScope, MetricsCollector
from pawl.core.verify.checks.monitor import alert_grace_deadlines, split_by_plan
from support.cluster_states import cluster

STEP, WINDOW, WARM_UP = 15.0, 60.0, 120.0
NOW = 1_000_000 * STEP
BEGUN, SINCE = NOW - 1815, NOW - 900
CHECKS = {g.name: g for g in CATALOG}
Span = tuple[Mapping[str, str], float, float]
"""The labels of a series, and the start and end of its samples."""


class FakeMetricsServer:
    """A fake metrics server whose series have the value 0 for a given time span."""

    def __init__(self, placed: Sequence[Span], series: Sequence[Span]) -> None:
        self.placed, self.series = placed, series
        self.queries: list[tuple[str, float]] = []
        """The range queries received, each with its number of points."""

    async def range(self, query: str, start: float, end: float, step: float) -> tuple[Series, ...]:
        self.queries.append((query, (end - start) / step))
        spans = self.placed if "kube_pod_info" in query else self.series
        made = []
        for labels, a, b in spans:
            grid = [start + i * step for i in range(int((end - start) // step) + 1)]
            at = tuple(t for t in grid if a <= t < b)
            if at:
                made.append(Series(labels=dict(labels), at=at, values=(0.0,) * len(at)))
        return tuple(made)

    async def query(self, query: str, at: float) -> tuple[Series, ...]:
        return tuple(
            Series(labels=dict(labels), at=(at,), values=(a,))
            for labels, a, b in self.placed
            if a <= at < b
        )


def pod(name: str, node: str, a: float = 1.0, b: float = NOW + 1) -> Span:
    owner = {"created_by_kind": "StatefulSet", "created_by_name": name.rsplit("-", 1)[0]}
    return {"namespace": "shop", "pod": name, "node": node, **owner}, a, b


def pod_series(name: str, a: float = 1.0, b: float = NOW + 1) -> Span:
    return {"namespace": "shop", "pod": name}, a, b


def measured(
    placed: Sequence[Span],
    series: Sequence[Span],
    gate: str = "websocket-errors",
    new: Sequence[str] = ("n1",),
    turned: Mapping[str, float] | None = None,
) -> CollectedMetrics:
    config = MetricsConfig(url="http://sim", step=STEP, rate_window=WINDOW, warm_up=WARM_UP)
    collector = MetricsCollector(FakeMetricsServer(placed, series), config, [CHECKS[gate]])
    scope = ComparisonScope(
        new=frozenset(new),
        old=frozenset({"o1", "o2"}),
        since=SINCE,
        begun=BEGUN,
        now=NOW,
        upgraded_at=dict(turned or {}),
    )
    return asyncio.run(collector.collect(scope))


def results_by_group(made: CollectedMetrics) -> dict[str, MetricResult]:
    assert made.errors == ()
    return {r.group.rpartition("/")[2]: r for r in evaluate_checks(made.comparisons)}


EDGE = [pod("edge-1", "n1"), pod("edge-2", "o1")]
"""A workload that does not move, so that the check has data on both old and new nodes."""
EDGE_SERIES = [pod_series("edge-1"), pod_series("edge-2")]


def test_pods_drained_from_an_upgraded_node_are_not_missing() -> None:
    """The node was drained and upgraded in place, and its former pods now run on an old node."""
    # pod placement is sampled every minute and at the current time
    for when in (SINCE - 60, NOW - 5):
        left = [pod("web-1", "n1", b=when), pod("web-2", "o1", SINCE - 60)]
        series = [*EDGE_SERIES, pod_series("web-1", b=SINCE), pod_series("web-2")]
        results = results_by_group(measured([*EDGE, *left], series))
        assert set(results) == {"edge"}
        assert results["edge"].verdict == "pass"


def test_new_node_pods_without_metrics_are_inconclusive_with_a_reason() -> None:
    both = [pod("web-1", "n1", SINCE), pod("web-2", "o1")]
    held = results_by_group(measured([*EDGE, *both], [*EDGE_SERIES, pod_series("web-2")]))["web"]
    assert held.verdict == "inconclusive"
    assert "has data on old nodes but not on new nodes" in held.why


def test_moved_workload_without_metrics_is_inconclusive() -> None:
    moved = [pod("web-1", "o1", b=SINCE), pod("web-2", "n1", SINCE)]
    held = results_by_group(
        measured([*EDGE, *moved], [*EDGE_SERIES, pod_series("web-1", b=SINCE)])
    )["web"]
    assert held.verdict == "inconclusive"
    assert "had data before the upgrade but has none now" in held.why
    nothing_else = results_by_group(measured(moved, [pod_series("web-1", b=SINCE)]))["web"]
    assert nothing_else.verdict == "inconclusive"


def test_pod_that_is_too_young_to_be_measured_is_not_missing() -> None:
    young = NOW - WARM_UP - WINDOW
    moved = [pod("web-1", "o1", b=young), pod("web-2", "n1", young)]
    assert set(
        results_by_group(measured([*EDGE, *moved], [*EDGE_SERIES, pod_series("web-1", b=young)]))
    ) == {"edge"}
    assert set(results_by_group(measured(moved, [pod_series("web-1", b=BEGUN)]))) == set()


def test_trend_check_does_not_report_young_pods_as_missing() -> None:
    """Trend checks start at 300 s, while other checks report a pod as missing after 225 s."""
    grown = NOW - 270
    moved = [pod("web-1", "o1"), pod("web-2", "n1", grown)]
    series = [pod_series("web-1"), pod_series("web-2", grown)]
    assert set(results_by_group(measured(moved, series, "memory-leak"))) == set()


def test_workload_that_no_longer_runs_is_ignored() -> None:
    gone = [pod("web-1", "o1", b=SINCE)]
    results = results_by_group(
        measured([*EDGE, *gone], [*EDGE_SERIES, pod_series("web-1", b=SINCE)])
    )
    assert set(results) == {"edge"}


def test_pod_that_keeps_its_name_is_attributed_to_each_node_in_turn() -> None:
    born = SINCE + 200
    for placed in (
        [pod("db-0", "o1", b=born), pod("db-0", "n1", born)],
        [pod("db-0", "n1", born), pod("db-0", "o1", b=born)],  # the response order must not matter
    ):
        (comparison,) = measured(placed, [pod_series("db-0", BEGUN - 3600)]).comparisons
        (new,), (old,) = comparison.treatment, comparison.control
        assert (new.subject, old.subject) == ("n1", "o1")
        assert new.at[0] >= born + WARM_UP
        assert old.at[-1] < born
        (before,) = comparison.before
        assert before.subject == "o1"


def test_old_pods_that_ended_before_new_ones_were_measured_are_not_a_control() -> None:
    born = SINCE + 200
    moved = [pod("db-0", "o1", b=born), pod("db-0", "n1", born)]
    (comparison,) = measured(moved, [pod_series("db-0")]).comparisons
    assert comparison.control_type == "earlier weeks"


def test_node_upgraded_in_place_counts_as_old_until_its_upgrade() -> None:
    """Earlier samples, including those of a DaemonSet pod that stays, belong to the control
    group."""
    turned = SINCE + 300
    there = [pod("agent-1", "n1"), pod("web-1", "n1", b=turned), pod("web-2", "n1", turned)]
    series = [
        pod_series("agent-1", BEGUN - 3600),
        pod_series("web-1", b=turned),
        pod_series("web-2", turned),
    ]
    made = measured(there, series, turned={"n1": turned})
    agent, web = sorted(made.comparisons, key=lambda s: s.group)
    assert agent.treatment[0].at[0] >= turned > agent.control[0].at[-1]
    assert web.treatment[0].at[0] >= turned + WARM_UP
    assert not [t for t in web.treatment if t.at[0] < turned]


def test_retired_node_still_counts_as_old() -> None:
    state = cluster()
    left = msgspec.structs.replace(
        state,
        nodes=tuple(
            msgspec.structs.replace(n, kubelet="1.37.0")
            for n in state.nodes
            if n.name != "worker-1"
        ),
    )
    steps = (
        Step(
            id="r",
            phase="nodes",
            action=ReplaceMachine(
                group="web",
                role="worker",
                source="",
                target="1.37.0",
                machine="i-1",
                host="worker-1",
                node="worker-1",
            ),
        ),
    )
    source = Source(taken_at=0.0, fingerprint="", versions={})
    plan = Plan(cluster="c", target=Target(kubernetes="1.37.0"), source=source, steps=steps)
    new, old = split_by_plan(plan, left)
    assert (new, old) == ({"worker-2", "worker-3"}, {"worker-1"})


def test_alert_grace_applies_to_host_name_and_address() -> None:
    worker = {"worker-1": 700.0, "198.18.0.7": 700.0}
    assert alert_grace_deadlines(cluster(), {"worker-1": 700.0}) == worker


def test_member_on_a_new_machine_is_a_new_instance() -> None:
    def instance(name: str, a: float = 1.0, b: float = NOW + 1) -> Span:
        return {"instance": name}, a, b

    moved = [instance("e1", b=SINCE), instance("e4", SINCE), instance("e2")]
    results = results_by_group(measured(EDGE, moved, "etcd-fsync"))
    assert {g: r.verdict for g, r in results.items()} == {
        "instance=e2": "pass",
        "instance=e4": "pass",
    }
    (held,) = results_by_group(measured(EDGE, [instance("e1", b=SINCE)], "etcd-fsync")).values()
    assert held.verdict == "inconclusive"


def test_missing_pod_placement_data_is_an_error() -> None:
    died = NOW - 400
    made = measured([pod("edge-1", "n1", b=died), pod("edge-2", "o1", b=died)], EDGE_SERIES)
    (error,) = made.errors
    assert "has returned no data for 4" in error
    evaluation = summarize_results(
        evaluate_checks(made.comparisons), at=NOW, since=SINCE, errors=made.errors
    )
    assert evaluation.verdict == "inconclusive"


def test_restart_during_warm_up_is_not_counted_later() -> None:
    """An increase over a one-minute window includes the restart for another minute."""
    (comparison,) = measured(
        [*EDGE[1:], pod("web-1", "n1", SINCE)], [pod_series("web-1")], "restarts"
    ).comparisons
    assert comparison.treatment[0].at[0] >= SINCE + WARM_UP + WINDOW


def test_day_long_run_queries_no_more_points_than_a_short_one() -> None:
    config = MetricsConfig(url="http://sim", step=STEP, rate_window=WINDOW, warm_up=WARM_UP)
    old = [pod(f"web-{i}", "o1", NOW - 90_000 + i) for i in range(3)]
    server = FakeMetricsServer(
        [*old, pod("web-9", "n1", SINCE)], [pod_series("web-9", SINCE), pod_series("web-1")]
    )
    collector = MetricsCollector(server, config, [CHECKS["memory-leak"]])
    scope = ComparisonScope(
        new=frozenset({"n1"}), old=frozenset({"o1"}), since=SINCE, begun=NOW - 86_400, now=NOW
    )
    (comparison,) = asyncio.run(collector.collect(scope)).comparisons
    assert comparison.control_type == "same age"
    placement, points = server.queries[0]
    assert placement.startswith("kube_pod_info")
    assert points <= 120
    young = [q for q, _ in server.queries if 'pod="web-' in q]
    assert len(young) == 3, "the early samples of each old pod are queried individually"


def test_cache_does_not_grow_during_a_long_run() -> None:
    """With no old nodes left, the baseline is the same hour of earlier weeks, a moving window."""
    config = MetricsConfig(url="http://sim", step=STEP, rate_window=WINDOW, warm_up=WARM_UP)
    pods = [pod("web-1", "n1", b=1e12), pod("web-2", "n2", b=1e12)]
    server = FakeMetricsServer(pods, [pod_series("web-1", b=1e12), pod_series("web-2", b=1e12)])
    collector = MetricsCollector(server, config, [CHECKS["websocket-errors"]], window=900.0)

    async def poll_cache_sizes() -> list[int]:
        held = []
        for poll in range(20):
            scope = ComparisonScope(
                new=frozenset({"n1", "n2"}), old=frozenset(), since=SINCE, begun=BEGUN,
                now=NOW + poll * 30.0,
            )  # fmt: skip
            assert (await collector.collect(scope)).comparisons[0].control_type == "earlier weeks"
            held.append(len(collector._cache))
        return held

    held = asyncio.run(poll_cache_sizes())
    assert max(held) == held[0]
