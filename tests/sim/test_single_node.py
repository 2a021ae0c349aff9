"""Clusters in which the pods of a node cannot run on any other node."""

import pytest

from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import Taint
from pawl.core.model.plan import Target
from pawl.core.planning import overview
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.harness import plan_with_drain_forecast, run_plan, versions, virtual
from support.sim.maintenance import HOOKS, cluster_with, history

UPGRADE = Target(kubernetes="1.37.0")
SHAPES = [(1, 0, "cp-1"), (1, 1, "worker-1"), (3, 1, "worker-1")]


def wiki_on(node: str, control_planes: int, workers: int, minimum: int = 1) -> SimCluster:
    """Return a kubeadm cluster that runs two replicas with a PDB, both on `node`."""
    cluster = cluster_with(
        *HOOKS, kubeadm=True, control_planes=control_planes, etcd=control_planes, workers=workers
    )
    world = cluster.world
    for name, other in world.nodes.items():
        if name.startswith("cp-") and name != node:
            other.taints.append(
                Taint(key="node-role.kubernetes.io/control-plane", effect="NoSchedule")
            )
    world.pods.deployments[:] = [
        Deployment(namespace="home", name="wiki", replicas=2, minimum=minimum)
    ]
    world.pods.pods.clear()
    world.settle()
    for pod in world.pods.pods.values():
        pod.node, pod.ready_at = node, 0.0
    world.violations.clear()
    return cluster


@pytest.mark.parametrize(("control_planes", "workers", "node"), SHAPES)
@virtual
async def test_only_node_is_upgraded_with_its_pods_in_place(
    control_planes: int, workers: int, node: str
) -> None:
    cluster = wiki_on(node, control_planes, workers)
    pods = set(cluster.world.pods.pods)
    plan = plan_with_drain_forecast(cluster, UPGRADE)
    assert [(d.workload, d.cause) for d in plan.downtime] == [("home/Deployment/wiki", "kubelet")]
    assert "App downtime" not in overview.text(plan)
    assert ("  Drains " in overview.text(plan)) is bool(workers)
    assert "PAWL-N007" in {f.code for f in plan.findings}
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "done", ended.why
    assert (versions(cluster)["kubelet"], set(cluster.world.pods.pods)) == ({"1.37.0"}, pods)
    assert history(cluster, node)[:3] == ["before_drain", "cordon", "after_drain"]


@pytest.mark.parametrize(("control_planes", "workers", "node"), SHAPES)
@virtual
async def test_only_node_reboots_without_a_drain(
    control_planes: int, workers: int, node: str
) -> None:
    cluster = wiki_on(node, control_planes, workers)
    plan = plan_with_drain_forecast(cluster, Target(reboot="always"))
    assert [d.workload for d in plan.downtime] == ["home/Deployment/wiki"]
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "done", ended.why
    assert "reboot" in history(cluster, node)
    assert [c for c in cluster.world.changes if c.verb == "evict"] == []


@pytest.mark.parametrize("minimum", [1, 2])
@pytest.mark.parametrize("cause", ["cordon", "taint"])
@virtual
async def test_drain_that_a_pdb_would_stall_is_refused(cause: str, minimum: int) -> None:
    cluster = wiki_on("worker-1", 1, 2, minimum)
    other = cluster.world.nodes["worker-2"]
    other.unschedulable, other.cordoned_by = True, "pawl:earlier"
    assert plan_with_drain_forecast(cluster, UPGRADE).steps
    other.unschedulable, other.cordoned_by = cause == "cordon", ""
    other.taints = [Taint(key="gpu", effect="NoSchedule")] * (cause == "taint")
    with pytest.raises(Refused, match="PAWL-W101 PodDisruptionBudget home/wiki"):
        plan_with_drain_forecast(cluster, UPGRADE)
