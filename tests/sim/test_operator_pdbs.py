"""Runs on clusters with PDBs that an operator opens during the drain."""

from collections.abc import Callable

import pytest

from pawl.core.model.findings import Severity
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.objects import OperatorBudget, SimPod
from pawl.simulator.world import World
from support.sim.clusters import prepare_node_upgrade, with_dependency_chain
from support.sim.faults import resume_and_complete
from support.sim.harness import plan_with_drain_forecast, run_plan, virtual

DENIAL = 'admission webhook "drain.example" denied the request: the operator moves the pod'
Operator = Callable[[World, SimPod], bool]
"""Handles one eviction request, and returns whether the PDB allows it."""


def opens_when_node_is_empty(world: World, pod: SimPod) -> bool:
    """Act like a storage operator, which waits for the cordon and for its volumes to detach."""
    users = [p for p in world.pods.pods.values() if p.node == pod.node and not p.budget]
    return world.nodes[pod.node].unschedulable and not users


def moves_pod_itself(world: World, pod: SimPod) -> bool:
    """Act like a live migration, which the eviction request starts."""

    def finish() -> None:
        world.pods.end(pod.uid)

    world.later(10.0, finish)
    return False


def with_operator(operator: Operator, denial: str = "") -> SimCluster:
    cluster = with_dependency_chain()
    world = cluster.world

    def add(node: str) -> None:
        pod = SimPod("storage", f"engine-{node}", node, node, f"Engine/{node}", 0.0)
        pod.budget = OperatorBudget(f"pdb-{node}", lambda: operator(world, pod), denial)
        world.pods.pods[pod.uid] = pod

    for node in world.nodes:
        add(node)
    return cluster


@pytest.mark.parametrize(
    ("operator", "denial"),
    [(opens_when_node_is_empty, ""), (moves_pod_itself, ""), (moves_pod_itself, DENIAL)],
    ids=["cordon", "eviction-request", "webhook"],
)
@virtual
async def test_run_waits_for_the_operator(operator: Operator, denial: str) -> None:
    cluster = with_operator(operator, denial)
    plan = plan_with_drain_forecast(cluster, prepare_node_upgrade(cluster))
    assert [f.severity for f in plan.findings if f.code == "PAWL-W101"] == [Severity.WARNING] * 3
    assert plan.temporary_changes == ()
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
    assert not [p for p in cluster.world.pods.pods.values() if p.budget]


@pytest.mark.parametrize("denial", ["", DENIAL], ids=["pdb", "webhook"])
@virtual
async def test_run_pauses_and_names_the_pdb_that_stays_closed(denial: str) -> None:
    requests: list[float] = []

    def never_opens(world: World, pod: SimPod) -> bool:
        assert world.nodes[pod.node].unschedulable
        requests.append(world.now)
        return False

    cluster = with_operator(never_opens, denial)
    target = prepare_node_upgrade(cluster)
    result = await run_plan(cluster, plan_with_drain_forecast(cluster, target))
    assert result.outcome == "paused"
    assert "PodDisruptionBudget storage/pdb-worker-1" in result.why
    assert len(requests) > 1
    assert cluster.world.now - requests[0] >= cluster.config.policy.timeouts.eviction
    guarded = [p for p in cluster.world.pods.pods.values() if p.budget and p.ends_at is None]
    assert len(guarded) == 3

    for pod in guarded:
        assert pod.budget is not None
        pod.budget.allows = lambda: True
    await resume_and_complete(cluster, target)
