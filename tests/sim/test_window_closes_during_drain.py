"""Tests a maintenance window that closes while a drain is moving a single Redis pod."""

import json

from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import Drill
from support.sim.harness import virtual
from support.sim.settings import NEW

REDIS = "shop/StatefulSet/redis"
FREEZE = {"from": "2000-01-01", "until": "2099-01-01", "reason": "The window has closed"}


@virtual
async def test_wait_for_the_next_window_is_not_reported_as_downtime() -> None:
    drill = Drill(workers=2)
    redis = Deployment("shop", "redis", 1, kind="StatefulSet", service=True, starts=40, pulls=0)
    drill.deploy(redis, Deployment("shop", "client", 12, after="redis"))
    await drill.wait(600)

    def close_window() -> None:
        drill.settings["policy"]["freeze"] = [FREEZE]
        drill.workstation()

    drill.once(lambda: not drill.world.pods.serving(redis), close_window)
    assert await drill.pawl(f"upgrade --to {NEW} --yes") != 0
    assert not any(node.unschedulable for node in drill.world.nodes.values())
    assert not drill.world.pods.serving(redis)

    await drill.wait(7 * 24 * 3600)
    del drill.settings["policy"]["freeze"]
    assert await drill.pawl("run") == 0
    await drill.pawl("report -o json")
    rows = [row for row in json.loads(drill.out)["applications"] if row["application"] == REDIS]
    assert {row["result"] for row in rows} == {"announced"}
    assert all(40 <= row["observed"] < 45 for row in rows), rows
