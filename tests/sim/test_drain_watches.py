"""Tests that drains react to watch events promptly and pause when an invariant is violated."""

import math
from collections.abc import Callable
from functools import partial
from itertools import pairwise

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.drain.execution.drain import MAX_RETRY_SECONDS, MIN_RETRY_SECONDS
from pawl.core.drain.state.invariants import WATCH_SKEW_SECONDS
from pawl.core.model.events import EffectIntended, Paused, Quarantined, Resumed, Waiting
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.settings.pace import Pace
from pawl.core.model.settings.policy import LimitConfig, TimeoutConfig
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import SimPod
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.groups import replacing
from support.sim.clusters import (
    FAST_POLICY,
    fast_cluster,
    prepare_node_replacement,
    prepare_node_upgrade,
    with_dependency_chain,
)
from support.sim.harness import (
    RUN,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
    virtual,
    waiving_unread,
)


def after_first_eviction(cluster: SimCluster, then: Callable[[World], None]) -> None:
    """Call `then` immediately after the first pod is evicted."""
    settle = cluster.world.changed

    def changed(verb: str, target: str) -> None:
        settle(verb, target)
        if verb == "evict":
            cluster.world.changed = settle  # type: ignore[method-assign]
            then(cluster.world)

    cluster.world.changed = changed  # type: ignore[method-assign]


def paused_at(cluster: SimCluster) -> float:
    (event,) = [e for e in cluster.journal.events(RUN) if isinstance(e, Paused)]
    return event.at


@virtual
async def test_workload_that_loses_another_pod_during_a_drain_pauses_the_run() -> None:
    cluster = with_dependency_chain()
    at: list[float] = []

    def lose(world: World) -> None:
        evicted = next(p for p in world.pods.pods.values() if p.ends_at)
        other = next(
            p
            for p in world.pods.pods.values()
            if p.owner == evicted.owner and not p.ends_at and p.ready_at <= world.now
        )
        other.ready_at = world.now + 500.0
        at.append(world.now)

    after_first_eviction(cluster, lose)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "paused"
    assert "shop/Deployment/store" in result.why
    assert [c.at for c in cluster.world.changes if c.verb == "evict"] == at
    assert not [n for n in cluster.state().nodes if n.unschedulable]


@virtual
async def test_scale_down_during_a_drain_does_not_pause_the_run() -> None:
    """An autoscaler reduces the replica count during a drain."""
    cluster = with_dependency_chain()

    def scale_down(world: World) -> None:
        world.pods.deployments[2].replicas -= 1

    after_first_eviction(cluster, scale_down)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why


@virtual
async def test_pod_scheduled_on_a_cordoned_node_pauses_the_run() -> None:
    cluster = with_dependency_chain()
    at: list[float] = []

    def schedule_stray_pod(world: World) -> None:
        def bind() -> None:
            node = next(n.name for n in world.nodes.values() if n.unschedulable)
            at.append(world.now)
            world.pods.pods["stray"] = SimPod(
                namespace="shop", name="stray", uid="stray", node=node,
                owner="ReplicaSet/stray-1", ready_at=world.now,
            )  # fmt: skip

        world.later(3.0, bind)

    after_first_eviction(cluster, schedule_stray_pod)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "paused"
    assert "Pod shop/stray was scheduled on cordoned node worker-" in result.why
    assert "would have to move twice" in result.why
    assert paused_at(cluster) - at[0] < WATCH_SKEW_SECONDS + 0.5


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
def test_pod_that_tolerates_the_cordon_may_return_to_its_node(strategy: str) -> None:
    """The Calico and Cilium operators tolerate cordons, and a drained node has the most room."""

    @virtual
    async def scenario() -> None:
        cluster = with_dependency_chain()
        pods = cluster.world.pods
        operator = pods.deployments[0]
        operator.tolerant = True
        for pod in pods.pods_of(operator):
            pod.tolerant = True
        target = replacing(prepare_node_upgrade(cluster), method=strategy)
        result = await run_plan(cluster, build_plan(cluster, target))
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        moved = [c.target for c in cluster.world.changes if c.verb == "evict"]
        assert len(moved) == len(set(moved)), "a pod was evicted more than once"

    scenario()


@pytest.mark.parametrize("surges", [True, False])
@virtual
async def test_drain_evicts_a_pod_with_node_name_in_its_template_once(surges: bool) -> None:
    cluster = with_dependency_chain()
    pods = cluster.world.pods
    pinned = pods.deployments[0]
    pinned.node_name, pinned.surges = "worker-1", surges
    for pod in pods.pods_of(pinned):
        pod.node = "worker-1"
    with anyio.fail_after(600):
        result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    evicted = [c.target for c in cluster.world.changes if c.verb == "evict"]
    assert sum(pods.names[uid].startswith(pinned.name) for uid in evicted) == pinned.replicas


@virtual
async def test_pod_scheduled_on_a_just_uncordoned_node_is_not_a_violation() -> None:
    """The pod's watch event can arrive before the node's."""
    cluster = with_dependency_chain()

    def schedule_stray_pod(world: World) -> None:
        def bind() -> None:
            node = next(n for n in world.nodes.values() if n.unschedulable)
            world.pods.pods["stray"] = SimPod(
                namespace="shop", name="stray", uid="stray", node=node.name,
                owner="ReplicaSet/stray-1", ready_at=world.now,
            )  # fmt: skip
            world.later(WATCH_SKEW_SECONDS - 0.2, lambda: setattr(node, "unschedulable", False))

        world.later(3.0, bind)

    after_first_eviction(cluster, schedule_stray_pod)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert "was scheduled on cordoned" not in result.why


@pytest.mark.parametrize("back", [True, False])
@virtual
async def test_no_pod_moves_while_another_node_is_not_ready(back: bool) -> None:
    """The node either recovers, as after a reboot, or stays down and pauses the run."""
    cluster = with_dependency_chain()
    at: list[float] = []

    def fail_node(world: World) -> None:
        node = world.nodes["worker-3"]
        unit = world.hosts["worker-3"].units["kubelet"]
        was, unit.ready_at = unit.ready_at, float("inf")
        node.last_report = world.now - 1000.0
        at.append(world.now)
        if back:
            world.later(40.0, lambda: setattr(unit, "ready_at", was))

    after_first_eviction(cluster, fail_node)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    moved = [c.at - at[0] for c in cluster.world.changes if c.verb == "evict"]
    assert not [after for after in moved if 1.0 < after < 40.0]
    if back:
        assert (result.outcome, cluster.world.violations) == ("done", []), result.why
        return
    assert result.outcome == "paused"
    assert "Node worker-3 is no longer Ready. Check the node" in result.why
    timeout = cluster.config.policy.recovery_timeout
    assert paused_at(cluster) - at[0] == pytest.approx(timeout, abs=0.5)


@virtual
async def test_resume_while_a_node_is_not_ready_lets_pods_move_again() -> None:
    """The resume arrives before the pausing process reaches a safe point, so it continues."""
    cluster = with_dependency_chain()
    timeout = cluster.config.policy.recovery_timeout
    at: list[float] = []

    def fail_node(world: World) -> None:
        unit = world.hosts["worker-3"].units["kubelet"]
        was, unit.ready_at = unit.ready_at, float("inf")
        world.nodes["worker-3"].last_report = world.now - 1000.0
        at.append(world.now + timeout + 1.0)
        resumed = Resumed(at=at[0], run=RUN, by="ana")
        world.later(timeout + 1.0, lambda: cluster.journal.append(resumed))
        world.later(timeout + 200.0, lambda: setattr(unit, "ready_at", was))

    after_first_eviction(cluster, fail_node)
    await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    moved = [c.at - at[0] for c in cluster.world.changes if c.verb == "evict"]
    assert [after for after in moved if 0.0 < after < 100.0]


@virtual
async def test_node_being_upgraded_may_become_not_ready() -> None:
    """The kubelet restart takes longer than the node monitor grace period."""
    cluster = with_dependency_chain()
    cluster.world.on(
        "after",
        "stop",
        "worker-1/kubelet",
        lambda world: setattr(world.nodes["worker-1"], "last_report", world.now - 1000.0),
    )
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why


@pytest.mark.parametrize(("ready", "read"), [(True, True), (False, True), (True, False)])
@virtual
async def test_drain_waits_for_a_running_job_without_a_timeout(ready: bool, read: bool) -> None:
    """An example is a nightly backup. Its pod stops being Ready when one container exits."""
    cluster = with_dependency_chain()
    world, duration = cluster.world, 1200.0
    world.pods.unread = () if read else (Unread(source="ConfigMap", why="too large"),)
    world.pods.pods["backup"] = SimPod(
        namespace="shop", name="backup-1", uid="backup", node="worker-2", owner="Job/backup",
        ready_at=world.now if ready else math.inf, running=True,
    )  # fmt: skip
    done = world.now + duration
    world.later(duration, lambda: world.pods.pods.pop("backup", None))
    remaining: list[str] = []
    world.later(duration / 2, lambda: remaining.extend(
        p.name for p in world.pods.pods.values() if p.node == "worker-2"
    ))  # fmt: skip
    plan = waiving_unread(build_plan(cluster, prepare_node_upgrade(cluster)), "ConfigMap")
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert result.at > done
    assert remaining == ["backup-1"], "the Job should not delay other pods"
    assert ("evict", "shop/backup-1") not in [(c.verb, c.target) for c in world.changes]


@virtual
async def test_job_whose_pod_never_starts_pauses_the_run() -> None:
    """If its image is missing from the registry, the Job never completes."""
    cluster = with_dependency_chain()
    set_pace(cluster, Pace())
    cluster.world.pods.pods["backup"] = SimPod(
        namespace="shop", name="backup-1", uid="backup", node="worker-2", owner="Job/backup",
        ready_at=math.inf,
    )  # fmt: skip
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "paused"
    assert "pod shop/backup-1 runs to completion and has not started; delete" in result.why


@pytest.mark.parametrize("seconds", [60.0, 20.0])
@virtual
async def test_replacement_pod_that_stays_unschedulable_pauses_the_run(seconds: float) -> None:
    """The scheduler finds no node, although the total capacity is sufficient."""
    cluster = with_dependency_chain()
    at: list[float] = []

    def fill_cluster(world: World) -> None:
        world.pods.full = True
        at.append(world.now)

    after_first_eviction(cluster, fill_cluster)
    set_pace(cluster, Pace(unschedulable_timeout=seconds), eviction=600.0)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_replacement(cluster)))
    assert result.outcome == "paused"
    assert "is Pending: 0/4 nodes are available" in result.why
    assert f"unschedulable for {seconds:.0f} s. Add capacity" in result.why
    assert seconds <= paused_at(cluster) - at[0] < seconds + 30.0


def set_pace(cluster: SimCluster, pace: Pace, eviction: float = 60.0) -> None:
    policy = replace(FAST_POLICY, pace=pace, timeouts=TimeoutConfig(eviction=eviction))
    cluster.config = replace(cluster.config, policy=policy)


@virtual
async def test_last_replacement_pods_have_their_own_timeout() -> None:
    cluster = with_dependency_chain()
    pods = cluster.world.pods
    pods.deployments[:] = [
        Deployment(namespace="shop", name="slow", replicas=3, surges=False, starts=1e6)
    ]
    for pod in [p for p in pods.pods.values() if not p.name.startswith("store")]:
        del pods.pods[pod.uid]
    pods.deployments[0].name = "store"
    set_pace(cluster, Pace(), eviction=10.0)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "paused"
    assert "replacement pods are not Ready after 60 s" in result.why


@virtual
async def test_rejected_eviction_is_retried_after_a_bounded_delay() -> None:
    cluster = with_dependency_chain()
    set_pace(cluster, Pace())
    refused = next(n for n in cluster.world.pods.names.values() if n.startswith("store"))
    cluster.world.pods.webhook_denials[refused] = 3
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why
    attempts = [
        e.at
        for e in cluster.journal.events(RUN)
        if isinstance(e, EffectIntended) and e.target == f"shop/{refused}"
    ]
    assert len(attempts) == 4
    assert all(MIN_RETRY_SECONDS <= b - a < MAX_RETRY_SECONDS for a, b in pairwise(attempts))


@pytest.mark.parametrize(("load", "slower"), [(0.7, False), (0.9, True)])
@virtual
async def test_clients_of_a_busy_dependency_move_more_slowly(load: float, slower: bool) -> None:
    cluster = with_dependency_chain()
    set_pace(cluster, Pace())
    cluster.world.pods.deployments[0].replicas = 12  # Several of its pods may move at once.
    cluster.world.settle()
    await anyio.sleep(5.0)
    cluster.world.pods.loads = {f"back-{number}": load for number in range(199)}
    result = await run_plan(
        cluster, plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    )
    assert result.outcome == "done", result.why
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any(f"uses {load:.0%} of its CPU" in w for w in waits) is slower


def add_cpu_hogs(cluster: SimCluster, cpu: int) -> None:
    """Add an unrelated pod with this CPU request to every schedulable node."""
    pods = cluster.world.pods
    where = [n.name for n in pods.nodes.values() if pods.is_schedulable(n)]
    hogs = Deployment(namespace="else", name="hog", replicas=len(where))
    pods.deployments.append(hogs)
    for node in where:
        name = f"hog-{node}"
        pods.pods[name] = SimPod(
            namespace="else", name=name, uid=name, node=node,
            owner=hogs.owner, ready_at=0.0, cpu=cpu,
        )  # fmt: skip


def consume_capacity(cluster: SimCluster, cpu: int, at: list[float], world: World) -> None:
    add_cpu_hogs(cluster, cpu)
    at.append(world.now)


@virtual
async def test_loss_of_capacity_pauses_the_run_immediately() -> None:
    for cpu, outcome in ((64_000, "paused"), (60_000, "done")):
        cluster = with_dependency_chain()
        at: list[float] = []

        after_first_eviction(cluster, partial(consume_capacity, cluster, cpu, at))
        result = await run_plan(cluster, build_plan(cluster, prepare_node_replacement(cluster)))
        assert result.outcome == outcome, result.why
        if outcome == "paused":
            assert "0m CPU free in total" in result.why
            assert "Free up capacity or add a node, then run `pawl run`." in result.why
            assert paused_at(cluster) - at[0] < WATCH_SKEW_SECONDS + 0.5


@virtual
async def test_removed_cordon_is_restored_once_and_then_pauses_the_run() -> None:
    cluster = with_dependency_chain()

    def opened(world: World) -> None:
        node = next(n for n in world.nodes.values() if n.unschedulable)

        def relax() -> None:
            node.unschedulable, node.cordoned_by = False, ""

        for seconds in opened_at:
            world.later(seconds, relax)

    opened_at = [0.2]
    after_first_eviction(cluster, opened)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why
    cordons = [c.target for c in cluster.world.changes if c.verb == "cordon"]
    assert len(cordons) == len(set(cordons)) + 1

    cluster = with_dependency_chain()
    opened_at = [0.2, 0.8]
    after_first_eviction(cluster, opened)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "paused"
    assert "pawl's cordon was removed from node worker-1 again" in result.why


@virtual
async def test_eviction_is_retried_as_soon_as_the_pdb_allows_it() -> None:
    """The PDB's watch event triggers the retry before the retry delay has passed."""
    cluster = with_dependency_chain()
    store = cluster.world.pods.deployments[2]
    opened: list[float] = []
    plan = build_plan(cluster, prepare_node_upgrade(cluster))

    def relax() -> None:
        store.minimum = 2
        opened.append(cluster.world.now)

    def tighten_pdb(world: World) -> None:
        store.minimum = 3
        world.later(40.0, relax)

    cluster.world.on("after", "stage", "worker-1/kubelet 1.37.0", tighten_pdb)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    first = min(c.at for c in cluster.world.changes if c.verb == "evict")
    assert 0 <= first - opened[0] < 0.5


@virtual
async def test_concurrent_pod_starts_respect_the_plan_and_api_throttling() -> None:
    cluster = with_dependency_chain()
    cluster.world.pods.busy = 3
    peak = 0
    settle = cluster.world.pods.settle

    def settle_and_count() -> None:
        nonlocal peak
        settle()
        pods = cluster.world.pods.pods.values()
        peak = max(peak, sum(p.ready_at > cluster.world.now for p in pods))

    cluster.world.pods.settle = settle_and_count  # type: ignore[method-assign]
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why
    assert 1 <= peak <= 2


def block_drain(cluster: SimCluster, node: str) -> None:
    """Make one pod on the node hang in Terminating after its eviction."""
    pod = next(p for p in cluster.world.pods.pods.values() if p.node == node)
    cluster.world.pods.frozen.add(pod.name)


def with_quarantine_limit(nodes: int) -> SimCluster:
    cluster = fast_cluster()
    policy = replace(FAST_POLICY, limits=LimitConfig(max_quarantined=nodes))
    cluster.config = replace(cluster.config, policy=policy)
    return cluster


@pytest.mark.parametrize("way", ["in-place", "replace"])
@virtual
async def test_undrainable_node_is_quarantined_and_the_run_continues(way: str) -> None:
    cluster = with_quarantine_limit(1)
    block_drain(cluster, "worker-2")
    target = replacing(prepare_node_upgrade(cluster), method=way)
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, target))
    assert result.outcome == "done", result.why
    assert "1 node remains cordoned at the old version." in result.why
    assert "drain of worker-2 timed out after" in result.why
    assert "is terminating (grace period 30 s)" in result.why
    (quarantined,) = [e for e in cluster.journal.events(RUN) if isinstance(e, Quarantined)]
    assert quarantined.node == "worker-2"
    nodes = {n.name: n for n in cluster.state().nodes}
    assert nodes["worker-2"].kubelet == "1.36.0"
    assert nodes["worker-2"].unschedulable
    others = [n for n in nodes.values() if n.name != "worker-2"]
    assert {n.kubelet for n in others} == {"1.37.0"}
    assert not [n.name for n in others if n.unschedulable or markers.has_upgrade_taint(n)]
    assert cluster.world.violations == []


@virtual
async def test_undrainable_node_pauses_the_run_if_quarantine_is_disabled() -> None:
    cluster = with_quarantine_limit(0)
    block_drain(cluster, "worker-2")
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    result = await run_plan(cluster, plan)
    assert result.outcome == "paused"
    assert "drain of worker-2 timed out after 60 s" in result.why
    assert not [n for n in cluster.state().nodes if n.unschedulable]
    cluster.world.pods.frozen.clear()
    for pod in cluster.world.pods.pods.values():
        pod.ends_at = cluster.world.now if pod.ends_at is not None else None
    resume(cluster)
    result = await run_plan(cluster, plan, holder="again")
    assert result.outcome == "done", result.why


@virtual
async def test_exceeding_the_quarantine_limit_pauses_the_run() -> None:
    cluster = with_quarantine_limit(1)
    block_drain(cluster, "worker-1")
    block_drain(cluster, "worker-2")
    result = await run_plan(
        cluster, plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    )
    assert result.outcome == "paused"
    assert "timed out after" in result.why


@virtual
async def test_machine_is_removed_only_after_its_volumes_detach() -> None:
    cluster = fast_cluster()
    target = replacing(prepare_node_upgrade(cluster))
    cluster.world.nodes["worker-1"].volumes = 2
    detached_at: list[float] = []

    def schedule_detach(world: World) -> None:
        def gone() -> None:
            world.nodes["worker-1"].volumes = 0
            detached_at.append(world.now)

        world.later(90.0, gone)

    schedule_detach(cluster.world)
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, target))
    assert result.outcome == "done", result.why
    gone = next(
        c.at for c in cluster.world.changes if (c.verb, c.target) == ("remove-machine", "worker-1")
    )
    assert 0 <= gone - detached_at[0] < 1.0


@virtual
async def test_machine_is_kept_if_its_volumes_do_not_detach() -> None:
    cluster = fast_cluster()
    target = replacing(prepare_node_upgrade(cluster))
    cluster.world.nodes["worker-1"].volumes = 2
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, target))
    assert result.outcome == "failed"
    assert "2 volumes are still attached to worker-1 after 300 s" in result.why
    assert not [c for c in cluster.world.changes if c.verb in ("delete-node", "remove-machine")]
