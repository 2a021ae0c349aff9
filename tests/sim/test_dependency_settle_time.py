"""Clients move only after their dependencies have stayed Ready for the settle time."""

from pawl.core.model.settings.pace import Pace
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import POD_START, Deployment
from support.groups import replacing
from support.sim.clusters import prepare_node_upgrade, with_deployments
from support.sim.harness import plan_with_drain_forecast, run_plan, virtual


async def upgrade_nodes(cluster: SimCluster, strategy: str) -> None:
    target = replacing(prepare_node_upgrade(cluster), method=strategy)
    plan = plan_with_drain_forecast(cluster, target)
    result = await run_plan(cluster, plan)
    assert result.outcome == "done", result.why


@virtual
async def test_dependency_settles_even_with_tiers_in_between() -> None:
    """`last` is two tiers after `first`, and has no dependency on the node in the tier between."""
    cluster = with_deployments(
        Deployment(namespace="shop", name="zero", replicas=1),
        Deployment(namespace="shop", name="first", replicas=1),
        Deployment(namespace="shop", name="mid", replicas=1, after="zero"),
        Deployment(namespace="shop", name="other", replicas=1, after="zero"),
        Deployment(namespace="shop", name="last", replicas=1, after="first,mid"),
        pace=Pace(settle=10.0),
    )
    pods = cluster.world.pods
    on_worker_1 = ("first", "other", "last")
    for pod in pods.pods.values():
        pod.node = "worker-1" if pod.name.startswith(on_worker_1) else "worker-2"
    await upgrade_nodes(cluster, "replace")
    restarted = {
        c.target.split()[0]: c.at for c in reversed(cluster.world.changes) if c.verb == "restart"
    }
    assert restarted["first"] <= restarted["other"] < restarted["first"] + 10
    assert restarted["last"] >= restarted["first"] + POD_START + 10


@virtual
async def test_dependency_settles_while_others_in_its_tier_are_still_moving() -> None:
    cluster = with_deployments(
        Deployment(namespace="shop", name="data", replicas=1, starts=1.0),
        Deployment(namespace="shop", name="slow", replicas=1, starts=8.0),
        Deployment(namespace="shop", name="user", replicas=1, after="data"),
        pace=Pace(settle=10.0),
    )
    pods = cluster.world.pods
    for pod in pods.pods.values():
        pod.node = "worker-1"
    await upgrade_nodes(cluster, "replace")
    restarted = {
        c.target.split()[0]: c.at for c in reversed(cluster.world.changes) if c.verb == "restart"
    }
    assert 11 <= restarted["user"] - restarted["data"] < 14
