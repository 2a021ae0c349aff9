"""Tests that metric checks stop a rolling upgrade only for regressions on upgraded nodes."""

from collections.abc import Callable, Sequence
from itertools import pairwise
from math import inf

import anyio
import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import accept_regressions
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan_with_state
from pawl.app.reporting.report import promotion_blocker
from pawl.app.rollback import plan_node_rollback
from pawl.app.runs.execution import execute_plan
from pawl.app.runs.packs import OutcomeRecorder, record_outcomes, require_approved_faults
from pawl.app.runs.progress import Progress, RunResult
from pawl.core.engine.effects import Effect, EffectHook, NoHook
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions import Soak
from pawl.core.model.errors import Refused
from pawl.core.model.events import (
    AnyEvent,
    HealthChecksEvaluated,
    HealthChecksStarted,
    MetricResults,
    Paused,
    RunEnded,
    StepDone,
    StepStarted,
    Waiting,
    of_type,
)
from pawl.core.model.plan import Target
from pawl.core.model.settings.metrics import MetricsConfig
from pawl.core.model.settings.policy import (
    LimitConfig,
    MetricChecksPolicy,
    PolicyConfig,
    SoakConfig,
)
from pawl.core.model.verification import MetricResult, Outcome
from pawl.core.report import html, markdown, report
from pawl.core.report.runbook import render_runbook
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.evaluation import evaluate_checks
from pawl.core.verify.analysis.pack import Check, CommandResult, Pack
from pawl.core.verify.analysis.series import MetricComparison
from pawl.core.verify.checks.collector import MetricsCollector
from pawl.core.verify.checks.monitor import MetricCheckSetup
from pawl.core.verify.checks.pack_runner import PackRunner
from pawl.simulator.cluster import SimCluster, SimSession
from pawl.simulator.journal import MemoryJournal
from support.groups import replacing
from support.sim.clusters import fast_cluster, prepare_node_upgrade
from support.sim.harness import RUN, Crash, build_plan, resume, run_plan, virtual
from support.sim.metrics_server import SimMetrics

POLICY = PolicyConfig(
    approvals=(),
    soak=SoakConfig(etcd=20.0, control_plane=20.0, node=300.0),
    metric_checks=MetricChecksPolicy(soak_extension=1200.0),
)


async def evaluate_inline(sides: Sequence[MetricComparison]) -> tuple[MetricResult, ...]:
    """Evaluate without a worker thread, because threads do not run in virtual time."""
    return evaluate_checks(sides)


class MonitoredUpgrade:
    """An upgrade from 1.36 to 1.37 with metric checks, of only the nodes or of a given cluster."""

    def __init__(
        self,
        workers: int = 4,
        held: str = "",
        policy: PolicyConfig = POLICY,
        strategy: str = "in-place",
        cluster: SimCluster | None = None,
    ) -> None:
        self.cluster = cluster or SimCluster(workers=workers, policy=policy)
        metrics = MetricsConfig(url="http://sim")
        self.cluster.config = replace(self.cluster.config, metrics=metrics)
        target = Target(kubernetes="1.37.0")
        if cluster is None:
            target = replacing(prepare_node_upgrade(self.cluster), method=strategy)
        self.plan = build_plan(self.cluster, target)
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

    async def run(self, name: str = "me", hook: EffectHook | None = None) -> RunEnded:
        session = self.session(name)
        return await run_plan(self.cluster, self.plan, session=session, holder=name, hook=hook)

    @property
    def events(self) -> tuple[AnyEvent, ...]:
        return self.cluster.journal.events(RUN)

    @property
    def upgraded_node_count(self) -> int:
        return sum(n.kubelet == "1.37.0" for n in self.cluster.world.nodes.values())

    @property
    def pauses(self) -> list[str]:
        return [e.why for e in self.events if isinstance(e, Paused)]


@virtual
async def test_healthy_upgrade_passes_metric_checks_between_all_batches() -> None:
    upgrade = MonitoredUpgrade()
    result = await upgrade.run()
    assert result.outcome == "done", result.why
    assert upgrade.pauses == []
    done = [e for e in upgrade.events if isinstance(e, StepDone) and "/upgrade/" in e.step]
    assert len(done) == 4
    for earlier, later in pairwise(done[1:]):
        between = [
            e.verdict
            for e in upgrade.events
            if isinstance(e, HealthChecksEvaluated) and earlier.at < e.at < later.at
        ]
        assert "pass" in between, (earlier.step, later.step)


def soaks(upgrade: MonitoredUpgrade) -> list[str]:
    return [s.id for s in upgrade.plan.steps if isinstance(s.action, Soak)]


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_last_nodes_are_evaluated_before_the_run_completes(strategy: str) -> None:
    @virtual
    async def scenario() -> None:
        upgrade = MonitoredUpgrade(strategy=strategy)
        upgrade.metrics.since = upgrade.cluster.world.now - 7200
        assert soaks(upgrade) == ["nodes/1.37.0/default/soak", "nodes/1.37.0/soak"]
        result = await upgrade.run()
        assert result.outcome == "done", result.why
        assert upgrade.pauses == []
        assert upgrade.upgraded_node_count == 4
        soaked = next(
            e for e in upgrade.events if isinstance(e, StepDone) and e.step == soaks(upgrade)[1]
        )
        evaluations = [
            e for e in upgrade.events if isinstance(e, HealthChecksEvaluated) and e.at <= soaked.at
        ]
        assert evaluations[-1].verdict == "pass"

    scenario()


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_latency_regression_on_only_the_last_node_is_detected(strategy: str) -> None:
    @virtual
    async def scenario() -> None:
        upgrade = MonitoredUpgrade(strategy=strategy)
        last = "default-new-4" if strategy == "replace" else "worker-4"
        upgrade.metrics.latency_on_new, upgrade.metrics.worse = 1.6, last
        result = await upgrade.run()
        assert result.outcome == "paused", result.why
        assert upgrade.upgraded_node_count == 4
        assert "http latency of shop/DaemonSet/web is 1" in result.why
        assert last in result.why

    scenario()


@virtual
async def test_metrics_that_disappear_with_the_last_node_pause_the_final_soak() -> None:
    upgrade = MonitoredUpgrade()

    class LoseMetrics(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "uncordon" and effect.target == "worker-4":
                upgrade.metrics.empty = True

    result = await upgrade.run(hook=LoseMetrics())
    assert (result.outcome, upgrade.upgraded_node_count) == ("paused", 4)
    assert "missing data never counts as a pass" in result.why


@virtual
async def test_final_soak_is_omitted_if_it_is_zero_or_checks_are_off() -> None:
    none = replace(POLICY, soak=replace(POLICY.soak, node=0.0))
    off = replace(POLICY, metric_checks=MetricChecksPolicy(mode="off"))
    assert [len(soaks(MonitoredUpgrade(policy=p))) for p in (POLICY, none, off)] == [2, 1, 1]
    unmeasured = SimCluster(policy=POLICY)
    plan = build_plan(unmeasured, prepare_node_upgrade(unmeasured))
    assert sum(isinstance(s.action, Soak) for s in plan.steps) == 1


@virtual
async def test_latency_regression_on_the_canary_pauses_the_run_and_offers_a_rollback() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.latency_on_new = 1.6
    result = await upgrade.run()
    assert result.outcome == "paused"
    assert upgrade.upgraded_node_count == 1, "only the canary should be upgraded"
    assert "http latency of shop/DaemonSet/web is 1" in result.why
    assert "on old nodes (+" in result.why
    assert (
        "A rollback is available: Nodes are drained again and rolled back to kubelet 1.36.0"
        in result.why
    )
    assert "pawl rollback" in result.why
    evidence = of_type(upgrade.events, MetricResults)
    assert evidence
    assert "http-latency" in {result.check for result in evidence[0].evaluation.results}


@virtual
async def test_soak_waits_for_a_slow_evaluation() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.latency_on_new = 1.6

    class SlowMetrics(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "uncordon":
                upgrade.metrics.takes = 60.0

    result = await upgrade.run(hook=SlowMetrics())
    evaluations = [e.at for e in upgrade.events if isinstance(e, HealthChecksEvaluated)]
    assert max(later - earlier for earlier, later in pairwise(evaluations)) > POLICY.soak.node
    assert result.outcome == "paused", result.why
    assert upgrade.upgraded_node_count == 1, "only the canary should be upgraded"


@virtual
async def test_progress_of_an_extended_soak_ends_at_100_percent() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.takes = 60.0
    await upgrade.run()
    messages = [e.why.split() for e in of_type(upgrade.events, Waiting)]
    assert max(int(words[1]) for words in messages if words[0] == "soaking:") == 100


@virtual
async def test_takeover_ignores_the_clock_skew_of_the_previous_runner() -> None:
    """Regression test: the crashed runner's clock was two hours ahead, so its journal entries
    seemed newer than every observation and the remaining nodes waited for two hours."""

    class CrashingJournal(MemoryJournal):
        def append(self, event: AnyEvent) -> AnyEvent:
            event = super().append(event)
            if isinstance(event, StepDone) and event.step.endswith("upgrade/worker-2"):
                raise Crash
            return event

    upgrade = MonitoredUpgrade(policy=replace(POLICY, limits=LimitConfig(clock_offset=1e9)))
    upgrade.cluster.journal = CrashingJournal()
    first = upgrade.session("first")
    first.process.clock.offset = 7200.0
    with pytest.raises(Crash):
        await run_plan(upgrade.cluster, upgrade.plan, session=first, holder="first")
    began = anyio.current_time()
    result = await upgrade.run("second")
    assert result.outcome == "done", result.why
    assert anyio.current_time() - began < 600.0


@virtual
async def test_failed_check_needs_an_acceptance() -> None:
    upgrade = MonitoredUpgrade(workers=3)
    upgrade.metrics.latency_on_new = 1.6
    assert f"`pawl approve {RUN} --reason REASON`" in (await upgrade.run()).why
    started = len(of_type(upgrade.events, StepStarted))
    resume(upgrade.cluster)
    assert (await upgrade.run("resumed")).outcome == "paused"
    assert len(of_type(upgrade.events, StepStarted)) == started
    accepted = accept_regressions(upgrade.cluster.session(), RUN, by="ada", why="It is known.")
    assert any("http-latency" in key for key in accepted)
    resume(upgrade.cluster)
    result = await upgrade.run("accepted")
    assert result.outcome == "done", result.why
    assert len(upgrade.pauses) == 2, "the accepted regression paused the run again"


@pytest.mark.parametrize("remedy", ["repair", "no metrics"])
@virtual
async def test_failed_check_needs_no_acceptance_once_it_is_gone(remedy: str) -> None:
    upgrade = MonitoredUpgrade(workers=2)
    upgrade.metrics.latency_on_new = 1.6
    assert (await upgrade.run()).outcome == "paused"
    upgrade.metrics.latency_on_new = 1.0
    resume(upgrade.cluster)
    session = upgrade.session("b") if remedy == "repair" else upgrade.cluster.session("b")
    result = await run_plan(upgrade.cluster, upgrade.plan, session=session, holder="b")
    assert result.outcome == "done", result.why


@virtual
async def test_monitoring_outage_pauses_the_run_without_reporting_a_regression() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.down = True
    result = await upgrade.run()
    assert result.outcome == "paused"
    assert "unavailable for 20 min" in result.why
    assert "cannot be reached" in result.why
    reason = next(e.why for e in upgrade.events if isinstance(e, HealthChecksEvaluated))
    assert "Meanwhile, etcd and control plane steps continue" in reason
    assert "The run pauses after 20 min without metrics." in reason
    assert upgrade.upgraded_node_count <= 1
    resume(upgrade.cluster)
    assert (await upgrade.run("resumed")).outcome == "done"


@virtual
async def test_next_node_waits_while_the_monitoring_pod_is_rescheduled() -> None:
    upgrade = MonitoredUpgrade()

    class MoveMonitoring(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "cordon" and effect.target == "worker-2":
                upgrade.metrics.back_at = upgrade.cluster.world.now + 420.0

    result = await upgrade.run(hook=MoveMonitoring())
    assert upgrade.metrics.back_at
    assert result.outcome == "done", result.why
    started = next(
        e for e in upgrade.events if isinstance(e, StepStarted) and "/upgrade/worker-3" in e.step
    )
    assert started.at > upgrade.metrics.back_at


def disrupted(
    upgrade: MonitoredUpgrade, is_down: Callable[[], bool], seconds: float
) -> Callable[[float], float]:
    """Return a metric that is 1 for `seconds` after each time that `is_down` holds, or else 0."""
    world, times = upgrade.cluster.world, list[float]()

    def poll() -> None:
        if is_down():
            times.append(world.now)
        world.later(0.5, poll)

    poll()
    return lambda at: float(any(0 <= at - time < seconds for time in times))


@pytest.mark.parametrize("seconds", [90, inf])
def test_announced_api_outage_fails_a_limit_only_if_the_errors_continue(seconds: float) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, etcd=1, control_planes=1, workers=2, policy=POLICY)
        upgrade, world = MonitoredUpgrade(cluster=cluster), cluster.world
        upgrade.metrics.api_errors = disrupted(
            upgrade, lambda: not world.api_ready("cp-1"), seconds
        )
        result = await upgrade.run()
        if seconds == inf:
            assert "A metric check failed: api errors" in result.why
            assert not {e.step for e in of_type(upgrade.events, StepDone)} & {*soaks(upgrade)}
        else:
            assert (result.outcome, upgrade.pauses) == ("done", [])

    scenario()


@pytest.mark.parametrize(("seconds", "outcome"), [(90, "done"), (inf, "paused")])
def test_daemonset_may_restart_with_its_node_but_must_recover(seconds: float, outcome: str) -> None:
    @virtual
    async def scenario() -> None:
        upgrade = MonitoredUpgrade(workers=2)
        canary = upgrade.cluster.world.nodes["worker-1"]
        restarts = disrupted(upgrade, lambda: canary.unschedulable, seconds)
        upgrade.metrics.restarts = lambda node, at: restarts(at) if node == canary.name else 0.0
        result = await upgrade.run()
        assert result.outcome == outcome, result.why
        assert ("restarts of shop/DaemonSet/web" in result.why) == (outcome == "paused")

    scenario()


@virtual
async def test_existing_problem_is_remembered_if_prometheus_loses_its_data_in_a_drain() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.api_errors = lambda at: 0.05

    class MoveMonitoring(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "cordon" and effect.target == "worker-2":
                metrics = upgrade.metrics
                metrics.back_at = metrics.oldest_sample = upgrade.cluster.world.now + 60.0

    result = await upgrade.run(hook=MoveMonitoring())
    assert upgrade.metrics.oldest_sample
    assert (result.outcome, upgrade.pauses) == ("done", [])


@virtual
async def test_missing_data_blocks_the_soak_until_an_operator_resumes() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.empty = True
    result = await upgrade.run()
    assert result.outcome == "paused"
    assert upgrade.upgraded_node_count == 1
    assert "missing data never counts as a pass" in result.why
    assert "pawl run" in result.why
    resume(upgrade.cluster)
    assert (await upgrade.run("resumed")).outcome == "done"


@virtual
async def test_advisory_checks_do_not_pause_the_run() -> None:
    upgrade = MonitoredUpgrade(held="the gates have not been proven.")
    upgrade.metrics.latency_on_new = 1.6
    result = await upgrade.run()
    assert result.outcome == "done"
    assert upgrade.pauses == []
    evaluations = [e for e in upgrade.events if isinstance(e, HealthChecksEvaluated)]
    failing = [e.failed for e in evaluations if e.failed]
    assert len(failing) > 5
    evidence = of_type(upgrade.events, MetricResults)
    assert len(evidence) <= len({key for keys in failing for key in keys}) + 1, (
        "evidence stored on every poll"
    )


@virtual
async def test_bug_in_metric_collection_pauses_the_run_without_failing_a_step() -> None:
    upgrade = MonitoredUpgrade()

    async def failing_query(query: str, at: float) -> None:
        raise IndexError("tuple index out of range")

    upgrade.metrics.query = failing_query  # type: ignore[assignment,method-assign]
    result = await upgrade.run()
    assert result.outcome == "paused"
    assert "a bug in pawl: IndexError" in result.why


@virtual
async def test_only_nodes_are_rolled_back_after_a_failed_check() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.latency_on_new = 1.6
    assert (await upgrade.run()).outcome == "paused"
    view = read_run_state(upgrade.cluster.journal, RUN)
    assert view.paused_by == "metric-checks"
    assert view.metric_checks is not None
    assert view.metric_checks.failed
    back = await plan_node_rollback(upgrade.cluster.session(), RUN)
    assert {s.phase for s in back.steps} <= {"nodes", "verify"}
    session = upgrade.session("back")
    result = await run_plan(upgrade.cluster, back, run="run-back", session=session, holder="back")
    assert result.outcome == "done", result.why
    started_checks = [
        e for e in upgrade.cluster.journal.events("run-back") if isinstance(e, HealthChecksStarted)
    ]
    assert [e.blocking for e in started_checks] == [False], "checks must not block a rollback"
    assert upgrade.upgraded_node_count == 0
    with pytest.raises(Refused, match="PAWL-P008 No node has been changed"):
        await plan_node_rollback(upgrade.cluster.session(), RUN)


@virtual
async def test_report_shows_the_metric_check_results() -> None:
    upgrade = MonitoredUpgrade()
    upgrade.metrics.latency_on_new = 1.6
    await upgrade.run()
    run_report = report.build(upgrade.plan, upgrade.events, None)
    assert run_report.metric_checks is not None
    assert run_report.metric_checks.verdict == "fail"
    assert "| http-latency | shop/DaemonSet/web | fail |" in markdown.render(run_report)
    page = html.render(run_report)
    assert "<h2>Metric checks: fail" in page
    assert page.count("<polyline") >= 2


@virtual
async def test_no_metrics_are_queried_when_checks_are_disabled() -> None:
    upgrade = MonitoredUpgrade()
    session = upgrade.cluster.session("me")
    result = await run_plan(upgrade.cluster, upgrade.plan, session=session)
    assert result.outcome == "done"
    assert upgrade.metrics.queries == 0


@pytest.mark.parametrize("has_passed", [True, False])
@virtual
async def test_pack_check_that_can_no_longer_run_pauses_the_run(has_passed: bool) -> None:
    cluster = SimCluster()
    session, passed = cluster.session(), Outcome(check="k6", phase="before", verdict="pass", why="")
    record_outcomes(session, RUN, [passed] * has_passed)
    OutcomeRecorder(session, RUN).record(replace(passed, phase="during", verdict="error"))
    assert any(isinstance(e, Paused) for e in cluster.journal.events(RUN)) == has_passed


@virtual
async def test_run_injects_only_the_faults_that_its_plan_shows() -> None:
    async def succeed(_: Check) -> CommandResult:
        return CommandResult(code=0, seconds=0.0)

    pack = Pack(pack="shop", checks=(Check(name="kill", chaos_mesh="kill.yaml"),))
    runner = PackRunner(pack=pack, commands=succeed, manifests={"kill": "one pod"})
    session = SimCluster().session()
    session.pack_runners = (runner,)
    plan, _ = await plan_with_state(session, Goal(kubernetes="1.36.1"))
    assert "after the run: one pod" in render_runbook(plan, lambda *_: "", None)
    require_approved_faults(session, plan)
    session.pack_runners = (replace(runner, manifests={"kill": "all pods"}),)
    with pytest.raises(Refused, match="check shop/kill injects a fault that the plan lacks"):
        await execute_plan(session, plan, RUN, run_packs=True)


@virtual
async def test_crash_between_the_last_step_and_the_post_run_checks_blocks_promotion() -> None:
    class CrashAtEnd(Progress):
        def on_end(self, result: RunResult | None) -> None:
            raise Crash

    async def succeed(_: Check) -> CommandResult:
        return CommandResult(code=0, seconds=0.0)

    pack = Pack(pack="shop", checks=(Check(name="smoke", when=("after",), run=("x",)),))
    session = fast_cluster().session()
    session.pack_runners = (PackRunner(pack=pack, commands=succeed),)
    plan, _ = await plan_with_state(session, Goal(etcd="3.6.14"))
    session.journal.save_plan(plan)
    with pytest.raises(Crash):
        await execute_plan(session, plan, RUN, run_packs=True, progress=CrashAtEnd())
    assert "smoke did not finish" in str(promotion_blocker(session, RUN))
    await execute_plan(session, plan, RUN, run_packs=True)
    assert promotion_blocker(session, RUN) is None
