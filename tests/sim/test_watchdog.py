"""Hosts return to service without pawl, and pawl copes with that when it returns."""

import asyncio

import pytest

from pawl.core.engine.effects import Effect, NoHook
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.clusters import ETCD, FAST_POLICY
from support.sim.harness import Crash, build_plan, run_plan, versions, virtual

UPGRADE = Target(kubernetes="1.37.0")
THREE_MINUTES = 180.0


def kubeadm_cluster(etcd: str = "3.6.14") -> SimCluster:
    return SimCluster(
        policy=FAST_POLICY,
        kubeadm=True,
        workers=0,
        workloads=False,
        elections=None,
        etcd_version=etcd,
    )


def out_of_service(cluster: SimCluster) -> list[str]:
    world = cluster.world
    world.advance()
    down = [f"{h.name}/{c}" for h in world.hosts.values() for c, u in h.units.items() if not u.up]
    return down + [name for name, entry in world.balancer.items() if entry.admin != "ready"]


class Absence(NoHook):
    """Makes pawl "slow", "suspended" or "killed" for three minutes at a point such as "before stop
    cp-2/etcd" in a matching step. With "rebooted", pawl is killed and cp-2 reboots."""

    def __init__(self, cluster: SimCluster, step: str, point: str, fault: str) -> None:
        self.cluster, self.session = cluster, cluster.session("me")
        self._step, self._point, self._fault = step, point, fault
        self.down: list[str] | None = None

    async def before(self, effect: Effect) -> None:
        await self._at("before", effect)

    async def after(self, effect: Effect) -> None:
        await self._at("after", effect)

    async def _at(self, when: str, effect: Effect) -> None:
        matches = f"{when} {effect.name} {effect.target}".startswith(self._point)
        if self.down is not None or not matches or self._step not in effect.step:
            return
        if self._fault != "slow":
            self.session.process.freeze()
        world = self.cluster.world
        if self._fault == "rebooted":
            world.reboot("cp-2")
        await asyncio.sleep(THREE_MINUTES)
        self.down = out_of_service(self.cluster)
        host = world.hosts["cp-2"]
        assert host.current["kubelet"] == host.units["kubelet"].version
        if not self.down:
            assert host.current["kubelet"].startswith(world.emulates("cp-2"))
        self.returns()

    def returns(self) -> None:
        self.session.process.thaw()
        if self._fault in ("killed", "rebooted"):
            raise Crash


@pytest.mark.parametrize(
    ("step", "point", "fault"),
    [
        ("control-plane", "before stop cp-2/kube-apiserver", "suspended"),
        ("control-plane", "before start cp-2/kube-apiserver", "suspended"),
        ("finalize", "before stop cp-2/kubelet", "suspended"),
        ("finalize", "after stop cp-2/kubelet", "killed"),
        ("finalize", "after stop cp-2/etcd", "rebooted"),
        ("finalize", "after start cp-2/kubelet", "killed"),
        ("finalize", "before start cp-2/kube-apiserver", "suspended"),
    ],
)
@virtual
async def test_host_recovers_and_the_run_completes(step: str, point: str, fault: str) -> None:
    cluster = kubeadm_cluster()
    plan, absence = build_plan(cluster, UPGRADE), Absence(cluster, step, point, fault)
    try:
        ended = await run_plan(cluster, plan, session=absence.session, hook=absence)
    except Crash:
        ended = await run_plan(cluster, plan, holder="resumed")
    assert (absence.down, ended.outcome) == ([], "done"), ended.why
    found = versions(cluster)
    assert (found["emulates"], found["controllers"]) == ({"1.37"}, {"1.37.0"})
    assert cluster.world.violations == []


@virtual
async def test_components_stay_stopped_while_pawl_is_connected() -> None:
    cluster = kubeadm_cluster("3.5.33")
    absence = Absence(cluster, "etcd", "after stop cp-2/etcd", "slow")
    await run_plan(cluster, build_plan(cluster, ETCD), session=absence.session, hook=absence)
    assert set(absence.down or ()) == {"cp-2", "cp-2/etcd", "cp-2/kube-apiserver"}


@virtual
async def test_recovered_member_keeps_running_if_another_has_failed() -> None:
    class SecondFault(Absence):
        def returns(self) -> None:
            self.cluster.world.stop(self.cluster.world.hosts["cp-3"], "etcd")
            self.cluster.world.changes.clear()
            super().returns()

    cluster = kubeadm_cluster()
    absence = SecondFault(cluster, "finalize", "before stop cp-2/kubelet", "suspended")
    plan = build_plan(cluster, UPGRADE)
    ended = await run_plan(cluster, plan, session=absence.session, hook=absence)
    assert (ended.outcome, "cp-3" in ended.why) == ("failed", True)
    assert [c.target for c in cluster.world.changes if c.verb == "stop"] == []
