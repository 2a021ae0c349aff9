"""A run sets the prober's load according to what it is doing."""

from itertools import groupby

import anyio
from msgspec.structs import replace

from pawl.core.model.settings.policy import SoakConfig
from pawl.core.ports.prober import Load
from pawl.simulator.cluster import SimCluster
from support.sim.clusters import ETCD, FAST_POLICY
from support.sim.harness import approve, build_plan, run_plan, virtual
from support.sim.prober import FakeProber


@virtual
async def test_load_is_reduced_during_a_soak_and_paused_until_an_approval() -> None:
    policy = replace(FAST_POLICY, soak=SoakConfig(etcd=120.0), approvals=("etcd-last-member",))
    cluster, prober = SimCluster(policy=policy), FakeProber()
    plan, session = build_plan(cluster, ETCD), cluster.session()
    session.prober = prober  # type: ignore[assignment]
    await prober.start()

    async def approve_later() -> None:
        await anyio.sleep(600)
        approve(cluster, plan, "etcd-last-member")

    async with anyio.create_task_group() as group:
        group.start_soon(approve_later)
        assert (await run_plan(cluster, plan, session=session)).outcome == "done"
    loads = [load for load, _ in groupby(prober.loads)]
    wait = loads.index(Load.PAUSED)
    assert prober.loads.count(Load.IDLE) > 100, "the load is set once per second of the soak"
    assert Load.FULL in loads[wait:]
    assert loads.count(Load.PAUSED) == 1
