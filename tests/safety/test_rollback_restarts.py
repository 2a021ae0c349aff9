"""A plan names the workloads that old controllers restart, and never loses one of their pods."""

import re

import pytest

from pawl.core.model.actions import ReplaceMachine
from pawl.core.rules.rollback_restarts import restarts_workloads
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import NEW, OLD, Drill
from support.sim.harness import virtual

MANAGER = "kube-controller-manager"
CONTROLLERS = f"rollback --to {OLD} --only controllers --yes"


async def with_database() -> Drill:
    drill = Drill(kubernetes=NEW, workers=2, workloads=False)
    drill.deploy(
        Deployment("shop", "db", 1, kind="StatefulSet", service=True),
        Deployment("shop", "legacy", 2, kind="StatefulSet", has_new_revision=False),
    )
    await drill.wait(600)
    return drill


@virtual
async def test_every_plan_that_lowers_the_controllers_names_the_restarts() -> None:
    drill = await with_database()
    for options in ("--emulate", "--only controllers", "", "--only nodes"):
        assert await drill.pawl(f"rollback --to {OLD} {options}") == 0
        named = re.findall(r"PAWL-B018 +StatefulSet (\S+):", drill.out)
        assert named == ([] if options == "--only nodes" else ["shop/db"])
        assert re.search(r"App downtime +shop/StatefulSet/db", drill.out)


@virtual
async def test_advised_emulation_repairs_the_webhook_before_the_restart() -> None:
    drill, rejected = await with_database(), []
    drill.rejects_pods = lambda: "1.34" in drill.serves()
    assert await drill.pawl(CONTROLLERS) == 2
    command = re.findall(r"run `pawl (rollback [^`]+)`", " ".join(drill.out.split()))[0]
    drill.once(lambda: OLD in drill.versions(MANAGER), lambda: rejected.append(drill.serves()))
    assert await drill.pawl(f"{command} --yes") == 0
    await drill.wait(5)
    assert (rejected, set(drill.versions(MANAGER))) == ([["1.33"] * 3], {OLD})
    assert all(" of node " in violation for violation in drill.world.violations)


@pytest.mark.parametrize("way_out", ["waiver", "upgrade"])
@virtual
async def test_gate_stops_the_restart_if_the_pod_is_still_rejected(way_out: str) -> None:
    drill = await with_database()
    drill.rejects_pods = lambda: True
    assert await drill.pawl(f"rollback --to {OLD} --emulate --yes")
    assert set(drill.versions(MANAGER)) == {NEW}
    if way_out == "waiver":
        commands = [re.findall(r"pawl (check waive [^`\n]+)", drill.out)[0], "run"]
    else:
        drill.rejects_pods = lambda: False
        commands = ["runs abort", f"upgrade --to {NEW} --etcd keep --yes"]
    for command in commands:
        assert await drill.pawl(command) == 0
    assert set(drill.versions(MANAGER)) == {OLD if way_out == "waiver" else NEW}
    assert "emulated" not in str(drill.world.hosts["cp-1"].flags.get(MANAGER))


@pytest.mark.parametrize(
    ("role", "source", "expected"),
    [("control-plane", NEW, True), ("control-plane", "1.33.9", False), ("worker", NEW, False)],
)
def test_replaced_control_plane_machine_restarts_workloads(
    role: str, source: str, expected: bool
) -> None:
    action = ReplaceMachine(group="g", role=role, source=source, target=OLD, machine="m", host="m")
    assert restarts_workloads(action) is expected
