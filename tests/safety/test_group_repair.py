"""A rollback repairs machine groups through their drivers while the API is down."""

import re

import pytest

from pawl.core.model.facts import edits
from pawl.core.rules.outages import is_api_down
from pawl.simulator.world import World
from support.sampling import full
from support.sim.drill import API, NEW, OLD, Drill
from support.sim.harness import Crash, virtual
from support.sim.recovery import (
    ROLL_BACK,
    first_advice,
    follow_advice,
    runs_everywhere,
    small_drill,
)

GROUPS = ("etcd", "control-plane", "worker")


def hosts(drill: Drill, group: str) -> list[str]:
    return sorted(drill.world.groups[group].revisions)


def deletions(drill: Drill) -> list[str]:
    return [change.target for change in drill.world.changes if change.verb == "remove-machine"]


def kill(_: World) -> None:
    raise Crash


async def accept(drill: Drill, line: str) -> None:
    await drill.wait(120)
    assert await drill.pawl(line) != 0
    assert "PAWL-B022" in drill.out
    assert drill.world.changes == []
    assert await drill.pawl(first_advice(drill.out)) == 0


async def without_api_servers() -> Drill:
    drill = await small_drill(groups=GROUPS)
    drill.crash(API, *hosts(drill, "control-plane"))
    await accept(drill, ROLL_BACK)
    return drill


@pytest.mark.parametrize("line", [ROLL_BACK, full("run")])
@virtual
async def test_killed_repair_deletes_one_machine_without_the_api(line: str) -> None:
    drill = await without_api_servers()
    world, first, before_api = drill.world, hosts(drill, "control-plane")[0], list[str]()
    world.on("after", "retire", first, kill)
    drill.once(drill.serves, lambda: before_api.extend(deletions(drill)))
    with pytest.raises(Crash):
        await drill.pawl(ROLL_BACK)
    assert "snapshot" in [change.verb for change in world.changes]
    await follow_advice(drill, line, lambda: set(drill.versions("kubelet")) == {OLD})
    assert before_api == [first]
    assert drill.versions(API) == [OLD] * 3
    assert set(world.nodes) <= set(world.hosts)
    assert set(world.balancer) == set(hosts(drill, "control-plane"))


@pytest.mark.parametrize(
    ("verb", "target"), [full("surge", "control-plane"), full("retire", "cp-1")]
)
@virtual
async def test_new_rollback_continues_a_killed_repair_of_two_api_servers(
    verb: str, target: str
) -> None:
    drill = await small_drill(groups=GROUPS)
    drill.crash(API, "cp-1", "cp-2")
    await drill.wait(120)
    drill.world.on("after", verb, target, kill)
    with pytest.raises(Crash):
        await drill.pawl(ROLL_BACK)
    await drill.wait(120)
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))
    assert drill.log == [f"{ROLL_BACK} = 0"]


@virtual
async def test_machine_that_recovers_is_not_deleted_without_the_lease() -> None:
    drill = await without_api_servers()
    world, first = drill.world, hosts(drill, "control-plane")[0]

    def recover(_: World) -> None:
        drill.cluster.run_component(world.hosts[first], API, NEW)

    world.on("after", "publish", "control-plane", recover)
    world.on("after", "surge", "control-plane", kill)  # An ordinary replacement has begun.
    with pytest.raises(Crash):
        await drill.pawl(ROLL_BACK)
    assert deletions(drill) == []


@pytest.mark.full
@virtual
async def test_successor_that_never_boots_costs_only_one_machine() -> None:
    drill = await without_api_servers()
    drill.world.groups["control-plane"].boots = False
    assert await drill.pawl(ROLL_BACK) != 0
    assert "Fix the template" in drill.out
    assert len(deletions(drill)) == 1
    assert "replace control-plane-new-1 yourself" in drill.out
    group = drill.world.groups["control-plane"]
    group.boots = True
    group.terminate(drill.world, "control-plane-new-1")
    await follow_advice(drill, first_advice(drill.out), lambda: bool(drill.serves()))


@virtual
async def test_api_servers_that_are_only_unreachable_keep_their_machines() -> None:
    drill = await without_api_servers()
    drill.world.balancer_up = False
    assert await drill.pawl(ROLL_BACK) != 0
    assert "Check that it is down" in drill.out
    assert drill.world.changes == []


@pytest.mark.parametrize(("crashes", "version"), [(2, "3.5.33"), (3, "3.6.13")])
@virtual
async def test_etcd_is_kept_unless_the_old_version_can_read_its_data(
    crashes: int, version: str
) -> None:
    drill = await small_drill(groups=GROUPS, etcd_version="3.6.14")
    drill.crash("etcd", *hosts(drill, "etcd")[:crashes])
    await drill.wait(120)
    assert await drill.pawl("check waive PAWL-B022 '*' --reason tested") == 0
    assert await drill.pawl(f"rollback --etcd {version} --yes") != 0
    assert drill.world.changes == []


@pytest.mark.parametrize("is_attached", [False, True])
@virtual
async def test_etcd_machine_without_its_data_is_stopped(is_attached: bool) -> None:
    drill = await small_drill(groups=GROUPS, etcd_version="3.6.14")
    line, (first, second, _) = "rollback --etcd 3.6.13 --yes", hosts(drill, "etcd")
    drill.crash("etcd", first, second)
    await accept(drill, line)

    def lose_disk(world: World) -> None:
        world.hosts[first].disk_has_data = is_attached
        world.etcd.foreign.add(first)
        # A member of another cluster restores no quorum, so the member list stays unreadable.
        world.etcd.stalled.update(world.etcd.members)

    drill.world.on("after", "retire", first, lose_disk)
    assert await drill.pawl(line) != 0
    assert "pawl stopped it" in drill.out
    assert deletions(drill) == [first]


@pytest.mark.full
@virtual
async def test_restore_procedure_is_printed_without_the_api() -> None:
    drill = await small_drill(OLD, groups=GROUPS)
    assert await drill.pawl("check waive PAWL-G008 '*' --reason tested") == 0
    await drill.upgrade(options="--etcd keep")
    drill.crash(API, *hosts(drill, "control-plane"))
    await drill.wait(120)
    await drill.pawl("rollback")
    (restore,) = re.findall(r"pawl (rollback .*--restore .*)", drill.out)
    assert await drill.pawl(restore) == 0
    assert "snapshot restore" in drill.out


@virtual
async def test_repair_resumes_after_the_driver_has_shut_the_machine_down() -> None:
    drill = await small_drill(groups=GROUPS, etcd_version="3.6.14")
    line, (first, second, _) = "rollback --etcd 3.6.13 --yes", hosts(drill, "etcd")
    drill.crash("etcd", first, second)
    await accept(drill, line)

    def shut_down(world: World) -> None:
        world.power_off(first)
        raise Crash

    drill.world.on("before", "terminate", first, shut_down)
    with pytest.raises(Crash):
        await drill.pawl(line)
    await follow_advice(drill, line, lambda: drill.versions("etcd") == ["3.6.13"] * 3)


@virtual
async def test_repair_stops_if_the_kubelets_are_two_minor_versions_newer() -> None:
    drill = await small_drill(groups=("etcd", "control-plane"))
    drill.crash(API, *hosts(drill, "control-plane"))
    await drill.wait(120)
    assert await drill.pawl("rollback --to 1.32.9 --yes") != 0
    assert "Pass --to 1.33" in drill.out
    assert drill.world.changes == []
    await follow_advice(drill, "rollback --to 1.33 --yes", lambda: "1.33" in drill.serves())


@virtual
async def test_drained_api_server_does_not_hide_the_outage() -> None:
    state = (await without_api_servers()).cluster.state()
    assert is_api_down(edits.balancer(state, "cp-1", admin="maint", check="unknown"))
    assert not is_api_down(edits.balancer(state, "cp-1", check="up"))


@virtual
async def test_successor_receives_traffic_early_if_pawl_cannot_query_it_directly() -> None:
    drill = await without_api_servers()
    drill.settings["api"]["direct"] = False
    drill.world.groups["control-plane"].boots = False
    drill.settings["policy"]["timeouts"]["machine_ready"] = 20
    assert await drill.pawl(ROLL_BACK) != 0
    assert drill.world.balancer["control-plane-new-1"].admin == "ready"
