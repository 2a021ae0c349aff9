"""Faults that interrupt the restart of a kubeadm control plane node, or its rollback."""

from typing import Any

import anyio
import pytest

from pawl.core.engine.effects import Effect, NoHook
from pawl.core.model.errors import Unreachable
from pawl.simulator.cluster import SimCluster
from support.sim.errors import MINOR, POLICY, leftovers
from support.sim.faults import CrashAfterEffect, OnStepStart
from support.sim.gate_sweep import Intercepted
from support.sim.harness import FULL_UPGRADE, Crash, build_plan, run_plan, versions, virtual
from support.sim.rollback import KillAt, crash_upgrade, rollback_plan_for

BASE = "control-plane/1.37.0"


def kubeadm() -> SimCluster:
    cluster = SimCluster(kubeadm=True, policy=POLICY, elections=None, workers=1, workloads=False)
    cluster.world.etcd.lead("cp-1")
    return cluster


@virtual
async def test_resumed_rollback_that_fails_restores_the_emulation() -> None:
    cluster = kubeadm()
    plan = await crash_upgrade(cluster, FULL_UPGRADE, f"{BASE}/backup", "snapshot")
    back, kill = rollback_plan_for(cluster, plan), CrashAfterEffect("start", "cp-3/kube-apiserver")
    cluster.world.crashing.add(("kube-apiserver@cp-3", "1.36.0"))
    with pytest.raises(Crash):
        await run_plan(cluster, back, run="back", hook=kill)
    result = await run_plan(cluster, back, run="back")
    assert "Rolled back: kube-apiserver 1.37.0" in result.why
    assert versions(cluster)["emulates"] == {"1.36"}


@virtual
async def test_resumed_step_keeps_a_pod_that_has_recovered_from_its_crashes() -> None:
    cluster, step = kubeadm(), f"{BASE}/upgrade/cp-2"
    plan = await crash_upgrade(cluster, FULL_UPGRADE, step, "start")
    cluster.world.hosts["cp-2"].units["etcd"].restarts = 2
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=KillAt(step, "enable-balancer"))
    assert cluster.world.hosts["cp-2"].units["etcd"].version == FULL_UPGRADE.etcd


@virtual
async def test_stalled_staging_does_not_keep_the_api_server_of_a_failed_step_down() -> None:
    cluster, stalls = kubeadm(), []
    session = cluster.session()

    async def stall(method: str, call: Any) -> Any:
        if method == "stage" and call.args[0] == "worker-1":
            stalls.append("began")
            await anyio.sleep(600.0)
            stalls.append("ended")
        return await call()

    class Fault(NoHook):
        async def before(self, effect: Effect) -> None:
            if effect.name == "switch":
                raise Unreachable("timed out.")

    session.runtime = Intercepted(session.runtime, stall)  # type: ignore[assignment]
    result = await run_plan(cluster, build_plan(cluster), session=session, hook=Fault())
    assert (result.outcome, leftovers(cluster), set(stalls)) == ("failed", set(), {"began"})


@virtual
async def test_node_whose_kubelet_starts_late_is_drained_and_configured() -> None:
    cluster, step = kubeadm(), f"{BASE}/finalize/cp-1"
    world = cluster.world

    def delay_kubelet() -> None:
        world.stop(world.hosts["cp-1"], "kubelet")
        world.later(0.3, lambda: world.start(world.hosts["cp-1"], "kubelet"))

    kill, fault = KillAt(step, "switch"), OnStepStart(step, delay_kubelet)
    with pytest.raises(Crash):
        await run_plan(cluster, build_plan(cluster), hook=kill, listener=fault)
    assert {"cordon", "kubeadm-upgrade"} <= {e.name for e in kill.effects}


@virtual
async def test_kubelet_rollback_starts_its_stopped_member_when_quorum_is_lost() -> None:
    cluster = kubeadm()
    world, plan = cluster.world, build_plan(cluster, MINOR)
    assert (await run_plan(cluster, plan)).outcome == "done"
    world.on("after", "stop", "cp-2/etcd", lambda w: w.reboot("cp-3", 600.0))
    kill = CrashAfterEffect("start", "cp-2/etcd")
    with pytest.raises(Crash):
        await run_plan(cluster, rollback_plan_for(cluster, plan), run="back", hook=kill)
    assert not world.hosts["cp-3"].up


@virtual
async def test_resumed_step_stops_a_pod_whose_removal_the_kubelet_has_ignored() -> None:
    cluster, kill = kubeadm(), CrashAfterEffect("stop", "cp-2/etcd")
    world, plan = cluster.world, build_plan(cluster)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=kill)
    pod = world.hosts["cp-2"].units["etcd"]
    pod.state = "stopping"

    def terminate(_: object) -> None:
        pod.state = "down"

    world.on("before", "stop", "cp-2/etcd", terminate)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect("start", "cp-2/etcd"))
    assert pod.version == FULL_UPGRADE.etcd
