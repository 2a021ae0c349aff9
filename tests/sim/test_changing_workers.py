"""Runs in which workers join, are deleted or become unavailable."""

import asyncio
from collections.abc import Callable
from contextlib import suppress

import pytest
from msgspec.structs import replace

from pawl.app.operator_commands import approve
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.app.rollback import run_rollback
from pawl.app.rollback_selection import find_rollback
from pawl.app.run import run
from pawl.core.decision import dead_workers
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Target
from pawl.core.model.run_state import RunState, StepState
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.report.follow_ups import follow_ups
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.virtual import run_virtual
from pawl.simulator.world import World
from support.sim.add_ons import CILIUM, with_add_ons
from support.sim.clusters import FAST_POLICY, prepare_node_replacement, prepare_node_upgrade
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    build_plan,
    resume,
    run_plan,
    virtual,
)

KUBERNETES = Target(kubernetes="1.37.0")
Fault = Callable[[World], None]


def new_cluster(workers: int = 4, skips: int = 1, *, kubeadm: bool = False) -> SimCluster:
    policy = replace(FAST_POLICY, limits=LimitConfig(max_quarantined=skips))
    return SimCluster(
        workers=workers, policy=policy, elections=None, workloads=False, kubeadm=kubeadm
    )


def power_off(name: str) -> Fault:
    def fault(world: World) -> None:
        world.excused.add(name)
        world.power_off(name)

    return fault


def delete(name: str) -> Fault:
    def fault(world: World) -> None:
        power_off(name)(world)
        del world.hosts[name], world.nodes[name]

    return fault


def outdated(cluster: SimCluster) -> set[str]:
    return {n.name for n in cluster.world.nodes.values() if n.kubelet != "1.37.0"}


def tasks(cluster: SimCluster, upgrade: Plan) -> str:
    events = cluster.journal.events(RUN)
    return " ".join(follow_ups(upgrade, events, (), completed=True))


@pytest.mark.parametrize("kubeadm", [False, True])
@virtual
async def test_worker_that_is_down_at_planning_is_left_for_a_later_plan(kubeadm: bool) -> None:
    cluster = new_cluster(kubeadm=kubeadm)
    power_off("worker-1")(cluster.world)
    await asyncio.sleep(60.0)
    upgrade = await plan(cluster.session(), Goal(kubernetes="1.37.0", etcd="keep"))
    assert [f.subject for f in upgrade.findings if f.code == "PAWL-N016"] == ["node worker-1"]
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert outdated(cluster) == {"worker-1"}
    assert "did not include worker-1" in tasks(cluster, upgrade)
    cluster.world.boot("worker-1")
    await asyncio.sleep(60.0)
    result = await run_plan(cluster, build_plan(cluster, KUBERNETES), run="run-2")
    assert (result.outcome, outdated(cluster)) == ("done", set()), result.why


@pytest.mark.parametrize("fault", [power_off, delete])
@pytest.mark.parametrize(
    "at",
    [
        None,
        ("after", "stop", "cp-1/kube-apiserver"),
        ("after", "stop", "worker-2/kubelet"),
        ("after", "cordon", "worker-3"),
        ("after", "stop", "worker-3/kubelet"),
        ("after", "stop", "worker-4/kubelet"),
    ],
    ids=["before the run", "control plane", "other node", "cordoned", "stopped", "upgraded"],
)
@virtual
async def test_lost_worker_does_not_block_the_others(
    fault: Callable[[str], Fault], at: tuple[str, str, str] | None
) -> None:
    cluster = new_cluster()
    upgrade = build_plan(cluster, KUBERNETES)
    if at is None:
        fault("worker-3")(cluster.world)
    else:
        cluster.world.on(*at, fault("worker-3"))
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert outdated(cluster) <= {"worker-3"}
    assert read_run_state(cluster.journal, RUN).skipped_hosts == {"worker-3": "worker-3"}
    assert "Node worker-3 was skipped." in tasks(cluster, upgrade)
    assert "run `pawl plan --to 1.37.0`" in tasks(cluster, upgrade)


@virtual
async def test_skipped_worker_stays_skipped_after_a_crash_at_every_effect() -> None:
    cluster, hook = new_cluster(workers=3), CrashAtEachEffect()
    upgrade = build_plan(cluster, prepare_node_upgrade(cluster))
    power_off("worker-2")(cluster.world)
    for _ in range(200):
        with suppress(Crash):
            result = await run_plan(cluster, upgrade, hook=hook)
            break
    assert (result.outcome, outdated(cluster)) == ("done", {"worker-2"}), result.why


@virtual
async def test_worker_that_reboots_is_not_skipped() -> None:
    cluster = new_cluster()
    upgrade = build_plan(cluster, prepare_node_upgrade(cluster))
    cluster.world.on("after", "stop", "worker-2/kubelet", lambda w: w.reboot("worker-3", 40.0))
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster)) == ("done", set()), result.why


@pytest.mark.parametrize("fault", [power_off, delete])
@virtual
async def test_lost_canary_pauses_the_run(fault: Callable[[str], Fault]) -> None:
    cluster = new_cluster()
    upgrade = build_plan(cluster, prepare_node_upgrade(cluster))
    cluster.world.on("after", "stop", "worker-1/kubelet", fault("worker-1"))
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, "The canary node worker-1" in result.why) == ("paused", True)
    assert outdated(cluster) >= {"worker-2", "worker-3", "worker-4"}
    resume(cluster)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster) - {"worker-1"}) == ("done", set()), result.why


@virtual
async def test_second_worker_that_fails_during_its_upgrade_stops_the_run() -> None:
    cluster = new_cluster(workers=20, skips=0)
    limits = LimitConfig(max_unavailable=1)
    cluster.config = replace(cluster.config, policy=replace(FAST_POLICY, limits=limits))
    upgrade = build_plan(cluster, prepare_node_upgrade(cluster))
    for name in ("worker-10", "worker-11"):
        cluster.world.on("after", "stop", f"{name}/kubelet", power_off(name))
    result = await run_plan(cluster, upgrade)
    assert result.outcome == "failed"
    assert "worker-10, worker-11 became unavailable after this run changed them" in result.why
    assert len(outdated(cluster)) == 19


def one_at_a_time(workers: int) -> SimCluster:
    """Return a cluster that changes its workers in order and may skip one of them."""
    cluster = new_cluster(workers=workers)
    limits = LimitConfig(max_unavailable=1, max_surge=1, max_quarantined=1)
    cluster.config = replace(cluster.config, policy=replace(FAST_POLICY, limits=limits))
    return cluster


@pytest.mark.parametrize("is_repaired", [True, False])
@virtual
async def test_worker_that_fails_after_its_upgrade_fails_the_verification(
    is_repaired: bool,
) -> None:
    cluster = one_at_a_time(workers=4)
    upgrade = build_plan(cluster, prepare_node_upgrade(cluster))
    cluster.world.on("after", "stop", "worker-4/kube-proxy", power_off("worker-2"))
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster)) == ("failed", set()), result.why
    assert "Node worker-2 is unreachable over SSH after this run changed it" in result.why
    if is_repaired:
        cluster.world.boot("worker-2")
    else:
        del cluster.world.nodes["worker-2"]
    await asyncio.sleep(60.0)
    resume(cluster)
    result = await run_plan(cluster, upgrade)
    assert result.outcome == "done", result.why


@virtual
async def test_unavailable_replacement_nodes_count_as_changed() -> None:
    cluster = new_cluster(workers=20, skips=0)
    upgrade = build_plan(cluster, prepare_node_replacement(cluster))
    state, steps = cluster.state(), {}
    for step in [s for s in upgrade.steps if s.action.node][:2]:
        new = f"{step.action.node}-successor"
        nodes = (
            replace(n, name=new, ready=False) if n.name == step.action.node else n
            for n in state.nodes
        )
        state = replace(state, nodes=tuple(nodes))
        steps[step.id] = StepState(
            id=step.id, attempts=1, done=True, milestones={"successors": new}
        )
    excluded = dead_workers.exclusion(upgrade, RunState(steps=steps), state, cluster.config.policy)
    assert "became unavailable after this run changed them" in excluded.refusal


@pytest.mark.parametrize("during", [(2, 3), (3, 4)], ids=["during", "after"])
@virtual
async def test_second_worker_that_is_deleted_after_a_change_pauses_the_run(
    during: tuple[int, int],
) -> None:
    cluster = one_at_a_time(workers=6)
    upgrade = build_plan(cluster, prepare_node_upgrade(cluster))
    for name, trigger in zip(("worker-2", "worker-3"), during, strict=True):
        cluster.world.on("after", "stop", f"worker-{trigger}/kubelet", delete(name))
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, "worker-6" in outdated(cluster)) == ("paused", True), result.why
    assert "worker-2, worker-3 were deleted after this run changed them" in result.why
    resume(cluster)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster)) == ("done", set()), result.why


@pytest.mark.parametrize("reachable", [True, False])
@virtual
async def test_worker_that_joined_is_reported_and_not_changed(reachable: bool) -> None:
    cluster = new_cluster(workers=3, skips=0)
    world = cluster.world
    host, node = world.hosts.pop("worker-3"), world.nodes.pop("worker-3")
    upgrade = build_plan(cluster, KUBERNETES)
    world.hosts["worker-3"], world.nodes["worker-3"] = host, node
    host.disk_free = 0  # would fail the preflight checks
    if not reachable:
        power_off("worker-3")(world)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster)) == ("done", {"worker-3"}), result.why
    assert "did not include worker-3" in tasks(cluster, upgrade)


@pytest.mark.parametrize("fault", [power_off, delete])
@pytest.mark.parametrize(("name", "kubeadm"), [("worker-2", False), ("worker-4", True)])
@virtual
async def test_plan_from_another_machine_is_valid_after_a_worker_is_lost(
    fault: Callable[[str], Fault], name: str, kubeadm: bool
) -> None:
    cluster = new_cluster(kubeadm=kubeadm)
    stored = await plan(cluster.session(), Goal(kubernetes="1.37.0", etcd="keep"))
    fault(name)(cluster.world)
    result = await run(cluster.session(), stored.digest, wait=False)
    assert result.done, result.ended
    assert outdated(cluster) <= {name}


@virtual
async def test_forged_plan_cannot_add_many_imaginary_workers() -> None:
    cluster = new_cluster(workers=6)
    stored = await plan(cluster.session(), Goal(kubernetes="1.37.0"))
    for name in ("worker-4", "worker-5", "worker-6"):
        delete(name)(cluster.world)
    with pytest.raises(Refused, match="PAWL-P006"):
        await run(cluster.session(), stored.digest, wait=False)


@virtual
async def test_nodes_roll_back_while_a_skipped_worker_is_down() -> None:
    cluster = new_cluster()
    prepare_node_upgrade(cluster)
    session = cluster.session()
    upgrade = await plan(session, Goal(kubernetes="1.37.0", only=("nodes",)))
    approve(session, upgrade, by="ana")
    power_off("worker-3")(cluster.world)
    result = await run(session, upgrade.digest)
    assert result.done
    back = (await find_rollback(session)).plan
    assert back is not None
    assert (await run_rollback(session, result.run, back, by="ana")).done
    assert outdated(cluster) == set(cluster.world.nodes)


async def with_dead_worker(*add_ons: AddOnConfig) -> SimCluster:
    """Return a small kubeadm cluster in which worker-1 is off and not Ready."""
    policy = replace(FAST_POLICY, limits=LimitConfig(max_quarantined=1))
    policy = replace(policy, timeouts=replace(policy.timeouts, daemonsets_ready=30.0))
    cluster = SimCluster(
        etcd=1, control_planes=1, policy=policy, elections=None, workloads=False, kubeadm=True
    )
    power_off("worker-1")(with_add_ons(cluster, *add_ons).world)
    await asyncio.sleep(60.0)
    return cluster


@virtual
async def test_kube_proxy_rollout_that_a_dead_node_stalls_is_reported() -> None:
    cluster = await with_dead_worker()
    upgrade = build_plan(cluster, KUBERNETES)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster)) == ("done", {"worker-1"}), result.why
    assert "Repair or delete worker-1, so that the kube-proxy rollout" in tasks(cluster, upgrade)


@virtual
async def test_dead_node_does_not_hide_a_broken_kube_proxy() -> None:
    cluster = await with_dead_worker()
    cluster.world.add_ons[KUBE_PROXY].broken.add("1.37.0")
    result = await run_plan(cluster, build_plan(cluster, KUBERNETES))
    assert (result.outcome, "describe daemonset/kube-proxy" in result.why) == ("failed", True)


@virtual
async def test_add_on_needs_to_roll_out_only_on_the_live_nodes() -> None:
    cluster = await with_dead_worker(CILIUM)
    upgrade = build_plan(cluster, KUBERNETES)
    result = await run_plan(cluster, upgrade)
    assert result.outcome == "failed"
    assert "Repair or delete worker-1, or raise the DaemonSet's maxUnavailable" in result.why
    cluster.world.add_ons[CILIUM.workload].max_unavailable = 2
    resume(cluster)
    result = await run_plan(cluster, upgrade)
    assert (result.outcome, outdated(cluster)) == ("done", {"worker-1"}), result.why


def stop_kubelet(name: str) -> Fault:
    def fault(world: World) -> None:
        world.excused.add(name)
        world.hosts[name].units["kubelet"].state = "failed"

    return fault


@pytest.mark.parametrize(
    ("fault", "is_planned"), [(power_off, False), (power_off, True), (stop_kubelet, True)]
)
def test_dry_run_continues_without_an_unavailable_worker(
    fault: Callable[[str], Fault], is_planned: bool
) -> None:
    async def observe() -> tuple[Plan, ClusterState, Config]:
        cluster = new_cluster()
        target = prepare_node_upgrade(cluster)
        earlier = build_plan(cluster, target)
        fault("worker-3")(cluster.world)
        await asyncio.sleep(60.0)
        upgrade = earlier if is_planned else build_plan(cluster, target)
        return upgrade, cluster.state(), cluster.config

    ended, changes, violations = simulate_run(*run_virtual(observe()))
    assert (ended.outcome, violations) == ("done", ()), ended.why
    assert {c.target for c in changes if c.verb == "cordon"} == {f"worker-{n}" for n in (1, 2, 4)}
    assert ("worker-3: It is" in ended.why) is is_planned
