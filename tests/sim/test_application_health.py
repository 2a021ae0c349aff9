"""Application regressions pause a run at soaks, points of no return, drains and verification."""

from collections.abc import Callable
from functools import partial
from math import inf

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import abort, accept_regressions
from pawl.core.engine.run_journal import RunListener, read_run_state
from pawl.core.engine.runner import StopRequest
from pawl.core.model.actions import (
    Finalization,
    FinalizeApiServer,
    Soak,
    UpgradeNode,
    VerifyUpgrade,
)
from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.events import (
    AnyEvent,
    CoverageChanged,
    RunEnded,
    StepDone,
    StepStarted,
    of_type,
    outages,
)
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import SoakConfig, TimeoutConfig
from pawl.core.model.settings.probes import ProbesConfig, ServiceProbe
from pawl.core.planning.rollback.advice import rollback_advice
from pawl.core.report.incidents import incidents
from pawl.core.report.report import build
from pawl.core.steps.patience import CHECK_INTERVAL_SECONDS
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import SimService
from pawl.simulator.kubernetes.pods import DaemonSet, Deployment
from support.sim.add_ons import CILIUM, INGRESS, with_add_ons
from support.sim.churn import assert_churn_causes_no_pause
from support.sim.clusters import CONTROL_PLANE, ETCD, FAST_POLICY, prepare_node_upgrade
from support.sim.harness import (
    RUN,
    Crash,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
)
from support.sim.prober import RunningProber
from support.sim.rollback import roll_back

APP, SERVICE, METRICS = "dev/Deployment/app", "dev/Service/app", "v1beta1.metrics.k8s.io"
CNI = Target(kubernetes="1.36.0")


def cluster_with(app: Deployment | None = None, **shape: int) -> SimCluster:
    """Return a cluster with a Ready application, its Service, a DaemonSet and an APIService."""
    policy = replace(FAST_POLICY, recovery_timeout=200.0, timeouts=TimeoutConfig())
    cluster = SimCluster(policy=policy, **shape)  # type: ignore[arg-type]
    world = cluster.world
    world.pods.deployments.append(app or Deployment("dev", "app", replicas=3))
    world.pods.daemons.append(DaemonSet("kube-system", "logs"))
    world.services.append(SimService("app", APP))
    world.api_services[METRICS] = ""
    world.settle()
    for pod in world.pods.pods.values():
        pod.ready_at = 0.0
    return cluster


def fail(cluster: SimCluster, seconds: float = inf, count: int | None = None) -> None:
    """Make `count` pods of the application, or all of them, unready for `seconds`."""
    world = cluster.world
    for pod in [p for p in world.pods.pods.values() if p.namespace == "dev"][:count]:
        pod.ready_at, pod.running = world.now + seconds, True
    world.later(seconds, lambda: None)
    world.settle()


class AtStep(RunListener):
    """Calls `act` once, when the first step with an action of this kind starts."""

    def __init__(self, plan: Plan, kind: type, act: Callable[[], object]) -> None:
        self.step = next(s.id for s in plan.steps if isinstance(s.action, kind))
        self._act = act

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, StepStarted) and (event.step, event.attempt) == (self.step, 1):
            self._act()


async def run_with(cluster: SimCluster, plan: Plan, act: Callable[[], object]) -> RunEnded:
    return await run_plan(cluster, plan, listener=AtStep(plan, Soak, act))


def regressions(cluster: SimCluster) -> dict[str, int]:
    return read_run_state(cluster.journal, RUN).regressions


def crash() -> None:
    raise Crash


@pytest.mark.parametrize("lead", [0.5, 1.5, 3.0])
@virtual
async def test_outage_that_begins_just_before_a_run_stops_is_recorded(lead: float) -> None:
    cluster, stop = cluster_with(), StopRequest()
    plan = build_plan(cluster, CONTROL_PLANE)

    def fail_and_stop() -> None:
        cluster.world.later(1, lambda: stop.request("Ctrl-C."))  # The soak stops at its next check.
        cluster.world.later(CHECK_INTERVAL_SECONDS - lead, lambda: fail(cluster))

    result = await run_plan(cluster, plan, stop=stop, listener=AtStep(plan, Soak, fail_and_stop))

    assert result.outcome == "interrupted"
    assert {outage.subject for outage in outages(cluster.journal.events(RUN))} == {APP, SERVICE}


@virtual
async def test_cni_upgrade_that_breaks_an_api_service_pauses_and_can_be_rolled_back() -> None:
    cluster = with_add_ons(cluster_with(), CILIUM)
    plan, apis = build_plan(cluster, CNI), cluster.world.api_services
    result = await run_with(cluster, plan, lambda: apis.update({METRICS: "FailedDiscoveryCheck"}))
    assert result.outcome == "paused"
    assert f"APIService/{METRICS} is unavailable (FailedDiscoveryCheck)" in result.why
    assert "A rollback is available" in result.why
    cluster.world.later(5, lambda: fail(cluster))
    await roll_back(cluster)
    assert [o.ended for o in outages(cluster.journal.events("run-back"))] == [None, None]


@pytest.mark.parametrize(
    ("error", "starts_in", "seconds", "paused_for"),
    [
        pytest.param("timeout", 10, inf, {"service web": 0}, id="keeps failing"),
        pytest.param(None, 10, inf, {"service web": 0}, id="no results"),
        pytest.param("timeout", 30, 30, {}, id="recovers"),
        pytest.param("timeout", -100, inf, {}, id="already failing"),
    ],
)
@virtual
async def test_soak_of_a_cni_upgrade_uses_the_probed_services(
    error: str | None, starts_in: float, seconds: float, paused_for: dict[str, int]
) -> None:
    cluster = with_add_ons(cluster_with(), CILIUM)
    probes = ProbesConfig(services=(ServiceProbe(name="web", node_port=30080),))
    cluster.config = replace(cluster.config, probes=probes)
    session, start = cluster.session(), cluster.world.now + starts_in
    prober = RunningProber(cluster.world, lambda at: error if 0 < at - start < seconds else "")
    session.prober = prober  # type: ignore[assignment]
    result = await run_plan(cluster, build_plan(cluster, CNI), session=session)
    assert (result.outcome, regressions(cluster)) == (
        "paused" if paused_for else "done",
        paused_for,
    )


async def run_probed(cluster: SimCluster, plan: Plan, prober: RunningProber) -> RunEnded:
    session = cluster.session()
    session.prober = prober  # type: ignore[assignment]
    return await run_plan(cluster, plan, session=session)


@pytest.mark.parametrize(
    ("probe", "error", "paused_for"),
    [
        ("api new", "status 500", {"Kubernetes API": 0}),
        ("etcd", "timeout", {"etcd": 0}),
        pytest.param("etcd", None, {}, id="suspended writes"),
    ],
)
@virtual
async def test_soak_uses_the_api_and_etcd_probes(
    probe: str, error: str | None, paused_for: dict[str, int]
) -> None:
    cluster = with_add_ons(cluster_with(), CILIUM)
    start = cluster.world.now + 10
    prober = RunningProber(cluster.world, lambda at: error if at > start else "", probe)
    result = await run_probed(cluster, build_plan(cluster, CNI), prober)
    assert (result.outcome == "done", regressions(cluster)) == (not paused_for, paused_for)


@pytest.mark.parametrize("end", ["stop", "crash"])
@virtual
async def test_crashed_prober_pauses_a_soak_and_a_stopped_one_is_noted(end: str) -> None:
    cluster = with_add_ons(cluster_with(), CILIUM)
    prober = RunningProber(cluster.world, lambda _: "")
    cluster.world.later(10, lambda: prober.calls.append(end))
    await run_probed(cluster, build_plan(cluster, CNI), prober)
    assert regressions(cluster) == ({"the prober": 0} if end == "crash" else {})
    notes = [e.note for e in cluster.journal.events(RUN) if isinstance(e, StepDone)]
    assert any("the prober has stopped" in note for note in notes) is (end == "stop")


@virtual
async def test_failed_requests_during_an_announced_api_outage_do_not_pause() -> None:
    cluster = cluster_with(control_planes=1)
    world, stops = cluster.world, list[float]()
    world.on("after", "stop", "cp-1/kube-apiserver", lambda w: stops.append(w.now))
    prober = RunningProber(
        world, lambda at: "refused" if any(0 < at - s < 80 for s in stops) else "", "api new"
    )
    result = await run_probed(cluster, build_plan(cluster, CONTROL_PLANE), prober)
    assert (result.outcome, bool(stops)) == ("done", True), result.why


@pytest.mark.parametrize("kind", [Soak, Finalization, UpgradeNode, VerifyUpgrade])
@virtual
async def test_outage_that_began_between_two_processes_pauses_each_checkpoint(kind: type) -> None:
    cluster = cluster_with()
    plan = build_plan(cluster, prepare_node_upgrade(cluster) if kind is UpgradeNode else ETCD)
    at_step = AtStep(plan, kind, crash)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, listener=at_step)
    fail(cluster)
    result = await run_plan(cluster, plan)
    assert (result.outcome, regressions(cluster)) == ("paused", {APP: 0, SERVICE: 0})
    assert f"{APP} has 0 of 3 pods Ready" in result.why
    assert not read_run_state(cluster.journal, RUN).step(at_step.step).done
    assert "cordon" not in {change.verb for change in cluster.world.changes}


@virtual
async def test_run_does_not_complete_before_a_slow_node_bound_pod_is_ready() -> None:
    app = Deployment("dev", "app", replicas=1, surges=False, volume_node="worker-3", starts=90.0)
    cluster = cluster_with(app)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why
    (pod,) = cluster.world.pods.pods_of(app)
    assert pod.ready_at < result.at
    found = {o.subject: (o.ended, o.expected) for o in outages(cluster.journal.events(RUN))}
    assert found == dict.fromkeys((APP, SERVICE), (pytest.approx(pod.ready_at, abs=1), ""))


@virtual
async def test_verification_does_not_pass_while_a_drained_statefulset_is_down() -> None:
    store = Deployment("dev", "store", 1, kind="StatefulSet", volumes=("worker-3",), service=True)
    cluster = cluster_with(store)
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    pods = cluster.world.pods
    at_step = AtStep(plan, VerifyUpgrade, crash)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, listener=at_step)
    store.starts = inf
    pods.end(pods.pods_of(store)[0].uid)
    assert (await run_plan(cluster, plan)).outcome == "paused"
    assert regressions(cluster) == {store.key: 0, "dev/Service/store": 0}


@virtual
async def test_service_without_a_primary_is_journaled_although_all_pods_are_ready() -> None:
    cluster = cluster_with()
    world, began = cluster.world, []

    def switch_over() -> None:
        began.append(world.now + 1)
        world.later(1, lambda: setattr(world.services[0], "pods", ()))
        world.later(12, lambda: setattr(world.services[0], "pods", None))

    assert (await run_with(cluster, build_plan(cluster, ETCD), switch_over)).outcome == "done"
    (outage,) = outages(cluster.journal.events(RUN))
    assert (outage.subject, outage.workloads, outage.expected) == (SERVICE, (APP,), "")
    assert (outage.started, outage.ended) == pytest.approx((began[0], began[0] + 11), abs=1.5)


@virtual
async def test_only_an_acceptance_with_a_reason_continues_a_run() -> None:
    cluster = cluster_with()
    plan, session = build_plan(cluster, ETCD), cluster.session()
    await run_with(cluster, plan, lambda: fail(cluster, count=1))
    resume(cluster)
    with pytest.raises(Refused):
        accept_regressions(session, RUN, by="ana", why="in advance")
    assert ((await run_plan(cluster, plan)).outcome, regressions(cluster)) == ("paused", {APP: 2})
    with pytest.raises(PawlError, match="--reason"):
        accept_regressions(session, RUN, by="ana", why=" ")
    assert accept_regressions(session, RUN, by="ana", why="one bad disk") == (APP,)

    fail(cluster)  # The acceptance does not cover a worse state.
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "paused"
    assert accept_regressions(session, RUN, by="ana", why="unused") == (APP, SERVICE)
    resume(cluster)
    assert (await run_plan(cluster, plan)).outcome == "done"
    assert [o.ended for o in outages(cluster.journal.events(RUN))] == [None, None]


@virtual
async def test_pods_that_are_killed_and_replaced_during_a_soak_are_not_a_regression() -> None:
    app = Deployment("dev", "app", replicas=3, starts=20.0)
    cluster = cluster_with(app)
    pods, killed = cluster.world.pods, list[str]()

    def kill() -> None:
        killed.extend(pod.uid for pod in pods.pods_of(app)[:2] if pods.end(pod.uid))

    result = await run_with(cluster, build_plan(cluster, prepare_node_upgrade(cluster)), kill)
    assert (result.outcome, len(killed)) == ("done", 2)
    assert outages(cluster.journal.events(RUN)) == []


@virtual
async def test_regression_does_not_block_an_abort() -> None:
    cluster = cluster_with()
    plan = build_plan(cluster, prepare_node_upgrade(cluster))
    assert (await run_with(cluster, plan, lambda: fail(cluster))).outcome == "paused"
    abort(cluster.session(), by="ana")
    assert (await run_plan(cluster, plan)).outcome == "aborted"


@virtual
async def test_unreadable_applications_do_not_pass_a_soak() -> None:
    cluster = cluster_with()
    silent = cluster.world.silent
    result = await run_with(cluster, build_plan(cluster, ETCD), lambda: silent.add("watches"))
    assert result.outcome == "paused"
    assert "application health cannot be read: the API refuses watches." in result.why
    records = [event.coverage for event in of_type(cluster.journal.events(RUN), CoverageChanged)]
    assert [bool(record.error) for record in records] == [False, True]


@pytest.mark.parametrize(
    ("servers", "seconds", "outcome"), [(1, 150, "done"), (1, inf, "paused"), (3, 150, "paused")]
)
@virtual
async def test_operator_has_time_to_restart_only_after_an_announced_api_outage(
    servers: int, seconds: float, outcome: str
) -> None:
    cluster = cluster_with(control_planes=servers)
    cluster.world.on("after", "stop", "cp-1/kube-apiserver", lambda _: fail(cluster, seconds))
    assert (await run_plan(cluster, build_plan(cluster, CONTROL_PLANE))).outcome == outcome
    assert {bool(o.expected) for o in outages(cluster.journal.events(RUN))} == {outcome == "done"}


@virtual
async def test_crash_loop_after_finalization_is_one_outage_that_points_at_finalization() -> None:
    cluster = cluster_with(control_planes=1)
    cluster.config = replace(
        cluster.config, policy=replace(cluster.config.policy, soak=SoakConfig())
    )
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    soaks = [s.seconds for s in plan.steps if isinstance(s.action, Soak) and s.phase != "nodes"]
    assert soaks == [450, 450]

    def start_crash_loop() -> None:
        for at, seconds in ((2, 5), (15, 10), (70, 20), (100, inf)):
            cluster.world.later(at, partial(fail, cluster, seconds))

    listener = AtStep(plan, FinalizeApiServer, start_crash_loop)
    result = await run_plan(cluster, plan, listener=listener)
    assert f"The last change before the regression began was {listener.step}." in result.why
    assert "cordon" not in {change.verb for change in cluster.world.changes}
    report = build(plan, cluster.journal.events(RUN), None)
    (row,) = (row for row in report.applications if row.application == APP)
    assert (row.result, row.is_ongoing, row.last_change) == ("unannounced", True, listener.step)
    assert f"{APP} has 0 of 3 pods Ready" in report.verdict.summary

    assert "`pawl run`" in report.incidents[-1].detail
    resume(cluster)
    assert f"began was {listener.step}." in (await run_plan(cluster, plan)).why
    old, new = (i for i in incidents(plan, cluster.journal.events(RUN)) if i.kind == "pause")
    assert ("`pawl" in old.detail, "`pawl" in new.detail, APP in old.detail) == (False, True, True)


@virtual
async def test_rollback_of_the_suspected_change_is_offered_before_cheaper_ones() -> None:
    cluster = with_add_ons(cluster_with(), CILIUM)
    plan = build_plan(cluster, Target(kubernetes="1.36.1"))
    assert (await run_plan(cluster, plan)).outcome == "done"
    view = read_run_state(cluster.journal, RUN)
    assert "cilium" not in rollback_advice(plan, view, cluster.state())
    install = next(s.id for s in plan.steps if s.id.endswith("/install"))
    view = replace(view, regression_began=view.step(install).ended_at)
    assert "cilium is rolled back" in rollback_advice(plan, view, cluster.state())


@pytest.mark.parametrize("seed", range(4))
@virtual
async def test_ordinary_churn_does_not_pause_a_run(seed: int) -> None:
    await assert_churn_causes_no_pause(seed)


def disconnect_service(cluster: SimCluster) -> None:
    """Make the application's Service select no pods."""
    cluster.world.services[0].pods = ()
    cluster.world.settle()


@pytest.mark.parametrize("fault", [fail, disconnect_service])
@virtual
async def test_add_on_that_fails_after_later_steps_gets_advice_for_its_own_upgrade(
    fault: Callable[[SimCluster], None],
) -> None:
    cluster = with_add_ons(
        cluster_with(), replace(INGRESS, workload=APP, version="", versions={"1.37": "2.0.0"})
    )
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(
        cluster, plan, listener=AtStep(plan, UpgradeNode, partial(fault, cluster))
    )
    assert result.outcome == "paused"
    assert "The last change before the regression began was nodes/" in result.why
    assert (
        "itself upgraded in add-ons/app-2.0.0/install. To review its rollback, run "
        "`pawl rollback --only add-ons`."
    ) in result.why
    back = await roll_back(cluster, only=("add-ons",))
    assert [s.action.changed_add_ons for s in back.steps if s.action.changed_add_ons] == [(APP,)]
