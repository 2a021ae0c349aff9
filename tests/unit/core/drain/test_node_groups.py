"""The groups of nodes that must not all be drained at once."""

from msgspec.structs import replace

from pawl.core.drain.planning.forecast import forecast_drains
from pawl.core.model.kube.facts import (
    HOSTNAME,
    Budget,
    Controller,
    Node,
    Pod,
    PodShape,
    Selector,
    Workloads,
)
from pawl.core.model.plan import Target
from support.cluster_states import cluster

STATE = cluster(workers=12, kubernetes="1.37.0", kubelet="1.36.0")
EDGE = PodShape(node_selector=(("role", "edge"),))
"""Selects workers 1 to 7."""


def groups(
    workloads: dict[str, tuple[PodShape, range]], *, shared_pdb: bool = False
) -> dict[str, tuple[int, int]]:
    """Return each group's size and limit. Each workload has a pod on the workers in its range."""
    facts = Workloads(
        nodes=tuple(
            Node(
                name=n.name,
                labels={HOSTNAME: n.name, "role": "edge" if i < 7 else "web"},
                cpu=4000,
                memory=1 << 33,
            )
            for i, n in enumerate(STATE.nodes)
        ),
        controllers=tuple(
            Controller(kind="Deployment", namespace="a", name=name, replicas=len(on), shape=shape)
            for name, (shape, on) in workloads.items()
        ),
        pods=tuple(
            Pod(
                namespace="a",
                name=f"{name}-{i}",
                node=f"worker-{i}",
                owner=f"a/Deployment/{name}",
                shape=shape,
            )
            for name, (shape, on) in workloads.items()
            for i in on
        ),
        budgets=(Budget(namespace="a", name="pdb", selector=Selector(), max_unavailable="1"),)
        if shared_pdb
        else (),
    )
    forecast = forecast_drains(facts, STATE, Target(kubernetes="1.37.0"), eviction_timeout=900.0)
    return {g.workload: (len(g.nodes), g.limit) for g in forecast.node_groups}


def test_workload_that_can_run_anywhere_has_no_group() -> None:
    assert groups({"web": (PodShape(), range(1, 13))}) == {}


def test_half_of_the_nodes_that_a_workload_does_not_need_may_be_drained() -> None:
    assert groups({"web": (EDGE, range(1, 4))}) == {"a/Deployment/web": (7, 3)}


def test_workload_that_needs_all_of_its_nodes_is_drained_one_node_at_a_time() -> None:
    ingress = replace(EDGE, host_ports=(("TCP", 443),))
    found = groups({"ingress": (ingress, range(1, 8)), "web": (EDGE, range(1, 4))})
    assert found == {"a/Deployment/ingress": (7, 1)}


def test_node_bound_workloads_with_a_shared_pdb_form_one_group() -> None:
    osds = {
        f"osd-{i}": (PodShape(node_selector=((HOSTNAME, f"worker-{i}"),)), range(i, i + 1))
        for i in range(1, 6)
    }
    assert groups(osds) == {}
    assert groups(osds, shared_pdb=True) == {"a/pdb": (5, 1)}
