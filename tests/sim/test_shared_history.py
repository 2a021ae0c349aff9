"""Workstations with separate journals see each other's runs and rollbacks."""

from copy import deepcopy
from typing import Any

import pytest

from pawl.app.planning.earlier_attempts import earlier_attempts
from pawl.app.planning.goal import Goal
from pawl.app.planning.plan import plan_with_state
from pawl.cli.identity import current_operator
from pawl.core.engine.run_journal import APPROVALS
from pawl.core.model.events import Rehearsed
from pawl.core.model.findings import Code, finding
from pawl.core.model.rehearsal import Rehearsal, StageResult, Verdict
from pawl.simulator.cluster import SimCluster
from pawl.simulator.kubernetes.pods import Deployment
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import virtual

UPGRADE = f"upgrade --to {NEW} --etcd keep --yes"


def small(**shape: Any) -> Drill:
    drill = Drill(**({"workers": 1, "workloads": False} | shape))
    drill.settings["policy"]["soak"] = {"etcd": 2, "control_plane": 2, "node": 1}
    return drill


async def failed_upgrade(drill: Drill) -> None:
    drill.world.crashing.add((f"{API}@cp-2", NEW))
    assert await drill.pawl(UPGRADE)
    drill.world.crashing.clear()


@pytest.mark.parametrize("first_command", ["status", "run", UPGRADE])
@virtual
async def test_run_that_a_colleague_rolled_back_is_closed(first_command: str) -> None:
    drill = small()
    await failed_upgrade(drill)
    await drill.pawl("status", "second")
    assert "has stopped (failed)" in drill.out
    assert await drill.pawl(f"rollback --to {OLD} --yes", "second") == 0
    code = await drill.pawl(first_command)
    if first_command == "run":
        assert (code, set(drill.versions(API))) == (2, {OLD})
        assert "superseded" in drill.out
    assert "pawl run 2" not in drill.out
    assert "unfinished" not in drill.out
    if first_command == UPGRADE:
        assert code == 0
        assert "PAWL-P011" in drill.out


@virtual
async def test_status_shows_the_run_of_another_workstation_without_the_api() -> None:
    drill, notes = small(kubernetes=NEW, etcd=1, control_planes=1), {}
    host = drill.world.hosts["cp-1"]
    drill.once(lambda: OLD in drill.versions("kubelet"), lambda: notes.update(deepcopy(host.notes)))
    assert await drill.pawl(f"rollback --to {OLD} --yes") == 0
    for each in drill.world.hosts.values():
        each.notes = notes  # Commands cannot overlap, so return to the middle of that run.
    await drill.pawl("status", "second")
    assert f"(rollback to Kubernetes {OLD}) has stopped" in drill.out
    drill.crash(API, "cp-1")
    assert await drill.pawl("status", "second") != 0
    assert f"(rollback to Kubernetes {OLD}) is in progress, or was killed" in drill.out
    assert f"approved by {current_operator()}" in drill.out


@virtual
async def test_maintenance_by_a_colleague_does_not_close_a_run() -> None:
    drill = small()
    await failed_upgrade(drill)
    assert await drill.pawl("maintain --reboot=always --node worker-1 --yes", "second") == 0
    assert await drill.pawl("run") == 0


@virtual
async def test_workload_that_is_newer_than_the_upgrade_has_no_history() -> None:
    drill = small(etcd=1, control_planes=1)
    drill.deploy(broken := Deployment("shop", "broken", 1, kind="Rollout", breaks_on="1.33"))
    await drill.wait(600)
    await drill.upgrade(options="--etcd keep")
    drill.deploy(app := Deployment("shop", "checkout", 2, kind="Rollout"))
    await drill.wait(600)
    app.breaks_on = broken.breaks_on = "1.34"
    await drill.wait(600)
    assert await drill.pawl(f"rollback --to {OLD} --only controllers --yes") == 1
    assert "checkout is still down, and its health before the upgrade is unknown" in drill.out
    await drill.pawl(f"plan --to {NEW} --etcd keep", "second")
    text = " ".join(drill.out.split())
    assert f"Kubernetes {NEW}: was rolled back on" in text
    assert "shop/Rollout/checkout" in text.partition("Down at that time:")[2]


@virtual
async def test_plan_names_the_cause_of_the_latest_failed_rehearsal() -> None:
    session = SimCluster(kubernetes=OLD, workers=1, workloads=False).session()
    plan, _ = await plan_with_state(session, Goal(kubernetes=NEW))
    blocker = finding(Code.OLD_VERSION_FAILS, "kube-apiserver", "exited.")
    for at, verdict, found in ((1, Verdict.FAILED, (blocker,)), (2, Verdict.PASSED, ())):
        stage = StageResult(name="target", version=NEW, status="completed", hop=NEW, findings=found)
        result = Rehearsal(verdict=verdict, stages=(stage,), plan=str(at), at=at)
        session.journal.append(Rehearsed(at=at, run=APPROVALS, result=result))
        messages = [each.message for each in await earlier_attempts(session, plan)]
        assert len(messages) == len(found)
        assert all(text.endswith("kube-apiserver: exited.") for text in messages)
