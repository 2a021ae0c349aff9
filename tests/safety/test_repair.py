"""The repair of a broken control plane, and its limits."""

import re
from functools import partial
from math import inf

import pytest
from msgspec.structs import replace

from pawl.app.rollbacks.planning import plan_for_target
from pawl.cli import exit_codes
from pawl.core.model.errors import Refused
from pawl.core.model.facts import edits
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.groups import GroupRole
from pawl.core.model.plan import Origin, Target
from pawl.core.model.upgrade_record import PreviousVersions
from pawl.core.rules import health
from pawl.simulator.world import World
from support.sampling import full
from support.sim.drill import API, CONTROL_PLANE, NEW, OLD, Drill
from support.sim.harness import Crash, virtual
from support.sim.recovery import (
    ROLL_BACK,
    first_advice,
    follow_advice,
    runs_everywhere,
    small_drill,
)

MANAGER = "kube-controller-manager"


async def crashed(component: str, *hosts: str) -> Drill:
    drill = await small_drill()
    drill.crash(component, *hosts)
    await drill.wait(120)
    return drill


def kill(_: World) -> None:
    raise Crash


@pytest.mark.parametrize("line", ["run", full(ROLL_BACK)])
@virtual
async def test_killed_repair_without_the_api_has_a_snapshot_and_continues(line: str) -> None:
    drill = await crashed(API, *CONTROL_PLANE)
    for name in (MANAGER, "kube-scheduler"):  # They exit without their API server.
        drill.crash(name, *CONTROL_PLANE)
    drill.world.on("after", "stop", f"cp-1/{API}", kill)
    with pytest.raises(Crash):
        await drill.pawl(ROLL_BACK)
    assert "PAWL-B006" in drill.out
    assert "snapshot" in [change.verb for change in drill.world.changes]
    assert await drill.pawl(line) == 0
    assert "recovered during the preceding repair" in drill.out
    assert runs_everywhere(drill)
    assert await drill.pawl("rollback --to 1.32.5") != 0
    assert "minimum compatibility version" in drill.out


@virtual
async def test_repair_of_only_the_control_plane_recommends_the_nodes() -> None:
    drill = await crashed(API, *CONTROL_PLANE)
    await follow_advice(drill, f"{ROLL_BACK} --only control-plane", lambda: bool(drill.serves()))
    assert "Cannot read the Lease" not in drill.out, "no process can hold the Lease"
    assert first_advice(drill.out) == f"rollback --to {OLD}"


@virtual
async def test_component_that_has_recovered_is_not_repaired() -> None:
    drill = await crashed(API, "cp-2")
    await drill.pawl(f"rollback --to {OLD}")
    (digest,) = re.findall(r"pawl approve (\w+)", drill.out)
    recover = partial(drill.cluster.run_component, drill.world.hosts["cp-2"], API, NEW)
    drill.world.on("after", "stage", f"cp-2/{API} {OLD}", lambda _: recover())
    await drill.pawl(f"approve {digest}")
    assert await drill.pawl(f"run {digest}") == exit_codes.REFUSED
    assert f"Skipped, because {API} {NEW} works again on cp-2." in drill.out
    assert first_advice(drill.out) == "status"
    assert f"pawl rollback --to {OLD}" in drill.out.rpartition("To roll back regardless")[2]
    assert runs_everywhere(drill, NEW)


@virtual
async def test_old_etcd_is_not_started_on_newer_data() -> None:
    drill = await small_drill(etcd_version="3.6.14")
    drill.crash("etcd", "cp-2")
    await drill.wait(120)
    assert await drill.pawl("rollback --etcd 3.5.33 --yes") != 0
    assert "pawl upgrade --etcd VERSION" in drill.out
    assert drill.world.changes == []


@virtual
async def test_etcd_patch_is_reverted_without_a_member_list() -> None:
    drill = await small_drill(etcd_version="3.6.14")
    world = drill.world
    drill.crash("etcd", *CONTROL_PLANE)
    world.crash_loop(world.hosts["cp-1"], API)
    world.silent.add("etcd member list")
    drill.once(world.etcd.has_quorum, world.silent.clear)
    await drill.wait(120)
    assert await drill.pawl("rollback --etcd 3.6.13 --yes") == 0
    assert (drill.versions("etcd"), drill.versions(API)) == (["3.6.13"] * 3, [NEW] * 3)


@pytest.mark.full
@pytest.mark.parametrize("component", [API, MANAGER])
@virtual
async def test_upgrade_to_a_fixed_patch_release_ends_a_crash_loop(component: str) -> None:
    drill = await crashed(component, *CONTROL_PLANE)
    assert await drill.pawl("upgrade --to 1.34.3 --etcd keep --yes") == 0
    assert runs_everywhere(drill, "1.34.3")
    assert drill.world.violations == []


@pytest.mark.full
@virtual
async def test_upgrade_to_a_fixed_patch_release_repairs_unready_api_servers() -> None:
    drill = await small_drill()
    for name in CONTROL_PLANE:
        drill.world.never_ready.add((f"{API}@{name}", NEW))
        drill.world.excused.add(name)
        drill.world.hosts[name].units[API].ready_at = inf
    await drill.wait(120)
    assert await drill.pawl("upgrade --to 1.34.3 --etcd keep --yes") == 0
    assert runs_everywhere(drill, "1.34.3")
    assert drill.world.violations == []


@virtual
async def test_status_and_plan_name_the_crashing_version_and_lead_to_its_repair() -> None:
    drill = await crashed(API, *CONTROL_PLANE)
    for line in ("status", "plan --to 1.35"):
        assert await drill.pawl(line) == exit_codes.INCOMPLETE
        output = " ".join(drill.out.split())
        assert f"{API} {NEW} is in a crash loop on cp-1, cp-2, cp-3." in output
        assert "previous version: pawl rollback" in output
        assert "firewall" not in output
    await follow_advice(drill, "rollback", lambda: bool(drill.serves()))
    assert drill.versions(API) == ["1.33.13"] * 3


@virtual
async def test_crash_loop_is_not_an_interrupted_upgrade() -> None:
    drill = await crashed(MANAGER, *CONTROL_PLANE)
    for name in CONTROL_PLANE:
        drill.world.hosts[name].staged[MANAGER][OLD] = drill.world.release(MANAGER, OLD)
    assert await drill.pawl("plan --to 1.35.1") != 0
    assert "PAWL-C007" in drill.out
    assert "interrupted" not in drill.out


@pytest.mark.full
@virtual
async def test_dead_worker_is_skipped_and_rolled_back_when_it_returns() -> None:
    drill = await crashed(API, "cp-2")
    drill.world.power_off("worker-2")
    await drill.wait(120)
    assert await drill.pawl(ROLL_BACK) == 1
    assert "Skipped nodes: worker-2" in drill.out
    assert runs_everywhere(drill)
    assert drill.world.observe_add_on(drill.world.add_ons[KUBE_PROXY]).outdated == 1
    line = re.findall(r"`pawl (rollback [^`]+)` again", drill.out)[0]
    drill.world.nodes["worker-2"].unschedulable = True
    drill.world.boot("worker-2")
    await drill.wait(60)
    assert await drill.pawl(f"{line} --yes") == 0
    assert runs_everywhere(drill)


@virtual
async def test_lost_control_plane_host_gets_complete_steps_after_the_other_repairs() -> None:
    drill = await crashed(API, "cp-1")
    world = drill.world
    world.power_off("cp-2")
    await drill.wait(120)
    await follow_advice(drill, ROLL_BACK, lambda: drill.versions(API) == [OLD, NEW])
    for step in ("member remove 222", "delete node cp-2", "load balancer", "pawl.yaml"):
        assert step in drill.out
    for each in (world.etcd.members, world.nodes, world.balancer, world.hosts):
        del each["cp-2"]
    drill.settings["hosts"] = [h for h in drill.settings["hosts"] if h["name"] != "cp-2"]
    assert await drill.pawl(f"rollback --to {OLD}") == 0


@pytest.mark.full
@virtual
async def test_abort_and_snapshot_restore_are_available_without_the_api() -> None:
    drill = await small_drill(OLD)
    drill.world.on("after", "start", "worker-1/kubelet", lambda _: drill.crash(API, *CONTROL_PLANE))
    assert await drill.pawl(f"upgrade --to {NEW} --etcd keep --yes") != 0
    await drill.pawl("runs abort")
    assert "The API is down, so any cordons" in drill.out
    await drill.pawl("rollback")
    (restore,) = re.findall(r"pawl (rollback .*--restore .*)", drill.out)
    del drill.world.hosts["cp-1"].staged[API][OLD]
    await drill.pawl(f"{restore} --yes")
    assert await drill.pawl(restore) == 0
    assert "--allow-data-loss" in drill.out


@pytest.mark.full
@virtual
async def test_rollback_that_fails_briefly_is_resumed_without_a_restore() -> None:
    drill = await small_drill()
    world = drill.world
    drill.settings["policy"]["soak"]["control_plane"] = 60
    world.api_services["v1beta1.metrics.k8s.io"] = "MissingEndpoints"  # It must not block.
    is_emulating = lambda: drill.serves() == ["1.33"] * 3  # noqa: E731
    drill.once(is_emulating, lambda: world.briefly(60, world.unready, "cp-2"), 15)
    assert await drill.pawl(ROLL_BACK) != 0
    assert "restoring" not in drill.out
    assert first_advice(drill.out).startswith("run")
    await drill.wait(60)
    await drill.pawl("run")
    assert runs_everywhere(drill)


@pytest.mark.full
@pytest.mark.parametrize("hosts", [1, 3])
@virtual
async def test_completed_upgrade_is_repaired_from_another_workstation(hosts: int) -> None:
    drill = await small_drill(OLD, etcd=hosts, control_planes=hosts)
    await drill.upgrade()
    drill.crash(API, *CONTROL_PLANE[:hosts])
    await drill.wait(120)
    assert await drill.pawl("rollback --to 1.33 --yes", at="second") == 0
    assert runs_everywhere(drill)


@pytest.mark.full
@pytest.mark.parametrize("hosts", [1, 3])
@virtual
async def test_crashing_control_plane_kubelets_are_rolled_back(hosts: int) -> None:
    drill = await crashed("kubelet", *CONTROL_PLANE[:hosts])
    await follow_advice(drill, ROLL_BACK, lambda: runs_everywhere(drill))


@virtual
async def test_api_server_that_only_pawl_cannot_reach_is_not_down() -> None:
    state = (await small_drill()).cluster.state()
    state = edits.api_server(state, "cp-2", version=None, ready=False)
    assert not health.assess(state, "cp-2", API).has_failed
    assert health.assess(edits.balancer(state, "cp-2", check="down"), "cp-2", API).has_failed


@pytest.mark.parametrize("groups", [(), ("control-plane",)])
@virtual
async def test_live_worker_without_a_host_is_refused_until_its_node_is_deleted(
    groups: tuple[GroupRole, ...],
) -> None:
    drill = await small_drill(groups=groups, workers=3)
    node = drill.world.nodes["worker-3"]
    session, state = drill.cluster.session(), drill.cluster.state()
    state = replace(state, hosts=tuple(h for h in state.hosts if h.name != node.name))
    target, origin = Target(kubernetes=OLD, previous=PreviousVersions()), Origin(run="", plan="")
    with pytest.raises(Refused, match=r"N009 Node worker-3.*delete the node"):
        await plan_for_target(session, edits.node(state, node.name, host=""), target, origin)
    state = replace(state, nodes=tuple(n for n in state.nodes if n.name != node.name))
    assert await plan_for_target(session, state, target, origin)


@virtual
async def test_dead_worker_without_a_host_is_skipped() -> None:
    cluster = (await small_drill()).cluster
    state, target = cluster.state(), Target(kubernetes=OLD, previous=PreviousVersions())
    state = replace(state, hosts=tuple(h for h in state.hosts if h.name != "worker-2"))
    state, origin = edits.node(state, "worker-2", host=""), Origin(run="", plan="")
    dead = edits.node(state, "worker-2", ready=False)
    plan = await plan_for_target(cluster.session(), dead, target, origin)
    assert plan is not None
    assert [step.id for step in plan.steps if "worker-2" in step.id] == []
    assert "PAWL-B021" in [each.code for each in plan.findings]


@virtual
async def test_unreadable_upgrade_record_names_the_load_balancer_as_the_remedy() -> None:
    drill = await crashed(API, "cp-1")
    for name in ("cp-2", "cp-3"):
        drill.world.balancer[name].admin = "maint"
    assert await drill.pawl(ROLL_BACK) != 0
    assert "sends traffic to a ready API server (cp-2" in drill.out
    assert drill.world.changes == []
    drill.world.balancer["cp-2"].admin = "ready"
    await follow_advice(drill, ROLL_BACK, lambda: drill.versions(API)[0] == OLD)
