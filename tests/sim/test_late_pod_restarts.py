"""An API server rejoins the load balancer only after its new kubelet has restarted it.

A kubelet can take 20 seconds to restart the static pods, so a resumed run finds a drained API
server that is ready and is about to stop.
"""

from functools import partial

import pytest

from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.machine import SimHost
from pawl.simulator.world import World
from support.sim.faults import CrashAfterEffect, request_abort
from support.sim.harness import Crash, build_plan, run_plan, virtual

RESTART_DELAY_SECONDS = 15.0


def delay_pod_restarts(world: World) -> None:
    restart = world._restart_static_pods

    def restart_later(host: SimHost, since: float) -> None:
        world.later(RESTART_DELAY_SECONDS, partial(restart, host, since))

    vars(world)["_restart_static_pods"] = restart_later


@pytest.mark.parametrize("sequel", ["resume", "abort", "lost-journal"])
@pytest.mark.parametrize("effect", ["stop", "start"])
@virtual
async def test_api_server_stays_drained_until_its_kubelet_has_restarted_it(
    effect: str, sequel: str
) -> None:
    # With two stacked members, pawl leaves the restart of the static pods to the kubelet.
    cluster = SimCluster(kubeadm=True, etcd=2, control_planes=2, workers=1, elections=None)
    world = cluster.world
    delay_pod_restarts(world)
    plan = build_plan(cluster, Target(kubernetes="1.37.0", two_step=False))
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=CrashAfterEffect(effect, "cp-2/kubelet"))
    assert world.api_ready("cp-2")
    assert world.balancer["cp-2"].admin == "drain"
    if sequel == "abort":
        request_abort(cluster)
    elif sequel == "lost-journal":
        cluster.journal = MemoryJournal()

    result = await run_plan(cluster, plan, holder="second")
    await world.clock.sleep(2 * RESTART_DELAY_SECONDS)
    world.advance()

    assert result.outcome == ("aborted" if sequel == "abort" else "done"), result.why
    assert [v for v in world.violations if "while in the balancer" in v] == []
    assert world.balancer["cp-2"].admin == "ready"
