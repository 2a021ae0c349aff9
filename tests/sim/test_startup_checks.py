"""A certificate that breaks during a run stops the run before its host is changed."""

import pytest

from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.faults import OnStepStart
from support.sim.harness import FULL_UPGRADE, build_plan, resume, run_plan, virtual
from support.sim.rollback import FAST_POLICY, crash_upgrade, roll_back

FILE = "/etc/kubernetes/kubelet.conf"


@pytest.mark.parametrize("node", ["cp-2", "worker-2"])
def test_certificate_broken_after_preflight_stops_the_run_before_the_drain(node: str) -> None:
    @virtual
    async def scenario() -> None:
        cluster = SimCluster(kubeadm=True, elections=None)
        world, plan = cluster.world, build_plan(cluster, FULL_UPGRADE)
        step = [s.id for s in plan.steps if getattr(s.action, "node", "") == node][-1]
        before: list[int] = []

        def expire() -> None:
            world.hosts[node].certificates = {FILE: world.now - 1}
            before.append(len(world.changes))

        result = await run_plan(cluster, plan, listener=OnStepStart(step, expire))
        assert result.outcome == "failed"
        assert f"PAWL-H003 certificate {FILE} on {node}" in result.why
        assert [c.identity for c in world.changes[before[0] :] if node in c.identity[1]] == []
        world.hosts[node].certificates = {}
        resume(cluster)
        result = await run_plan(cluster, plan, holder="again")
        assert (result.outcome, world.violations) == ("done", []), result.why

    scenario()


@virtual
async def test_point_of_no_return_is_not_passed_with_a_broken_control_plane_certificate() -> None:
    cluster = SimCluster(kubeadm=True, elections=None)
    world, plan = cluster.world, build_plan(cluster, Target(kubernetes="1.37.0"))

    def expire() -> None:
        world.hosts["cp-3"].certificates = {FILE: world.now - 1}

    result = await run_plan(cluster, plan, listener=OnStepStart("point-of-no-return", expire))
    assert result.outcome == "failed"
    assert f"PAWL-H003 certificate {FILE} on cp-3" in result.why
    assert {server.emulation_version for server in cluster.state().api_servers} == {"1.36"}


@virtual
async def test_expired_certificate_does_not_block_a_rollback() -> None:
    cluster = SimCluster(policy=FAST_POLICY)
    target = Target(etcd="3.6.14", only=("etcd",))
    await crash_upgrade(cluster, target, "etcd/3.6.14/upgrade/etcd-3", "stop")
    for host in cluster.world.hosts.values():
        host.certificates = {FILE: cluster.world.now - 1}
    await roll_back(cluster)
