"""A worker that is down during a rollback gets no pods until it has been rolled back too."""

from support.sim.drill import Drill
from support.sim.harness import virtual
from support.sim.settings import OLD


@virtual
async def test_worker_that_is_down_stays_cordoned_until_its_own_rollback() -> None:
    drill, roll_back = Drill(workers=3), f"rollback --to {OLD} --yes"
    await drill.upgrade()
    drill.world.power_off("worker-3")
    await drill.wait(400)
    assert await drill.pawl(roll_back) == 1
    assert "The rollback cordons it" in " ".join(drill.out.split())
    assert "not reverted" not in drill.out
    assert await drill.pawl(roll_back) == 2  # It is still down.
    assert drill.world.nodes["worker-3"].unschedulable
    drill.world.boot("worker-3")
    await drill.wait(120)
    assert await drill.pawl(roll_back) == 0
    assert not drill.world.nodes["worker-3"].unschedulable
    assert set(drill.versions("kubelet")) == {OLD}
