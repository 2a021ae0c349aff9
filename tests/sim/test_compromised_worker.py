"""Tests that false data from one worker, by kubelet or SSH, cannot harm other machines."""

from collections.abc import Mapping
from contextlib import suppress

import pytest
from msgspec.structs import replace

from pawl.core.engine.effects import Effect, NoHook
from pawl.core.engine.state_cache import FULL_INTERVAL_SECONDS
from pawl.core.model.errors import Fenced, Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.planning.planner import plan
from pawl.core.ports.hosts import OutOfServiceRecord
from pawl.core.ports.observer import Sample
from pawl.simulator.cluster import SimCluster
from pawl.simulator.hosts import SimHosts
from pawl.simulator.observer import SimObserver
from support.sim.clusters import prepare_node_upgrade
from support.sim.harness import FULL_UPGRADE, build_plan, run_plan, virtual
from support.sim.maintenance import cluster_with, hook


class FalseDrainHosts(SimHosts):
    """Makes worker-1 falsely report that pawl drained cp-2."""

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        false_record = OutOfServiceRecord(what="drained", name="cp-2", epoch=0)
        return (false_record,) if host == "worker-1" else await super().claim(host, epoch)


class FalseEpochHosts(SimHosts):
    """Makes worker-1 reject each claim with a newer epoch once enabled."""

    is_forging = False

    async def claim(self, host: str, epoch: int) -> tuple[OutOfServiceRecord, ...]:
        if self.is_forging and host == "worker-1":
            raise Fenced("another pawl was here", host=host, epoch=epoch + 1)
        return await super().claim(host, epoch)


class FailingObserver(SimObserver):
    broken = False

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        if self.broken:
            raise ValueError("unexpected error")
        return await super().observe(known, sample)


@virtual
async def test_worker_cannot_reenable_an_api_server_that_an_operator_disabled() -> None:
    cluster = SimCluster()
    upgrade_plan, session = build_plan(cluster), cluster.session("me")
    cluster.world.balancer["cp-2"].admin = "maint"
    session.hosts = FalseDrainHosts(session.process)
    result = await run_plan(cluster, upgrade_plan, session=session)
    assert (result.outcome, cluster.world.balancer["cp-2"].admin) == ("failed", "maint")


@pytest.mark.parametrize("outbid", [False, True])
@virtual
async def test_observer_error_leaves_no_member_stopped(outbid: bool) -> None:
    cluster = SimCluster(elections=None)
    upgrade_plan, session = build_plan(cluster), cluster.session("me")
    session.hosts = hosts = FalseEpochHosts(session.process)
    session.observer = observer = FailingObserver(session.process)

    class WhileStopped(NoHook):
        async def after(self, effect: Effect) -> None:
            if effect.name == "stop":
                observer.broken, hosts.is_forging = True, outbid
                await session.clock.sleep(2 * FULL_INTERVAL_SECONDS)

    with pytest.raises(ValueError, match="unexpected error"):
        await run_plan(cluster, upgrade_plan, session=session, hook=WhileStopped())
    assert [m.healthy for m in cluster.state().members] == [True] * 3


@pytest.mark.parametrize("reported", ["0.1.0", "2.0.0", None])
@pytest.mark.parametrize("chosen", ["1.36.0", "0.1.0", "2.0.0", "none"])
@virtual
async def test_any_reported_kubelet_version_yields_a_plan_or_a_refusal(
    reported: str | None, chosen: str
) -> None:
    cluster = SimCluster()
    state = edits.installed(cluster.state(), "worker-1", "kubelet", selected_version=chosen)
    nodes = [replace(n, kubelet=reported) if n.name == "worker-1" else n for n in state.nodes]
    with suppress(Refused):
        plan(replace(state, nodes=tuple(nodes)), FULL_UPGRADE, cluster.config)


@pytest.mark.parametrize("verified", ["192.0.2.1", ""])
@virtual
async def test_hook_runs_only_with_a_verified_address(verified: str) -> None:
    def with_address(state: ClusterState) -> ClusterState:
        hosts = tuple(replace(host, verified_address=verified) for host in state.hosts)
        return replace(state, hosts=hosts)

    class Observer(SimObserver):
        def _snapshot(self, reuse: Mapping[str, Host] | None = None) -> ClusterState:
            return with_address(super()._snapshot(reuse))

        async def read_workers(self, state, names, *, full):
            found = await super().read_workers(state, names, full=full)
            return found and with_address(found)

    cluster = cluster_with(hook("check", "before_drain"))
    upgrade_plan = build_plan(cluster, prepare_node_upgrade(cluster))
    session = cluster.session("me")
    session.observer = Observer(session.process)
    result = await run_plan(cluster, upgrade_plan, session=session)
    received = {each["PAWL_ADDRESS"] for each in cluster.world.hook_variables.values()}
    assert received == {verified} - {""}
    assert ("is not verified" in result.why) == (not verified)
