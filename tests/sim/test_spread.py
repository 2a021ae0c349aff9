"""The report lists the workloads that the drains have gathered, and only drains move pods."""

import pytest

from pawl.core.drain.planning.spread import current_spread, less_spread
from pawl.core.model.actions import CheckSpread
from pawl.core.model.kube.facts import ZONE, Node, Pod, Workloads
from pawl.core.model.plan import Target
from pawl.core.report.follow_ups import follow_ups
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import OLD, Drill
from support.sim.harness import RUN, plan_with_drain_forecast, run_plan, virtual
from support.sim.maintenance import cluster_with
from support.sim.rollback import FAST_POLICY

REBOOT = Target(reboot="always", pool="default")
TASK = "Spread the replicas of shop/Deployment/web"


def with_workloads(*workloads: Deployment) -> SimCluster:
    cluster = cluster_with(workers=2, policy=FAST_POLICY)
    pods = cluster.world.pods
    pods.pods.clear()
    pods.deployments[:] = workloads
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    return cluster


@pytest.mark.parametrize("minimum", [1, 2], ids=["eviction", "rolling restart"])
@virtual
async def test_gathered_replicas_are_reported_and_not_moved(minimum: int) -> None:
    cluster = with_workloads(Deployment("shop", "web", 2, minimum=minimum))
    plan = plan_with_drain_forecast(cluster, REBOOT)
    ended = await run_plan(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    tasks = follow_ups(plan, cluster.journal.events(RUN), (), completed=True)
    assert sum(task.startswith(TASK) for task in tasks) == 1
    assert cluster.world.changes[-1].verb == "uncordon"


@virtual
async def test_single_replicas_need_no_step() -> None:
    plan = plan_with_drain_forecast(with_workloads(Deployment("shop", "web", 1)), REBOOT)
    assert not [step for step in plan.steps if isinstance(step.action, CheckSpread)]


@virtual
async def test_rollback_reports_gathered_replicas() -> None:
    drill = Drill(workers=2, workloads=False, kubeadm=False)
    await drill.upgrade()
    drill.deploy(Deployment("shop", "web", 2, minimum=1))
    await drill.wait(60)
    assert await drill.pawl(f"rollback --to {OLD} --yes") == 0, drill.out
    assert "less spread than before: shop/Deployment/web" in " ".join(drill.out.split())


def spread_over(*nodes: str) -> Workloads:
    """Return a workload with a pod on each of these nodes, whose first letter is their zone."""
    return Workloads(
        nodes=tuple(Node(name=name, labels={ZONE: name[0]}) for name in set(nodes)),
        pods=tuple(Pod(namespace="n", name=str(i), node=n, owner="w") for i, n in enumerate(nodes)),
    )


@pytest.mark.parametrize(
    ("before", "after", "is_lost"),
    [
        ("a1 a2", "a1 a1", True),
        ("a1 b1", "a1 a2", True),
        ("a1 a1 a2 a2", "a1 a1 a1 a2", True),
        ("a1 a1 a1 a2", "a2 a2 a2 a1", False),
        ("a1 a2", "a3 a4", False),
        ("a1 a2 a3", "a1", False),  # scaled down
        ("a1 a2", "a1 a1 a2 a2", False),  # scaled up
        ("a1 a2 a3 a4 a5 a6", "a1 a1 a2 a3 a4 a5", False),
    ],
)
def test_only_a_loss_of_redundancy_is_reported(before: str, after: str, is_lost: bool) -> None:
    spread = current_spread(spread_over(*before.split()), ["w"])
    assert bool(less_spread(spread_over(*after.split()), spread)) == is_lost
