"""Tests of node drains: dependency order, pace, and incomplete workload data."""

import dataclasses
import itertools
import math

from msgspec.structs import replace

from pawl.core.model.events import Drained, Waiting, of_type
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.plan import digest_of
from pawl.core.model.settings.pace import Pace
from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sim.clusters import FAST_POLICY, prepare_node_upgrade, with_dependency_chain
from support.sim.harness import (
    build_plan,
    plan_with_drain_forecast,
    run_plan,
    virtual,
    waiving_unread,
)


@virtual
async def test_workload_that_is_never_fully_ready_moves_without_a_waiver() -> None:
    """Regression test: a workload whose standby pod is never Ready used to block every plan."""
    cluster = with_dependency_chain()
    back = [p for p in cluster.world.pods.pods.values() if p.name.startswith("back-")]
    max(back, key=lambda p: p.node).ready_at = math.inf
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "done", result.why


@virtual
async def test_pdb_that_allows_no_disruption_is_satisfied_by_a_rolling_restart() -> None:
    cluster = with_dependency_chain()
    plan = build_plan(cluster, prepare_node_upgrade(cluster))

    def tighten_pdb(world: World) -> None:
        world.pods.deployments[0].minimum = 6

    cluster.world.on("after", "stage", "worker-1/kubelet 1.37.0", tighten_pdb)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert cluster.world.violations == []
    assert cluster.world.pods.lowest["front"] == 6
    assert cluster.world.pods.lowest["back"] == 2
    assert cluster.world.pods.lowest["store"] < 3


@virtual
async def test_providers_leave_a_node_before_their_consumers() -> None:
    cluster = with_dependency_chain()
    assert (
        await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    ).outcome == "done"
    order: list[str] = []
    rounds: list[list[str]] = []
    for change in cluster.world.changes:
        if change.verb == "cordon":
            order = []
            rounds.append(order)
        elif change.verb == "evict":
            order.append(cluster.world.pods.names[change.target].rpartition("-")[0])
    assert len(rounds) == 3
    for moved in rounds:
        firsts = [n for n in ("store", "back", "front") if n in moved]
        assert sorted(firsts, key=moved.index) == firsts
        for before, after in itertools.pairwise(firsts):
            last = len(moved) - 1 - moved[::-1].index(before)
            assert last < moved.index(after), moved


@virtual
async def test_slow_terminating_pod_does_not_block_other_moves() -> None:
    cluster = with_dependency_chain()
    pods = cluster.world.pods
    slow = next(p for p in pods.pods.values() if p.node == "worker-1" and "store" in p.name)
    pods.frozen.add(slow.name)
    result = await run_plan(cluster, build_plan(cluster, prepare_node_upgrade(cluster)))
    assert result.outcome == "paused", "the pod never terminates, so the drain cannot finish"
    assert slow.name in result.why
    remaining = [p.name for p in pods.pods.values() if p.node == "worker-1"]
    assert remaining == [slow.name]


@virtual
async def test_pods_are_evicted_one_at_a_time_when_workload_data_is_incomplete() -> None:
    cluster = with_dependency_chain()
    for deployment in cluster.world.pods.deployments:
        deployment.minimum = None
    cluster.world.pods.unread = (Unread(source="Service", why="forbidden"),)
    plan = waiving_unread(build_plan(cluster, prepare_node_upgrade(cluster)), "Service")
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why
    assert cluster.world.pods.lowest == {"front": 5, "back": 2, "store": 2}


def wait_reasons(cluster: SimCluster) -> list[str]:
    return [e.why for e in cluster.journal.entries if isinstance(e, Waiting)]


@virtual
async def test_run_uses_the_pace_of_its_plan() -> None:
    """Later changes to the pace in pawl.yaml have no effect."""
    for pace, cap, settles in (
        (Pace(), 2, True),
        (Pace(settle=0.0, max_starts_ratio=0.4), 4, False),
    ):
        cluster = with_dependency_chain()
        cluster.config = replace(cluster.config, policy=replace(FAST_POLICY, pace=pace))
        plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
        cluster.config = replace(
            cluster.config, policy=replace(FAST_POLICY, pace=Pace(settle=99.0))
        )
        result = await run_plan(cluster, plan)
        assert result.outcome == "done", result.why
        assert {e.times.cap for e in of_type(cluster.journal.entries, Drained)} == {cap}
        assert any("to stay Ready for 10 s" in w for w in wait_reasons(cluster)) is settles
        assert not any("99 s" in w for w in wait_reasons(cluster))


@virtual
async def test_pace_is_part_of_the_plan_digest() -> None:
    cluster = with_dependency_chain()
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    other = replace(plan, pace=Pace(settle=0.0))
    assert plan.pace == Pace()
    assert digest_of(other) != plan.digest == digest_of(plan)


@virtual
async def test_drain_of_the_only_worker_does_not_wait_for_unschedulable_pods() -> None:
    """The only worker is drained tier by tier, although the evicted pods cannot become Ready."""
    cluster = with_dependency_chain()
    pods = cluster.world.pods
    for name in ("worker-2", "worker-3"):
        cluster.world.nodes[name].unschedulable = True
    pods.deployments[:] = [
        dataclasses.replace(d, minimum=0, surges=False) for d in pods.deployments
    ]
    pods.pods.clear()
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    result = await run_plan(
        cluster, plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    )
    assert result.outcome == "done", result.why
