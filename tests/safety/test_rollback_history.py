"""No sequence of rollbacks takes the API servers back by more than one minor version."""

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from pawl.app.session.complete import Session
from pawl.app.simulated.simulation import IN_MEMORY_WORLD
from pawl.app.snapshots.attempt import Attempt
from pawl.app.snapshots.etcd_restore import note_restored_version
from pawl.app.wiring import open_session
from pawl.core.engine.upgrade_records import note_served
from pawl.core.model.errors import Refused
from pawl.core.model.events import BackupRecord
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor
from pawl.core.planning.rollback.restore import Restore
from pawl.core.rules.rollback_history import highest_served
from pawl.core.rules.rollback_limits import downgrade_blocker
from pawl.simulator.cluster import SimCluster
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import virtual

LIMIT = "The cluster has run 1.34"


def single_node(version: str = NEW) -> Drill:
    drill = Drill(kubernetes=version, etcd=1, control_planes=1, workers=1, workloads=False)
    drill.settings["policy"]["soak"] = {"etcd": 2, "control_plane": 2, "node": 1}
    return drill


async def waived(drill: Drill, line: str, at: str = "first") -> int:
    """Run a command, and repeat it once with the waivers that pawl prints."""
    code = await drill.pawl(line, at)
    waivers = re.findall(r"^ +pawl (check waive .+)$", drill.out, re.MULTILINE)
    for waiver in waivers if code else ():
        await drill.pawl(waiver, at)
    return await drill.pawl(line, at) if code and waivers else code


async def follow_preview(drill: Drill, at: str) -> None:
    await drill.wait(120)
    await waived(drill, "rollback", at)
    for command in re.findall(r"To run this rollback:\s+pawl (.+)", drill.out):
        await waived(drill, command, at)


@asynccontextmanager
async def first_workstation(drill: Drill) -> AsyncIterator[Session]:
    token = IN_MEMORY_WORLD.set(drill.world)
    try:
        async with open_session(drill.workstation() / "pawl.yaml") as session:
            yield session
    finally:
        IN_MEMORY_WORLD.reset(token)


def selected(drill: Drill) -> str:
    return drill.world.hosts["cp-1"].current[API]


@virtual
async def test_repeated_repairs_stay_within_one_minor_version() -> None:
    drill = single_node()
    releases = [f"1.{minor}.{patch}" for minor in (31, 32, 33) for patch in range(20)]
    drill.world.crashing |= {(f"{API}@cp-1", release) for release in releases}
    drill.crash(API, "cp-1")
    for workstation in ("first", "first", "second"):
        await follow_preview(drill, workstation)
        assert selected(drill) >= "1.33"
    assert await waived(drill, "rollback --to 1.32 --yes", "third") == 2
    assert "only one minor version" in drill.out


@pytest.mark.parametrize(("workstation", "has_notes"), [("second", True), ("first", False)])
@virtual
async def test_second_step_back_is_refused_while_the_api_is_down(
    workstation: str, has_notes: bool
) -> None:
    drill = single_node()
    assert await waived(drill, f"rollback --to {OLD} --yes") == 0
    for host in () if has_notes else drill.world.hosts.values():
        host.notes.clear()  # as after a rollback by pawl 0.5
    drill.crash(API, "cp-1")
    await follow_preview(drill, workstation)
    assert await waived(drill, "rollback --to 1.32 --yes", workstation) == 2
    assert LIMIT in drill.out
    assert selected(drill) == OLD


@virtual
async def test_no_binary_changes_unless_a_host_has_the_note() -> None:
    drill = single_node()
    for host in drill.world.hosts.values():
        host.is_state_read_only = True
    assert await waived(drill, f"rollback --to {OLD} --yes")
    assert "No host can record that the cluster has run 1.34" in drill.out
    assert not [change for change in drill.world.changes if change.verb == "stop"]


@virtual
async def test_only_a_snapshot_from_before_the_finalization_lowers_the_limit() -> None:
    drill = single_node(OLD)
    await drill.upgrade(options="--etcd keep")
    assert await waived(drill, f"rollback --to {OLD} --yes") == 0
    drill.world.records.clear()  # The restored data does not have the rollback's record.
    session = drill.cluster.session()
    async with first_workstation(drill) as workstation:
        records = {
            record.backup.served: record for record in workstation.journal.find(BackupRecord)
        }
    for served, code in (("unknown", 2), ("1.34", 2), ("1.33", 0)):
        if record := records.get(served):
            backup = replace(record.backup, sha256=served)
            session.journal.append(replace(record, backup=backup))
        restore = Restore(sha256=served, size=0, at=0.0, bump=0, members=())
        state, attempt = drill.cluster.state(), Attempt(restore=restore, warnings=())
        epoch = max(host.epoch for host in state.hosts) + 1
        assert await note_restored_version(session, state, attempt, epoch) == []
        assert await waived(drill, "rollback --to 1.32") == code


@virtual
async def test_approved_plan_is_refused_once_it_exceeds_the_limit() -> None:
    drill = single_node()
    assert await drill.pawl(f"rollback --to {OLD}") == 0
    async with first_workstation(drill) as workstation:
        plan = workstation.journal.plan(workstation.journal.plans()[0])
    state = noted(drill.cluster.state(), cp_1="1.35")
    with pytest.raises(Refused, match=r"has run 1\.35"):
        await note_served(drill.cluster.session(), plan, state, 1)


def noted(state: ClusterState, **notes: str) -> ClusterState:
    by_host = {name.replace("_", "-"): {"served": text} for name, text in notes.items()}
    hosts = (replace(host, notes=by_host.get(host.name, {})) for host in state.hosts)
    return replace(state, hosts=tuple(hosts))


@virtual
async def test_each_source_counts_unless_it_only_emulated_or_was_restored() -> None:
    state = SimCluster(kubernetes=OLD, workloads=False).state()
    new_kubelet = edits.installed(state, "cp-2", "kubelet", selected_version=NEW)
    new_binary = edits.installed(state, "cp-1", API, running_version=NEW, selected_version=NEW)
    higher = [
        new_kubelet,
        new_binary,
        edits.installed(state, "cp-3", "kube-scheduler", running_version=NEW),
        replace(state, recorded_minor="1.34"),
        noted(state, cp_1="1.33 7", cp_3="1.34"),
    ]
    unchanged = [
        state,
        edits.emulation(new_binary, "cp-1", API, "1.33"),
        noted(new_kubelet, cp_1="1.33 7"),
        noted(edits.installed(state, "worker-1", "kubelet", running_version=NEW), worker_1="1.35"),
        noted(state, cp_1="unreadable", cp_2="1.33"),
    ]
    for minor, states in ((34, higher), (33, unchanged)):
        assert {highest_served(each) for each in states} == {Minor(1, minor)}
    assert all(downgrade_blocker(each, Minor(1, 32)) for each in higher)
    assert LIMIT in str(downgrade_blocker(replace(higher[3], api_servers=()), Minor(1, 32)))
    assert downgrade_blocker(unchanged[-1], Minor(1, 32)) is None
    assert "unreadable" in str(downgrade_blocker(noted(state, cp_1="1.3x"), Minor(1, 32)))
