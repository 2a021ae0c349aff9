"""A rollback of a Kubespray cluster prints the previous versions for the inventory."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.plan import Target
from pawl.core.model.settings.config import KubesprayConfig
from pawl.simulator.cluster import SimCluster
from support.sim.harness import virtual
from support.sim.rollback import crash_upgrade, rollback_plan_for


@virtual
async def test_rollback_prints_the_previous_version() -> None:
    cluster = SimCluster(elections=None)
    cluster.config = replace(cluster.config, kubespray=KubesprayConfig())
    target = Target(kubernetes="1.37.0", only=("control-plane",))
    plan = await crash_upgrade(cluster, target, "control-plane/1.37.0/upgrade/cp-2", "start")
    assert "kube_version: 1.37.0" in (plan.kubespray_inventory or ())
    assert "kube_version: 1.36.0" in (rollback_plan_for(cluster, plan).kubespray_inventory or ())
