"""Every part of a run uses the same definition of health."""

import pytest

from support.sim.drill import API, CONTROL_PLANE, Drill
from support.sim.harness import virtual
from support.sim.settings import NEW

SCHEDULER = "kube-scheduler"


def small() -> Drill:
    return Drill(kubeadm=False, workers=1, workloads=False, etcd_version="3.6.14")


def stop_schedulers(drill: Drill, state: str) -> None:
    for name in CONTROL_PLANE:
        drill.world.excused.add(name)
        drill.world.hosts[name].units[SCHEDULER].state = state


@pytest.mark.parametrize("state", ["down", "failed"])
@virtual
async def test_soak_fails_if_the_schedulers_exit_without_a_restart(state: str) -> None:
    drill = small()
    world = drill.world

    def is_soaking() -> bool:
        return all(world.emulates(name) and world.api_ready(name) for name in CONTROL_PLANE)

    drill.once(is_soaking, lambda: stop_schedulers(drill, state), 10)
    assert await drill.pawl(f"upgrade --to {NEW} --yes") == 4
    assert "into the soak" in drill.out
    assert "without a regression" not in drill.out
    assert all(map(world.emulates, CONTROL_PLANE))


@virtual
async def test_stopped_scheduler_does_not_excuse_the_stop_of_its_api_server() -> None:
    drill = small()
    world = drill.world
    drill.once(lambda: world.emulates("cp-1"), lambda: stop_schedulers(drill, "down"))
    assert await drill.pawl(f"upgrade --to {NEW} --yes") == 4
    assert f"{SCHEDULER} on cp-" in drill.out
    assert [change.target for change in world.changes if change.verb == "stop"] == [f"cp-1/{API}"]


@virtual
async def test_flapping_api_server_is_reported_and_blocks_an_upgrade_until_it_is_stable() -> None:
    drill = small()
    await drill.wait(600)
    unit = drill.world.hosts["cp-2"].units[API]
    unit.restarts, unit.since = 3, drill.world.now
    await drill.pawl("status")
    cause = f"{API} 1.33.4 has crashed recently on cp-2"
    assert cause in drill.out
    assert await drill.pawl(f"plan --to {NEW}") == 2
    assert cause in drill.out
    await drill.wait(300)
    assert await drill.pawl(f"plan --to {NEW}") == 0
