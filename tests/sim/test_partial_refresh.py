"""The simulator keeps stale data where a real cluster does, so a step that omits a part fails."""

import pytest

from pawl.core.ports.observer import ALL_PARTS, StatePart
from pawl.simulator.cluster import SimCluster
from support.sim.harness import virtual


@pytest.mark.parametrize("part", sorted(ALL_PARTS))
@virtual
async def test_refresh_updates_only_the_requested_part(part: StatePart) -> None:
    cluster = SimCluster(workers=1, workloads=False)
    world, observer = cluster.world, cluster.session().observer
    before = await observer.observe()
    world.crash_loop(world.hosts["etcd-1"], "etcd")
    world.crash_loop(world.hosts["cp-1"], "kube-apiserver")
    world.nodes["worker-1"].unschedulable = True
    world.balancer_up = False

    after = await observer.refresh(before, parts=frozenset({part}))

    changed = {
        "etcd": after.members != before.members,
        "api": after.api_servers != before.api_servers,
        "nodes": after.nodes != before.nodes,
        "balancer": any(unread.source == "load balancer" for unread in after.unread),
    }
    assert {name for name in changed if changed[name]} == {part} - {"machines"}


@virtual
async def test_refresh_of_one_node_keeps_the_other_nodes() -> None:
    cluster = SimCluster(workers=2, workloads=False)
    observer = cluster.session().observer
    before = await observer.observe()
    for node in cluster.world.nodes.values():
        node.unschedulable = True

    after = await observer.refresh(before, parts=frozenset({"api"}), nodes=["worker-1"])

    assert [n.name for n in after.nodes if n.unschedulable] == ["worker-1"]


@virtual
async def test_refresh_keeps_the_state_and_the_error_of_a_host_that_it_does_not_read() -> None:
    cluster = SimCluster(workers=2, workloads=False)
    world, observer = cluster.world, cluster.session().observer
    world.power_off("worker-1")
    before = await observer.observe()
    world.boot("worker-1")
    world.power_off("worker-2")

    after = await observer.refresh(before, "cp-1")

    assert [u.source for u in after.unread] == ["host worker-1"]
    assert [h.name for h in after.hosts if not h.reachable] == ["worker-1"]


@virtual
async def test_refresh_keeps_what_only_a_full_observation_reads() -> None:
    cluster = SimCluster(workers=1, workloads=False)
    cluster.world.api_services["v1beta1.metrics.k8s.io"] = "MissingEndpoints"
    observer = cluster.session().observer
    before = await observer.observe()

    assert (await observer.refresh(before)).unavailable_apis == before.unavailable_apis != ()


@virtual
async def test_empty_node_list_is_an_error_while_a_kubelet_runs() -> None:
    cluster = SimCluster(workers=1, workloads=False)
    observer = cluster.session().observer
    before = await observer.observe()
    del cluster.world.nodes["worker-1"]

    for state in (await observer.observe(), await observer.refresh(before)):
        assert [u.source for u in state.unread] == ["nodes"]
    cluster.world.stop(cluster.world.hosts["worker-1"], "kubelet")
    assert (await observer.observe()).complete
