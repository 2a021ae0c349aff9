"""What one worker says, by its kubelet or over SSH, does no harm to other machines."""

from __future__ import annotations

from contextlib import suppress

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect, NoHook
from pawl.core.engine.state_cache import FULL_INTERVAL_SECONDS
from pawl.core.model.errors import Fenced, Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.planning.planner import plan
from pawl.core.ports.hosts import OutOfServiceRecord
from pawl.simulator.cluster import SimCluster
from pawl.simulator.hosts import SimHosts
from pawl.simulator.ports import SimObserver
from support.sim.harness import UP, drive, planned, virtual


class Drained(SimHosts):
    """The worker says that pawl has drained cp-2."""

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        lie = OutOfServiceRecord(what="drained", name="cp-2", epoch=0)
        return (lie,) if host == "worker-1" else await super().claim(host, epoch)


class Outbids(SimHosts):
    """The worker answers each claim with a newer epoch, once it lies."""

    lies = False

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        if self.lies and host == "worker-1":
            raise Fenced("another pawl was here", host=host, epoch=epoch + 1)
        return await super().claim(host, epoch)


class Mistaken(SimObserver):
    broken = False

    async def observe(self, known: ClusterState | None = None) -> ClusterState:
        if self.broken:
            raise ValueError("nobody has thought of it")
        return await super().observe(known)


@virtual
async def test_it_has_no_api_server_put_back_that_a_person_took_out() -> None:
    cluster = SimCluster()
    made, session = planned(cluster), cluster.session("me")
    cluster.world.balancer["cp-2"].admin = "maint"
    session.hosts = Drained(session.process)
    ended = await drive(cluster, made, session=session)
    assert (ended.outcome, cluster.world.balancer["cp-2"].admin) == ("failed", "maint")


@pytest.mark.parametrize("outbid", [False, True])
@virtual
async def test_a_reading_that_ends_the_run_leaves_no_member_stopped(outbid: bool) -> None:
    cluster = SimCluster(elections=None)
    made, session = planned(cluster), cluster.session("me")
    session.hosts = hosts = Outbids(session.process)
    session.observer = observer = Mistaken(session.process)

    class WhileStopped(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "stop":
                observer.broken, hosts.lies = True, outbid
                await session.clock.sleep(2 * FULL_INTERVAL_SECONDS)

    with pytest.raises(ValueError, match="nobody has thought of it"):
        await drive(cluster, made, session=session, hook=WhileStopped())
    assert [m.healthy for m in cluster.state().members] == [True] * 3


@pytest.mark.parametrize("reported", ["0.1.0", "2.0.0", None])
@pytest.mark.parametrize("chosen", ["1.36.0", "0.1.0", "2.0.0", "none"])
@virtual
async def test_any_version_of_its_kubelet_gets_a_plan_or_a_reason(
    reported: str | None, chosen: str
) -> None:
    cluster = SimCluster()
    state = edits.installed(cluster.state(), "worker-1", "kubelet", chosen=chosen)
    nodes = [replace(n, kubelet=reported) if n.name == "worker-1" else n for n in state.nodes]
    with suppress(Refused):
        plan(replace(state, nodes=tuple(nodes)), UP, cluster.config)
