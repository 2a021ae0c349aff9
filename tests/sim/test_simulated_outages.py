"""The simulator reproduces the effects of a broken control plane."""

from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import API, CONTROL_PLANE, Drill
from support.sim.harness import virtual

MANAGER = "kube-controller-manager"


@virtual
async def test_crashing_api_servers_keep_restarting_and_make_nodes_unreadable() -> None:
    broken, healthy = Drill(), Drill(["worker"])
    broken.crash(API, *CONTROL_PLANE)
    await broken.wait(600)

    assert broken.world.hosts["cp-1"].units[API].state == "starting"
    state = await broken.cluster.session().observer.observe()
    assert (state.nodes, state.add_ons) == ((), ())
    assert await broken.pawl("status") != 0
    assert await healthy.pawl("status") == 0


@virtual
async def test_pods_and_rollouts_wait_for_a_controller_manager() -> None:
    drill = Drill()
    world, orders = drill.world, Deployment("shop", "orders", 2)
    proxy = world.add_ons["kube-system/DaemonSet/kube-proxy"]
    drill.crash(MANAGER, *CONTROL_PLANE)
    drill.deploy(orders)
    proxy.roll((("kube-proxy", "kube-proxy:v1.33.5"),), world.now, len(world.nodes))
    await drill.wait(600)

    assert world.observe_add_on(proxy).rolling
    assert not world.pods.pods_of(orders)
    assert not world.pods.replica_status(orders.key).pending

    world.crashing.clear()
    world.stop(world.hosts["cp-1"], MANAGER)
    world.start(world.hosts["cp-1"], MANAGER)
    await drill.wait(600)

    assert not world.observe_add_on(proxy).rolling
    assert world.pods.serving(orders) == 2
