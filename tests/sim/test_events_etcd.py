"""Kubespray's etcd cluster for events shares the main cluster's binary."""

import pytest

from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan
from pawl.core.model.errors import Refused
from pawl.simulator.cluster import SimCluster
from support.sim.harness import virtual


@virtual
async def test_events_cluster_cannot_skip_a_minor_version() -> None:
    cluster = SimCluster(etcd_version="3.4.37", elections=None)
    assert (await plan(cluster.session(), Goal(etcd="3.6"))).steps
    cluster.world.etcd.has_events_cluster = True
    with pytest.raises(Refused, match=r"etcd-events.service.*`--etcd 3.5`"):
        await plan(cluster.session(), Goal(etcd="3.6"))
    assert (await plan(cluster.session(), Goal(etcd="3.5"))).steps
