"""Several nodes at a time: ramp-up, zones, spare capacity, and crashes."""

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.model.events import StepStarted, Waiting
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.plan import Plan
from pawl.core.model.settings.policy import LimitConfig
from pawl.core.ports.pod import Pod
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from pawl.simulator.world import World
from support.sampling import full
from support.sim.clusters import FAST_POLICY, prepare_node_replacement, prepare_node_upgrade
from support.sim.harness import (
    RUN,
    Crash,
    CrashAtEachEffect,
    build_plan,
    run_plan,
    versions,
    virtual,
    waiving_unread,
)
from support.sim.rollouts import nodes_in_progress, zoned_cluster


def cluster_of(workers: int, limit: int, zones: str = "a") -> SimCluster:
    policy = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=limit, max_surge=limit))
    web = Deployment(namespace="shop", name="web", replicas=workers, minimum=workers - 2)
    return zoned_cluster(workers, zones, policy, [web])


def plan_for(cluster: SimCluster, strategy: str = "in-place") -> Plan:
    prepare = prepare_node_replacement if strategy == "replace" else prepare_node_upgrade
    return build_plan(cluster, prepare(cluster))


async def complete(cluster: SimCluster, plan: Plan) -> list[frozenset[str]]:
    """Run the plan to completion, and return the nodes in progress at each node's start."""
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert versions(cluster)["kubelet"] == {"1.37.0"}
    return [active for _, active in nodes_in_progress(plan, cluster.journal.events(RUN))]


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
@virtual
async def test_concurrency_ramps_up_to_the_limit(strategy: str) -> None:
    cluster = cluster_of(workers=10, limit=3)
    sizes = [len(active) for active in await complete(cluster, plan_for(cluster, strategy))]
    assert sizes[:4] == [1, 1, 1, 2], "the canary, one node, and then two nodes"
    assert max(sizes) == 3


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
@virtual
async def test_slow_node_does_not_hold_back_the_others(strategy: str) -> None:
    cluster = cluster_of(workers=7, limit=2)
    plan, session = plan_for(cluster, strategy), cluster.session()
    pods_on = session.kube.pods_on

    async def slow(node: str) -> tuple[Pod, ...]:
        with anyio.move_on_after(600.0):
            while node == "worker-3" and not any(
                isinstance(e, StepStarted) and "/worker-7" in e.step and "/stage/" not in e.step
                for e in cluster.journal.entries
            ):
                await anyio.sleep(5.0)
        return await pods_on(node)

    session.kube.pods_on = slow  # type: ignore[method-assign]
    result = await run_plan(cluster, plan, session=session)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert nodes_in_progress(plan, cluster.journal.entries)[-1][1] == {"worker-3", "worker-7"}


@pytest.mark.parametrize("strategy", ["in-place", "replace"])
@virtual
async def test_zones_are_upgraded_one_after_another(strategy: str) -> None:
    cluster = cluster_of(workers=9, limit=4, zones="bca")
    zone = {node.name: node.zone for node in cluster.world.nodes.values()}
    starts = await complete(cluster, plan_for(cluster, strategy))
    assert [{zone[n] for n in active} for active in starts] == [{z} for z in "aaabbbccc"]
    assert max(map(len, starts)) > 1


@pytest.mark.parametrize(("cpu", "peak"), [(300, 2), (64_000, 4)])
@virtual
async def test_concurrency_stays_within_the_spare_capacity(cpu: int, peak: int) -> None:
    """The pods request 1,600 millicores. Six nodes with 300 can hold them, but five cannot."""
    policy = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=4))
    cluster = zoned_cluster(8, "a", policy, [Deployment(namespace="shop", name="web", replicas=16)])
    for node in cluster.world.nodes.values():
        node.cpu = cpu
    assert max(map(len, await complete(cluster, plan_for(cluster)))) == peak
    waits = [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]
    assert any("spare capacity" in why for why in waits) == (peak < 4)


@virtual
async def test_concurrent_drains_move_one_replica_at_a_time_if_workloads_are_unreadable() -> None:
    policy = replace(FAST_POLICY, limits=LimitConfig(max_unavailable=2))
    cluster = zoned_cluster(4, "a", policy, [Deployment(namespace="shop", name="web", replicas=4)])
    plan, pods = waiving_unread(plan_for(cluster), "Service list"), cluster.world.pods

    def make_unreadable(_: World) -> None:
        pods.unread = (Unread(source="Service list", why="timed out"),)

    cluster.world.on("after", "stop", "worker-2/kubelet", make_unreadable)
    assert max(map(len, await complete(cluster, plan))) == 2
    assert pods.lowest["web"] == 3


@pytest.mark.parametrize("strategy", ["in-place", full("replace")])
@virtual
async def test_limit_holds_across_a_crash_at_every_effect(strategy: str) -> None:
    """Each restart is late enough for nodes with a stopped kubelet to become NotReady."""
    cluster = cluster_of(workers=5, limit=2)
    plan, hook = plan_for(cluster, strategy), CrashAtEachEffect()
    for _ in range(300):
        try:
            result = await run_plan(cluster, plan, hook=hook)
            break
        except Crash:
            await anyio.sleep(60.0)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert max(len(active) for _, active in nodes_in_progress(plan, cluster.journal.entries)) == 2
