"""Tests of nodes whose names differ from their hosts' names, as is common on cloud providers."""

import pytest

from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.groups import replacing
from support.sim.harness import FULL_UPGRADE, build_plan, run_plan, virtual


def named_by_cloud(**options: object) -> SimCluster:
    """Return a cluster whose node on worker-1 is ip-worker-1."""
    cluster = SimCluster(**options)  # type: ignore[arg-type]
    nodes = cluster.world.nodes
    for name in list(nodes):
        node = nodes.pop(name)
        node.name = f"ip-{name}"
        nodes[node.name] = node
    for pod in cluster.world.pods.pods.values():
        pod.node = f"ip-{pod.node}"
    return cluster


def expire_heartbeat(world: World) -> None:
    """Make the last heartbeat of cp-1's kubelet older than the node monitor grace period."""
    world.nodes["ip-cp-1"].last_report = world.now - 1000.0


@pytest.mark.parametrize(
    ("kubeadm", "strategy"), [(True, "in-place"), (False, "in-place"), (False, "replace")]
)
@virtual
async def test_cluster_is_upgraded_when_node_and_host_names_differ(
    kubeadm: bool, strategy: str
) -> None:
    cluster = named_by_cloud(kubeadm=kubeadm)
    cluster.world.on("after", "stop", "cp-1/kubelet", expire_heartbeat)
    plan = build_plan(cluster, replacing(FULL_UPGRADE, method=strategy))
    result = await run_plan(cluster, plan)
    assert (result.outcome, cluster.world.violations) == ("done", []), result.why
