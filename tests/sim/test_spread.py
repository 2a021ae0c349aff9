"""After the drains, replicas are spread as before, or the report gives the reason."""

from collections import Counter
from collections.abc import Callable

import pytest

from pawl.core.drain.planning.spread import current_spread, shortfalls
from pawl.core.model.actions import SpreadReplicas
from pawl.core.model.facts.cluster import Taint
from pawl.core.model.kube.facts import ZONE, Node, Pod, Workloads
from pawl.core.model.plan import Plan, Target
from pawl.core.planning.overview import key_facts
from pawl.core.report.follow_ups import follow_ups
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment, SimPod
from pawl.simulator.world import World
from support.sim.harness import RUN, Crash, plan_with_drain_forecast, run_plan, virtual
from support.sim.maintenance import cluster_with
from support.sim.rollback import FAST_POLICY, KillAt

REBOOT = Target(reboot="always", pool="default")


def with_workloads(*workloads: Deployment, workers: int = 2) -> SimCluster:
    cluster = cluster_with(workers=workers, policy=FAST_POLICY)
    pods = cluster.world.pods
    pods.pods.clear()
    pods.deployments[:] = workloads
    cluster.world.settle()
    for pod in pods.pods.values():
        pod.ready_at = 0.0
    return cluster


def placement(cluster: SimCluster) -> dict[str, list[int]]:
    """Return the pods per node of each workload, in descending order."""
    pods = cluster.world.pods
    counts = {
        d.name: Counter(p.node for p in pods.pods_of(d) if p.ends_at is None)
        for d in pods.deployments
    }
    return {name: sorted(found.values(), reverse=True) for name, found in counts.items()}


async def lost_spread(cluster: SimCluster, plan: Plan) -> list[str]:
    """Complete the plan, and return the report's tasks about replicas."""
    ended = await run_plan(cluster, plan, holder="last")
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
    events = cluster.journal.events(RUN)
    tasks = follow_ups(plan, events, (), completed=True)
    return [task for task in tasks if task.startswith("Spread")]


@pytest.mark.parametrize(
    ("workload", "workers"),
    [
        (Deployment("shop", "web", 2), 2),
        (Deployment("shop", "web", 4, minimum=3), 2),
        (Deployment("shop", "web", 3, minimum=3), 2),  # needs a rolling restart
        (Deployment("shop", "web", 3, minimum=2, kind="StatefulSet"), 3),
    ],
)
@virtual
async def test_replicas_are_spread_again_one_at_a_time(workload: Deployment, workers: int) -> None:
    cluster = with_workloads(workload, workers=workers)
    before, plan = placement(cluster), plan_with_drain_forecast(cluster, REBOOT)
    assert "After drains" in dict(key_facts(plan, details=True))
    assert await lost_spread(cluster, plan) == []
    assert placement(cluster) == before
    assert cluster.world.pods.lowest["web"] >= (workload.minimum or workload.replicas - 1)


@pytest.mark.parametrize(("minimum", "effect"), [(2, "evict"), (3, "restart")])
@virtual
async def test_killed_run_completes_the_spread(minimum: int, effect: str) -> None:
    cluster = with_workloads(Deployment("shop", "web", 3, minimum=minimum, starts=20.0))
    plan = plan_with_drain_forecast(cluster, REBOOT)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillAt("verify/spread", effect))
    assert await lost_spread(cluster, plan) == []
    assert placement(cluster) == {"web": [2, 1]}


@virtual
async def test_single_replicas_need_no_step() -> None:
    plan = plan_with_drain_forecast(with_workloads(Deployment("shop", "web", 1)), REBOOT)
    assert not [step for step in plan.steps if isinstance(step.action, SpreadReplicas)]


def deny_evictions(world: World) -> None:
    world.pods.denied_evictions["shop"] = "change freeze"


def opt_out(world: World) -> None:
    for pod in world.pods.pods.values():
        pod.kept = "karpenter.sh/do-not-disrupt"


def attract_to_the_same_node(world: World) -> None:
    for number in range(5):
        name = f"agent-{number}"
        world.pods.pods[name] = SimPod("logs", name, name, "worker-2", f"DaemonSet/{name}", 0.0)


def taint_the_empty_node(world: World) -> None:
    world.nodes["worker-2"].taints = [Taint(key="dedicated", value="", effect="NoSchedule")]


@pytest.mark.parametrize(
    ("change", "reason", "evictions"),
    [
        (deny_evictions, "denied an eviction: change freeze", 0),
        (opt_out, "opts out of eviction", 0),
        (taint_the_empty_node, "no other suitable node", 0),
        (attract_to_the_same_node, "the scheduler did not choose another node", 1),
    ],
)
@virtual
async def test_report_explains_why_replicas_stay_together(
    change: Callable[[World], None], reason: str, evictions: int
) -> None:
    cluster = with_workloads(Deployment("shop", "web", 2))
    plan = plan_with_drain_forecast(cluster, REBOOT)
    cluster.world.on("after", "reboot", "worker-2", change)
    (task,) = await lost_spread(cluster, plan)
    assert "shop/Deployment/web" in task
    assert reason in task
    verbs = [c.verb for c in cluster.world.changes]
    assert verbs[::-1].index("uncordon") == evictions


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
def test_only_a_loss_of_redundancy_needs_a_move(before: str, after: str, is_lost: bool) -> None:
    spread = current_spread(spread_over(*before.split()), ["w"])
    assert bool(shortfalls(spread_over(*after.split()), spread)) == is_lost
