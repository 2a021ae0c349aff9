"""The simulator keeps stale data where a real cluster does, so a step that omits a part fails."""

from __future__ import annotations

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
