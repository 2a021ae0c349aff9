"""Plans for selected nodes (`--node`), and plans that need an approval for each node."""

import pytest

from pawl.core.model.errors import Refused
from pawl.core.model.plan import Target
from support.sim.harness import build_plan, run_plan, virtual
from support.sim.maintenance import cluster_with

NEW = "1.37.0"


@pytest.mark.parametrize("kubeadm", [True, False])
@virtual
async def test_cluster_is_upgraded_node_by_node(kubeadm: bool) -> None:
    cluster = cluster_with(kubeadm=kubeadm)
    control_plane = build_plan(cluster, Target(kubernetes=NEW, only=("control-plane",)))
    assert (await run_plan(cluster, control_plane)).outcome == "done"
    remaining = build_plan(cluster, Target(kubernetes=NEW))
    for node in [s.action.node for s in remaining.steps if s.action.node]:
        plan = build_plan(cluster, Target(kubernetes=NEW, only=("nodes",), nodes=(node,)))
        assert [s.action.node for s in plan.steps if s.action.node] == [node]
        result = await run_plan(cluster, plan, run=node)
        assert result.outcome == "done", result.why
    assert [s.id for s in build_plan(cluster, Target(kubernetes=NEW)).steps] == ["verify"]


@pytest.mark.parametrize(
    ("node", "pool", "reason"),
    [("worker-9", "", "does not exist"), ("worker-1", "control-plane", "is not in pool")],
)
@virtual
async def test_plan_rejects_a_node_that_it_would_ignore(node: str, pool: str, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        build_plan(cluster_with(), Target(reboot="always", nodes=(node,), pool=pool))


@virtual
async def test_each_node_has_its_own_approval() -> None:
    plan = build_plan(cluster_with(kubeadm=True), Target(kubernetes=NEW, confirm_nodes=True))
    approvals = {s.action.node: s.approval for s in plan.steps if s.action.node}
    assert {"cp-1", "worker-1"} <= approvals.keys()
    assert approvals == {node: f"node-{node}" for node in approvals}
