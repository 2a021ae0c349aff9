"""Tests that a drain moves pods with the planned method, and causes no unannounced downtime."""

from collections.abc import Callable
from math import inf

import pytest
from msgspec.structs import replace

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan_with_state
from pawl.app.reporting.report import report_on
from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION
from pawl.core.engine.effects import Effect
from pawl.core.model.errors import Refused
from pawl.core.model.events import StepDone, Waiting
from pawl.core.model.plan import Plan
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import LimitConfig, TimeoutConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import SimPod
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sim.clusters import prepare_node_upgrade, with_deployments
from support.sim.harness import Crash, plan_with_drain_forecast, resume, run_plan, virtual

WORKERS = ("worker-1", "worker-2", "worker-3")


def cluster_with(*workloads: Deployment, at_once: int = 1, workers: int = 3) -> SimCluster:
    """Return a cluster with the default drain timeout of 15 minutes."""
    cluster = with_deployments(
        *workloads, pace=Pace(), limits=LimitConfig(max_unavailable=at_once), workers=workers
    )
    policy = replace(cluster.config.policy, timeouts=TimeoutConfig())
    cluster.config = replace(cluster.config, policy=policy)
    return cluster


def plan_of(cluster: SimCluster) -> Plan:
    return plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))


async def checked_plan_of(cluster: SimCluster) -> Plan:
    """Return the plan of `pawl plan`, which includes dry runs of the restarts."""
    goal = Goal(kubernetes=prepare_node_upgrade(cluster).kubernetes, only=("nodes",))
    return (await plan_with_state(cluster.session(), goal))[0]


async def complete(cluster: SimCluster, plan: Plan) -> None:
    result = await run_plan(cluster, plan, holder="last")
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why


def times(cluster: SimCluster, verb: str) -> list[float]:
    return [c.at for c in cluster.world.changes if c.verb == verb]


def after_preflight(cluster: SimCluster, change: Callable[[World], None]) -> None:
    cluster.world.on("after", "stage", "worker-1/kubelet 1.37.0", change)


class CrashAfter:
    def __init__(self, name: str) -> None:
        self.name = name

    async def before(self, effect: Effect) -> None:
        return

    async def after(self, effect: Effect) -> None:
        if effect.name == self.name:
            raise Crash


def store(*volumes: str, kind: str = "StatefulSet") -> Deployment:
    return Deployment(
        "shop", "store", len(volumes), kind=kind, volumes=volumes, starts=90.0, service=True
    )


@pytest.mark.parametrize(
    ("replicas", "kind", "at_once"),
    [(2, "StatefulSet", 1), (3, "StatefulSet", 3), (3, "Cluster", 1)],
)
@virtual
async def test_slow_pods_with_local_volumes_are_down_one_at_a_time(
    replicas: int, kind: str, at_once: int
) -> None:
    workload = store(*WORKERS[-replicas:], kind=kind)
    cluster = cluster_with(workload, at_once=at_once)
    plan = plan_of(cluster)
    assert plan.downtime == ()
    assert not [f for f in plan.findings if "run a replica" in f.remedy or "PDB" in f.remedy]
    await complete(cluster, plan)
    assert cluster.world.pods.lowest["store"] == replicas - 1
    (last,) = [
        e
        for e in cluster.journal.entries
        if isinstance(e, StepDone) and e.step.endswith("upgrade/worker-3")
    ]
    assert last.at >= max(p.ready_at for p in cluster.world.pods.pods_of(workload))


@virtual
async def test_resumed_run_counts_the_pod_that_is_still_starting() -> None:
    cluster = cluster_with(Deployment("shop", "store", 3, kind="StatefulSet", starts=90.0))
    for pod in cluster.world.pods.pods.values():
        pod.node = "worker-1"
    plan = plan_of(cluster)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfter("evict"))
    await complete(cluster, plan)
    assert cluster.world.pods.lowest["store"] == 2


@virtual
async def test_broken_replica_neither_stalls_the_run_nor_excuses_a_starting_one() -> None:
    cluster = cluster_with(store(*WORKERS, "lost-node"))
    plan = plan_of(cluster)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfter("uncordon"))
    await complete(cluster, plan)
    assert cluster.world.pods.lowest["store"] == 2


@virtual
async def test_replicas_that_are_all_bound_to_one_node_are_announced_and_evicted() -> None:
    cluster = cluster_with(store("worker-2", "worker-2"))
    plan = plan_of(cluster)
    (down,) = plan.downtime
    assert (down.cause, down.nodes) == ("node-bound", ("worker-2",))
    assert down.seconds > 90.0 + plan.step("nodes/1.37.0/upgrade/worker-2").seconds
    await complete(cluster, plan)


@virtual
async def test_pod_that_does_not_recover_on_its_node_pauses_the_run() -> None:
    workload = store(*WORKERS)
    cluster = cluster_with(workload)
    plan = plan_of(cluster)
    workload.starts = inf
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "shop/StatefulSet/store has not recovered on worker-1" in result.why
    assert len(times(cluster, "evict")) == 1


@pytest.mark.parametrize(("replicas", "minimum", "at_once"), [(1, None, 1), (1, 1, 1), (3, 3, 3)])
@virtual
async def test_restart_changes_neither_pod_owners_nor_the_replica_count(
    replicas: int, minimum: int | None, at_once: int
) -> None:
    """Argo CD prunes pods without an owner, admission policies deny them, and an autoscaler reverts
    a changed replica count. The test runs a controller that does the first and the last."""
    app = Deployment("shop", "app", replicas, minimum, starts=20.0)
    cluster = cluster_with(app, at_once=at_once)
    world = cluster.world

    def reconcile() -> None:
        app.replicas = replicas
        for pod in [p for p in world.pods.pods.values() if not p.owner]:
            world.pods.end(pod.uid)
        world.later(2.0, reconcile)

    reconcile()
    plan = plan_of(cluster)
    assert (plan.rolling_restarts, plan.downtime, plan.temporary_changes) == ((app.key,), (), ())
    await complete(cluster, plan)
    assert world.pods.lowest["app"] == replicas
    assert 1 <= len(times(cluster, "restart")) <= len(WORKERS)


@pytest.mark.parametrize("annotated", [False, True])
@virtual
async def test_replicated_deployment_is_evicted_unless_it_requests_a_restart(
    annotated: bool,
) -> None:
    annotations = {MOVE_ANNOTATION: "restart"} if annotated else {}
    cluster = cluster_with(Deployment("shop", "app", 3, annotations=annotations))
    await complete(cluster, plan_of(cluster))
    assert bool(times(cluster, "restart")) is annotated
    assert cluster.world.pods.lowest["app"] == (3 if annotated else 2)


@virtual
async def test_single_pod_of_an_argo_rollout_is_announced_with_its_dependents() -> None:
    cluster = cluster_with(
        Deployment("shop", "app", 1, kind="Rollout", service=True),
        Deployment("shop", "back", 2, after="Rollout/app"),
        Deployment("shop", "front", 2, after="back"),
    )
    plan = plan_of(cluster)
    (down,) = plan.downtime
    assert (down.workload, down.cause) == ("shop/Rollout/app", "eviction")
    assert down.services == ("shop/Service/app",)
    assert down.dependents == ("shop/Deployment/back", "shop/Deployment/front")
    assert plan.rolling_restarts == ()
    await complete(cluster, plan)


@virtual
async def test_argo_rollout_with_a_strict_pdb_blocks_the_plan() -> None:
    with pytest.raises(Refused, match="Only a Deployment can start a replacement pod first"):
        plan_of(cluster_with(Deployment("shop", "app", 1, 1, kind="Rollout")))


@virtual
async def test_resumed_run_waits_for_its_restart_instead_of_repeating_it() -> None:
    cluster = cluster_with(Deployment("shop", "app", 1, 1, starts=200.0))
    plan = plan_of(cluster)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfter("restart"))
    await complete(cluster, plan)
    assert sum(at < times(cluster, "uncordon")[0] for at in times(cluster, "restart")) == 1
    assert cluster.world.pods.lowest["app"] == 1


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ("full", "is Pending: 0/3 nodes are available"),
        ("standby", "is not Ready"),
        ("image", "ImagePullBackOff"),
        ("reverted", "reverted the restart"),
    ],
)
@virtual
async def test_restart_without_progress_pauses_promptly_with_its_cause(
    fault: str, cause: str
) -> None:
    app = Deployment("shop", "app", 1)
    cluster = cluster_with(app)
    plan, pods = plan_of(cluster), cluster.world.pods

    def interfere(world: World) -> None:
        world.settle()
        for pod in [p for p in pods.pods.values() if p.revision]:
            pod.ready_at, pod.waiting = inf, cause if fault == "image" else ""
        if fault == "reverted":
            app.revision = 0

    pods.full = fault == "full"
    cluster.world.on("after", "restart", "app", interfere)
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert cause in result.why
    assert f"{MOVE_ANNOTATION}=evict" in result.why
    (restarted,) = times(cluster, "restart")
    assert result.at - restarted < (150.0 if fault == "standby" else 80.0)
    assert (pods.lowest["app"], times(cluster, "evict")) == (1, [])
    assert not [n for n in cluster.state().nodes if n.unschedulable]


@virtual
async def test_planned_restart_becomes_an_eviction_only_with_consent() -> None:
    app = Deployment("shop", "app", 1)
    cluster = cluster_with(app)
    plan = plan_of(cluster)
    after_preflight(cluster, lambda _: setattr(app, "surges", False))
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "announces no downtime for it. Its strategy is Recreate" in result.why
    assert times(cluster, "evict") == times(cluster, "restart") == []
    app.annotations[MOVE_ANNOTATION] = "evict"
    resume(cluster)
    await complete(cluster, plan)


@virtual
async def test_deployment_that_was_scaled_down_to_one_pod_is_restarted_and_journaled() -> None:
    app = Deployment("shop", "app", 3)
    cluster = cluster_with(app)
    plan = plan_of(cluster)
    app.replicas = 1
    await complete(cluster, plan)
    assert cluster.world.pods.lowest["app"] == 1
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any("a rolling restart, which differs from the plan" in why for why in waits)


@pytest.mark.parametrize("tolerant", [True, False])
@virtual
async def test_last_pod_after_a_scale_down_stays_only_if_it_tolerates_the_cordon(
    tolerant: bool,
) -> None:
    """The Tigera operator scales Typha to one replica while only two nodes are schedulable."""
    typha = Deployment("net", "typha", 2, service=True, operator="Calico/a", tolerant=tolerant)
    cluster = cluster_with(typha)
    pods, plan = cluster.world.pods, plan_of(cluster)
    kept, surplus = pods.pods_of(typha)

    def scale_down(_: World) -> None:
        typha.replicas = 1
        del pods.pods[surplus.uid]

    kept.node, surplus.node = WORKERS[:2]
    cluster.world.on("after", "cordon", kept.node, scale_down)
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done" if tolerant else "paused", [])
    assert (pods.pods_of(typha), times(cluster, "evict")) == ([kept], [])


@pytest.mark.parametrize("switches", [True, False])
@virtual
async def test_operator_moves_after_the_switchover_that_the_cordon_starts(switches: bool) -> None:
    """Without a switchover, the operator moves after a bounded wait."""
    database = Deployment("db", "pg", 2, kind="Cluster")
    operator = Deployment("system", "pg-operator", 1)
    cluster = cluster_with(database, operator)
    pods = cluster.world.pods
    old, new = pods.pods_of(database)
    old.primary, pods.pods_of(operator)[0].node = True, old.node
    plan = plan_of(cluster)
    assert [(d.workload, d.cause) for d in plan.downtime] == [(database.key, "switchover")]
    assert any("up to 2 switchovers" in f.message for f in plan.findings)

    def switch(world: World) -> None:
        old.primary = False
        world.later(20.0, lambda: setattr(new, "primary", switches))

    cluster.world.on("after", "cordon", old.node, switch)
    await complete(cluster, plan)
    waited = times(cluster, "restart")[0] - times(cluster, "cordon")[0]
    assert 20.0 <= waited < 25.0 if switches else 120.0 <= waited < 140.0


@virtual
async def test_workflow_pod_that_is_not_ready_does_not_stall_the_drain() -> None:
    cluster = cluster_with()

    def start_workflow(world: World) -> None:
        for node, ready_at in (("worker-1", 0.0), ("worker-2", inf)):
            world.pods.pods[node] = SimPod("ci", node, node, node, "Workflow/build", ready_at)

    after_preflight(cluster, start_workflow)
    await complete(cluster, plan_of(cluster))
    assert len(times(cluster, "evict")) == 2


@virtual
async def test_denied_restart_is_planned_as_an_announced_eviction() -> None:
    app = Deployment("shop", "app", 1, service=True, restart_denial="only Argo CD may edit this")
    cluster = cluster_with(app)
    plan = await checked_plan_of(cluster)
    (found,) = [f for f in plan.findings if f.code == "PAWL-W113"]
    assert "only Argo CD may edit this" in found.message
    assert (plan.rolling_restarts, [d.cause for d in plan.downtime]) == ((), ["eviction"])
    await complete(cluster, plan)


@virtual
async def test_denied_restart_with_a_strict_pdb_blocks_the_plan() -> None:
    with pytest.raises(Refused, match=r"PAWL-W101 .* rejects a rolling restart: frozen"):
        await checked_plan_of(cluster_with(Deployment("a", "b", 1, 1, restart_denial="frozen")))


@pytest.mark.parametrize(
    ("new_pod", "outcome", "results"),
    [("ready", "done", set()), ("standby", "done", {"announced"}), ("crashing", "paused", set())],
)
@virtual
async def test_leader_is_evicted_only_if_its_replacement_is_on_standby(
    new_pod: str, outcome: str, results: set[str]
) -> None:
    app = Deployment("shop", "app", 1, service=True, elects_leader=True)
    cluster = cluster_with(app)
    plan, world = await checked_plan_of(cluster), cluster.world
    assert "PAWL-W124" in {f.code for f in plan.findings}

    def elect() -> None:
        leader, *others = world.pods.pods_of(app)
        leader.ready_at = min(leader.ready_at, world.now + 15)
        for pod in others if new_pod != "ready" else ():
            is_backing_off = new_pod == "crashing" and world.now % 30 < 20
            pod.ready_at, pod.waiting = inf, "CrashLoopBackOff" if is_backing_off else ""
        world.later(1.0, elect)

    elect()
    assert (await run_plan(cluster, plan)).outcome == outcome
    assert bool(times(cluster, "evict")) is (new_pod == "standby")
    assert {row.result for row in report_on(cluster.session()).applications} == results


@virtual
async def test_node_of_a_primary_is_not_cordoned_while_its_operator_moves() -> None:
    database = Deployment("db", "pg", 2, kind="Cluster")
    operator = Deployment("system", "pg-operator", 1, starts=100.0)
    cluster = cluster_with(database, operator, at_once=2, workers=6)
    pods = cluster.world.pods
    primary, replica = pods.pods_of(database)
    primary.primary, primary.node, replica.node = True, "worker-6", "worker-6"
    pods.pods_of(operator)[0].node = "worker-4"
    await complete(cluster, plan_of(cluster))
    restarted, (*_, previous, last) = times(cluster, "restart")[0], times(cluster, "cordon")
    assert previous < restarted + operator.starts <= last


@pytest.mark.parametrize("minimum", [None, 1])
@virtual
async def test_deployment_that_is_scaled_to_one_pod_during_a_drain_is_restarted(
    minimum: int | None,
) -> None:
    app = Deployment("shop", "app", 2, minimum, after="cache", service=True)
    cluster = cluster_with(Deployment("shop", "cache", 3, starts=20.0), app)
    pods, plan = cluster.world.pods, plan_of(cluster)

    def scale_down() -> None:
        app.replicas = 1
        pods.end(next(p.uid for p in pods.pods_of(app) if p.node != "worker-1"))

    cluster.world.on("after", "cordon", "worker-1", lambda world: world.later(10.0, scale_down))
    await complete(cluster, plan)
    assert pods.lowest["app"] == 1


@virtual
async def test_failing_rollout_of_a_dependency_does_not_stall_its_clients() -> None:
    cache = Deployment("shop", "cache", 2)
    cluster = cluster_with(cache, Deployment("shop", "app", 3, after="cache"))
    pods = cluster.world.pods

    def deploy_bad_image(world: World) -> None:
        cache.revision, cache.starts = 1, inf
        world.settle()
        for pod in pods.pods_of(cache):
            pod.node = "worker-1"

    cluster.world.on("after", "cordon", "worker-3", deploy_bad_image)
    await complete(cluster, plan_of(cluster))


@virtual
async def test_new_workload_with_a_pod_that_never_starts_does_not_stall_a_drain() -> None:
    cluster, workload = cluster_with(), store(*WORKERS, "lost-node")
    workload.starts = 0.0
    after_preflight(cluster, lambda world: world.pods.deployments.append(workload))
    await complete(cluster, plan_of(cluster))
    assert cluster.world.pods.lowest["store"] == 2


@pytest.mark.parametrize("recreates", [True, False])
@virtual
async def test_pod_that_an_operator_has_not_recreated_counts_as_unavailable(
    recreates: bool,
) -> None:
    database = Deployment("db", "pg", 3, kind="Cluster", service=True)
    cluster = cluster_with(database)
    plan, world = plan_of(cluster), cluster.world
    first, _, last = world.pods.pods_of(database)
    first.node, last.node = last.node, first.node

    def stop_operator(world: World) -> None:
        database.replicas = 2
        world.later(200.0, lambda: setattr(database, "replicas", 2 + recreates))

    world.on("after", "evict", "db/pg-2", stop_operator)
    result = await run_plan(cluster, plan)
    assert (result.outcome, world.pods.lowest["pg"]) == ("done" if recreates else "paused", 2)
    assert recreates or "has not recovered on worker-1: 2 of 3 are Ready" in result.why


@virtual
async def test_endless_job_is_evicted_if_its_annotation_allows_that() -> None:
    job = Deployment("ml", "train", 1, kind="Job", annotations={MOVE_ANNOTATION: "evict"})
    cluster = cluster_with(job)
    plan = plan_of(cluster)
    assert "PAWL-W118" not in {f.code for f in plan.findings}
    await complete(cluster, plan)


@virtual
async def test_node_bound_pod_keeps_serving_while_the_drain_waits_for_a_job() -> None:
    cluster = cluster_with(store("worker-1"))
    world = cluster.world
    world.pods.pods["job"] = SimPod("ci", "job", "job", "worker-1", "Job/build", 0.0)
    world.later(1000.0, lambda: world.pods.end("job"))
    await complete(cluster, plan_of(cluster))
    assert [row.result for row in report_on(cluster.session()).applications] == ["announced"]
