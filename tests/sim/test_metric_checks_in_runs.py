"""Tests that metric checks stop a rolling upgrade only for regressions on upgraded nodes."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.rollback_paths import RollbackOptions, find_rollback_options, plan_node_rollback
from pawl.core.engine.effects import Effect, EffectHook, NoHook
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions import Soak
from pawl.core.model.errors import Refused
from pawl.core.model.events import (
    AnyEvent,
    Evidence,
    HealthChecksEvaluated,
    HealthChecksStarted,
    Paused,
    RunEnded,
    StepDone,
    StepStarted,
)
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import GatesConfig, LimitConfig, PolicyConfig, SoakConfig
from pawl.core.report import html, markdown, report
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.results import MetricResult
from pawl.core.verify.analysis.series import MetricComparison
from pawl.core.verify.checks.collector import MetricsCollector
from pawl.core.verify.checks.monitor import MetricCheckSetup
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.journal import MemoryJournal
from support.sim.clusters import nodes_only
from support.sim.harness import RUN, Crash, drive, planned, resume, virtual
from support.sim.metrics_server import SimMetrics

POLICY = PolicyConfig(
    approvals=(),
    soak=SoakConfig(etcd=20.0, control_plane=20.0, node=300.0, final=300.0),
    gates=GatesConfig(mode="block", soak_extension=1200.0),
)


async def evaluate_inline(sides: Sequence[MetricComparison]) -> tuple[MetricResult, ...]:
    """Evaluate without a worker thread, because threads do not run in virtual time."""
    return evaluate_checks(sides)


class MonitoredUpgrade:
    """A rolling upgrade of nodes from 1.36 to 1.37 with metric checks enabled."""

    def __init__(
        self,
        workers: int = 4,
        held: str = "",
        policy: PolicyConfig = POLICY,
        strategy: str = "in-place",
    ) -> None:
        self.cluster = SimCluster(workers=workers, policy=policy)
        metrics = MetricsConfig(url="http://sim")
        self.cluster.config = replace(self.cluster.config, metrics=metrics)
        target = replace(nodes_only(self.cluster), node_strategy=strategy)
        self.plan = planned(self.cluster, target)
        self.metrics = SimMetrics(self.cluster.world, "1.36.0")
        self.held = held

    def session(self, name: str) -> SimSession:
        session = self.cluster.session(name)
        session.health_checks = MetricCheckSetup(
            collector=MetricsCollector(
                self.metrics, MetricsConfig(url="http://sim"), CATALOG, window=3600.0
            ),
            advisory_reason=self.held,
            evaluator=evaluate_inline,
        )
        return session

    async def go(self, name: str = "me", hook: EffectHook | None = None) -> RunEnded:
        session = self.session(name)
        return await drive(self.cluster, self.plan, session=session, holder=name, hook=hook)

    @property
    def events(self) -> tuple[AnyEvent, ...]:
        return self.cluster.journal.events(RUN)

    @property
    def swapped(self) -> int:
        return sum(n.kubelet == "1.37.0" for n in self.cluster.world.nodes.values())

    @property
    def pauses(self) -> list[str]:
        return [e.why for e in self.events if isinstance(e, Paused)]


@virtual
async def test_healthy_upgrade_passes_metric_checks_between_all_batches() -> None:
    roll = MonitoredUpgrade()
    ended = await roll.go()
    assert ended.outcome == "done", ended.why
    assert roll.pauses == []
    done = [e for e in roll.events if isinstance(e, StepDone) and "/upgrade/" in e.step]
    assert len(done) == 4
    for earlier, later in pairwise(done[1:]):
        between = [
            e.verdict
            for e in roll.events
            if isinstance(e, HealthChecksEvaluated) and earlier.at < e.at < later.at
        ]
        assert "pass" in between, (earlier.step, later.step)


def soaks(upgrade: MonitoredUpgrade) -> list[str]:
    return [s.id for s in upgrade.plan.steps if isinstance(s.action, Soak)]


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_last_nodes_are_evaluated_before_the_run_completes(strategy: str) -> None:
    @virtual
    async def go() -> None:
        roll = MonitoredUpgrade(strategy=strategy)
        roll.metrics.since = roll.cluster.world.now - 7200
        assert soaks(roll) == ["nodes/1.37.0/default/soak", "nodes/1.37.0/soak"]
        ended = await roll.go()
        assert ended.outcome == "done", ended.why
        assert roll.pauses == []
        assert roll.swapped == 4
        soaked = next(
            e for e in roll.events if isinstance(e, StepDone) and e.step == soaks(roll)[1]
        )
        judged = [
            e for e in roll.events if isinstance(e, HealthChecksEvaluated) and e.at <= soaked.at
        ]
        assert judged[-1].verdict == "pass"

    go()


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_latency_regression_on_only_the_last_node_is_detected(strategy: str) -> None:
    @virtual
    async def go() -> None:
        roll = MonitoredUpgrade(strategy=strategy)
        roll.metrics.latency_on_new, roll.metrics.worse = 1.6, "worker-4"
        ended = await roll.go()
        assert ended.outcome == "paused", ended.why
        assert roll.swapped == 4
        assert "http latency of shop/DaemonSet/web is 1" in ended.why
        assert "worker-4" in ended.why

    go()


@virtual
async def test_inconclusive_final_check_is_reported_and_does_not_block_the_run() -> None:
    roll = MonitoredUpgrade()

    class Lost(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "uncordon" and effect.target == "worker-4":
                roll.metrics.empty = True

    ended = await roll.go(hook=Lost())
    assert ended.outcome == "done", ended.why
    assert roll.pauses == []
    own = [e for e in roll.events if getattr(e, "step", "") == soaks(roll)[1]]
    begun, done = own[0], own[-1]
    assert isinstance(done, StepDone)
    assert "without a regression, but the metric checks are still inconclusive" in done.note
    assert 2 * 300 <= done.at - begun.at < 2 * 300 + 60


@virtual
async def test_final_soak_is_omitted_if_it_is_zero_or_checks_are_off() -> None:
    none = replace(POLICY, soak=replace(POLICY.soak, final=0.0))
    off = replace(POLICY, gates=GatesConfig(mode="off"))
    assert [len(soaks(MonitoredUpgrade(policy=p))) for p in (POLICY, none, off)] == [2, 1, 1]
    unmeasured = SimCluster(policy=POLICY)
    plan = planned(unmeasured, nodes_only(unmeasured))
    assert sum(isinstance(s.action, Soak) for s in plan.steps) == 1


@virtual
async def test_latency_regression_on_the_canary_pauses_the_run_and_offers_a_rollback() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.latency_on_new = 1.6
    ended = await roll.go()
    assert ended.outcome == "paused"
    assert roll.swapped == 1, "only the canary should be upgraded"
    assert "http latency of shop/DaemonSet/web is 1" in ended.why
    assert "on old nodes (+" in ended.why
    assert (
        "A rollback is available: Nodes are drained again and rolled back to kubelet 1.36.0"
        in ended.why
    )
    assert "pawl rollback" in ended.why
    kept = [e for e in roll.events if isinstance(e, Evidence) and e.name == "gates"]
    assert kept
    assert "http-latency" in kept[0].data


@virtual
async def test_soak_waits_for_a_slow_evaluation() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.latency_on_new = 1.6

    class Slow(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "uncordon":
                roll.metrics.takes = 60.0

    ended = await roll.go(hook=Slow())
    judged = [e.at for e in roll.events if isinstance(e, HealthChecksEvaluated)]
    assert max(later - earlier for earlier, later in pairwise(judged)) > POLICY.soak.node
    assert ended.outcome == "paused", ended.why
    assert roll.swapped == 1, "only the canary should be upgraded"


@virtual
async def test_takeover_ignores_the_clock_skew_of_the_previous_runner() -> None:
    """Regression test: the crashed runner's clock was two hours ahead, so its journal entries
    seemed newer than every observation and the remaining nodes waited for two hours."""

    class Last(MemoryJournal):
        def append(self, event: AnyEvent) -> None:
            super().append(event)
            if isinstance(event, StepDone) and event.step.endswith("upgrade/worker-2"):
                raise Crash

    roll = MonitoredUpgrade(policy=replace(POLICY, limits=LimitConfig(clock_offset=1e9)))
    roll.cluster.journal = Last()
    first = roll.session("first")
    first.process.clock.offset = 7200.0
    with pytest.raises(Crash):
        await drive(roll.cluster, roll.plan, session=first, holder="first")
    began = anyio.current_time()
    ended = await roll.go("second")
    assert ended.outcome == "done", ended.why
    assert anyio.current_time() - began < 600.0


@virtual
async def test_operator_can_resume_after_a_reported_regression() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.latency_on_new = 1.6
    assert (await roll.go()).outcome == "paused"
    resume(roll.cluster)
    ended = await roll.go("after a look")
    assert ended.outcome == "done", ended.why
    assert len(roll.pauses) == 1, "the same regression paused the run again"


@virtual
async def test_monitoring_outage_pauses_the_run_without_reporting_a_regression() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.down = True
    ended = await roll.go()
    assert ended.outcome == "paused"
    assert "unavailable for 20 min" in ended.why
    assert "cannot be reached" in ended.why
    told = next(e.why for e in roll.events if isinstance(e, HealthChecksEvaluated))
    assert "Meanwhile, etcd and control plane steps continue" in told
    assert "The run pauses after 20 min without metrics." in told
    assert roll.swapped <= 1
    resume(roll.cluster)
    assert (await roll.go("after a look")).outcome == "done"


@virtual
async def test_next_node_waits_while_the_monitoring_pod_is_rescheduled() -> None:
    roll = MonitoredUpgrade()

    class Moves(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "cordon" and effect.target == "worker-2":
                roll.metrics.back_at = roll.cluster.world.now + 420.0

    ended = await roll.go(hook=Moves())
    assert roll.metrics.back_at
    assert ended.outcome == "done", ended.why
    begun = next(
        e for e in roll.events if isinstance(e, StepStarted) and "/upgrade/worker-3" in e.step
    )
    assert begun.at > roll.metrics.back_at


@virtual
async def test_missing_data_blocks_the_soak_until_an_operator_resumes() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.empty = True
    ended = await roll.go()
    assert ended.outcome == "paused"
    assert roll.swapped == 1
    assert "missing data never counts as a pass" in ended.why
    assert "pawl resume" in ended.why
    resume(roll.cluster)
    assert (await roll.go("after a look")).outcome == "done"


@virtual
async def test_advisory_checks_do_not_pause_the_run() -> None:
    roll = MonitoredUpgrade(held="the gates have not been proven.")
    roll.metrics.latency_on_new = 1.6
    ended = await roll.go()
    assert ended.outcome == "done"
    assert roll.pauses == []
    judged = [e for e in roll.events if isinstance(e, HealthChecksEvaluated)]
    failing = [e.failed for e in judged if e.failed]
    assert len(failing) > 5
    kept = [e for e in roll.events if isinstance(e, Evidence) and e.name == "gates"]
    assert len(kept) <= len({key for keys in failing for key in keys}) + 1, (
        "evidence stored on every poll"
    )


@virtual
async def test_bug_in_metric_collection_pauses_the_run_without_failing_a_step() -> None:
    roll = MonitoredUpgrade()

    async def mistaken(query: str, at: float) -> None:
        raise IndexError("tuple index out of range")

    roll.metrics.query = mistaken  # type: ignore[assignment,method-assign]
    ended = await roll.go()
    assert ended.outcome == "paused"
    assert "a bug in pawl: IndexError" in ended.why


@virtual
async def test_only_nodes_are_rolled_back_after_a_failed_check() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.latency_on_new = 1.6
    assert (await roll.go()).outcome == "paused"
    view = read_run_state(roll.cluster.journal, RUN)
    assert view.paused_by == "gates"
    assert view.gates is not None
    assert view.gates.failed
    found = await find_rollback_options(roll.cluster.session(), RUN)
    back = await plan_node_rollback(found, roll.cluster.session())
    assert {s.phase for s in back.steps} <= {"nodes", "verify"}
    session = roll.session("back")
    ended = await drive(roll.cluster, back, run="run-back", session=session, holder="back")
    assert ended.outcome == "done", ended.why
    watched = [
        e for e in roll.cluster.journal.events("run-back") if isinstance(e, HealthChecksStarted)
    ]
    assert [e.blocking for e in watched] == [False], "checks must not block a rollback"
    assert roll.swapped == 0
    nothing = RollbackOptions(
        plan=found.plan, view=found.view, state=found.state, paths=(), made={}
    )
    with pytest.raises(Refused, match="PAWL-P008 No node has been changed"):
        await plan_node_rollback(nothing, roll.cluster.session())


@virtual
async def test_report_shows_the_metric_check_results() -> None:
    roll = MonitoredUpgrade()
    roll.metrics.latency_on_new = 1.6
    await roll.go()
    made = report.build(roll.plan, roll.events, None)
    assert made.gates is not None
    assert made.gates.verdict == "fail"
    assert "| http-latency | shop/DaemonSet/web | fail |" in markdown.render(made)
    page = html.render(made)
    assert "<h2>Metric checks: fail" in page
    assert page.count("<polyline") >= 2


@virtual
async def test_no_metrics_are_queried_when_checks_are_disabled() -> None:
    roll = MonitoredUpgrade()
    session = roll.cluster.session("me")
    ended = await drive(roll.cluster, roll.plan, session=session)
    assert ended.outcome == "done"
    assert roll.metrics.queries == 0
