"""Nodes that are called otherwise than their machines, as where a cloud names them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from pawl.simulator.cluster import SimCluster
from pawl.simulator.world import World
from support.sim.harness import UP, drive, planned, virtual


def named_by_cloud(**how: object) -> SimCluster:
    """Return a cluster whose node on worker-1 is ip-worker-1."""
    cluster = SimCluster(**how)  # type: ignore[arg-type]
    nodes = cluster.world.nodes
    for name in list(nodes):
        node = nodes.pop(name)
        node.name = f"ip-{name}"
        nodes[node.name] = node
    for pod in cluster.world.pods.pods.values():
        pod.node = f"ip-{pod.node}"
    return cluster


def silent(world: World) -> None:
    """Make it so that its kubelet has not reported for longer than the API waits."""
    world.nodes["ip-cp-1"].last_report = world.now - 1000.0


@pytest.mark.parametrize(
    ("kubeadm", "strategy"), [(True, "in-place"), (False, "in-place"), (False, "replace")]
)
@virtual
async def test_a_cluster_is_upgraded_whatever_its_nodes_are_called(
    kubeadm: bool, strategy: str
) -> None:
    cluster = named_by_cloud(kubeadm=kubeadm)
    cluster.world.on("after", "stop", "cp-1/kubelet", silent)
    plan = planned(cluster, replace(UP, node_strategy=strategy))
    ended = await drive(cluster, plan)
    assert (ended.outcome, cluster.world.violations) == ("done", []), ended.why
