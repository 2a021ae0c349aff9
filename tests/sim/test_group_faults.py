"""Faults during machine replacements, including those that users of other tools reported."""

import asyncio

import pytest
from msgspec.structs import replace

from pawl.app.reporting.report import report_on
from pawl.core.model.errors import Fenced, Refused, StepFailed
from pawl.core.model.events import EffectDone, EffectIntended, StepStarted
from pawl.core.model.facts.groups import Group, GroupProblem, GroupRole
from pawl.core.model.plan import Target
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.groups import Gate
from pawl.simulator.cluster import SimCluster, SimLock
from pawl.simulator.group_driver import SimGroupDriver
from pawl.simulator.journal import MemoryJournal
from pawl.simulator.world import World
from support.groups import ALL_ROLES
from support.sampling import sampled
from support.sim.group_runs import At, abort, changes, complete, kill, target_for
from support.sim.groups import POLICY, assert_settled, edit_template, grouped, stacked_group
from support.sim.harness import (
    RUN,
    Crash,
    build_plan,
    plan_with_drain_forecast,
    resume,
    run_plan,
    versions,
    virtual,
)
from support.sim.rollback import roll_back

SURGING = ["control-plane", "worker"]
WORKERS = target_for("worker")
RELAPSES = [f"{role}/{mode}" for role in (*SURGING, "stacked") for mode in ("surge", "none")]
RELAPSES += [f"{case}/abort" for case in RELAPSES]


@pytest.mark.parametrize("role", SURGING)
@pytest.mark.parametrize(
    ("field", "value", "message"),
    [
        ("boots", False, "output/console."),
        ("installs", "1.36.0", "runs 1.36.0, not 1.36.1"),
        ("has_capacity", False, "InsufficientInstanceCapacity"),  # upgrade-manager#124
    ],
)
@virtual
async def test_failed_canary_is_removed_and_resumes_after_a_fix(
    role: GroupRole, field: str, value: object, message: str
) -> None:
    cluster = grouped(role)
    (group,) = cluster.world.groups.values()
    plan, old, healthy = (
        build_plan(cluster, target_for(role)),
        {*group.revisions},
        getattr(group, field),
    )
    setattr(group, field, value)
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "failed"
    assert message in ended.why
    assert ended.why.splitlines()[-1].startswith("Next: Fix the template")
    assert "pawl has published the template for 1.36.0 again" in ended.why
    assert {*group.revisions} == old
    assert not old & {
        *changes(cluster, "cordon"),
        *changes(cluster, "drain"),
    }
    assert_settled(cluster)
    setattr(group, field, healthy)
    edit_template(group)
    resume(cluster)
    await complete(cluster, plan)
    assert_settled(cluster)


@pytest.mark.parametrize("role", SURGING)
@virtual
async def test_removal_of_a_failed_canary_survives_a_crash(role: GroupRole) -> None:
    for when in ("before", "after"):
        cluster = grouped(role)
        (group,) = cluster.world.groups.values()
        plan, group.installs = build_plan(cluster, target_for(role)), "1.36.0"
        with pytest.raises(Crash):
            await run_plan(cluster, plan, hook=At(when, "retire-machine", kill))
        assert (await run_plan(cluster, plan)).outcome == "failed"
        assert_settled(cluster)


@pytest.mark.parametrize("remedy", ["resume", "rollback", "new plan"])
@pytest.mark.parametrize("fault", ["no boot", "wrong version"])
@pytest.mark.parametrize("role", ALL_ROLES)
@virtual
async def test_failed_canary_without_a_surge_is_replaced_again(
    role: GroupRole, fault: str, remedy: str
) -> None:
    cluster = grouped(role, surge=False)
    (group,) = cluster.world.groups.values()
    before, plan = versions(cluster), build_plan(cluster, target_for(role))
    group.boots, group.installs = fault != "no boot", group.version
    ended = await run_plan(cluster, plan)
    assert ended.outcome == "failed"
    assert "`pawl rollback`" in ended.why
    assert len(changes(cluster, "remove-machine")) == 1
    assert cluster.world.etcd.has_quorum()
    group.boots, group.installs = True, ""
    edit_template(group)
    if remedy == "resume":
        resume(cluster)
        await complete(cluster, plan)
    elif remedy == "rollback":
        await roll_back(cluster)
    else:
        await abort(cluster, plan)
        await complete(cluster, build_plan(cluster, target_for(role)), "run-2")
    assert (versions(cluster) == before) == (remedy == "rollback")
    assert_settled(cluster)


@pytest.mark.parametrize(
    ("fault", "ssh", "message"),
    [
        ("other volume", False, "has the disk blank-etcd-2, not data-etcd-2. Stop it now"),
        ("empty", False, "does not start, possibly because its data disk is empty"),
        ("empty", True, "came back with an empty data disk"),
        ("new cluster", False, "cluster ID, so it lacks its data disk. Stop it now"),
        ("new directory", True, "came back with another data disk. pawl stopped it"),
    ],
)
@virtual
async def test_wrong_etcd_disk_halts_until_the_original_is_attached(
    fault: str, ssh: bool, message: str
) -> None:
    cluster = grouped("etcd", elections=None, policy=replace(POLICY, timeouts=TimeoutConfig()))
    cluster.world.groups["etcd"].has_ssh = ssh
    plan, world = build_plan(cluster, target_for("etcd")), cluster.world
    world.groups["etcd"].reports_disks = fault == "other volume"
    world.groups["etcd"].can_stop = False
    original = world.hosts["etcd-2"].data_identity

    def inject() -> None:
        if fault == "new cluster":
            world.etcd.foreign.add("etcd-2")
        elif fault == "new directory":
            world.hosts["etcd-2"].data_identity = "12.1800000000"
        else:
            world.hosts["etcd-2"].disk_has_data = False

    ended = await run_plan(cluster, plan, hook=At("after", "retire-machine", inject))
    assert ended.outcome == "failed"
    assert message in ended.why
    assert "If the disk is lost, run `pawl runs abort`" in ended.why
    assert world.runs("etcd-2", "etcd") == (fault == "new cluster")
    assert changes(cluster, "remove-machine") == ["etcd-2"]
    assert world.etcd.has_quorum()
    world.hosts["etcd-2"].disk_has_data = True
    world.hosts["etcd-2"].data_identity = original
    world.etcd.foreign.clear()
    world.reboot("etcd-2")
    resume(cluster)
    await complete(cluster, plan)
    assert_settled(cluster)


@virtual
async def test_etcd_member_with_other_data_halts_the_run() -> None:
    cluster = grouped("etcd", elections=None)
    hook = At("after", "retire-machine", lambda: cluster.world.etcd.corrupt.add("etcd-2"))
    plan = build_plan(cluster, target_for("etcd"))
    ended = await run_plan(cluster, plan, hook=hook)
    await abort(cluster, plan)
    assert ended.outcome == "failed"
    assert "different data" in ended.why
    assert changes(cluster, "remove-machine") == ["etcd-2"]


@pytest.mark.parametrize(("effect", "nth"), [("retire-machine", 1), ("surge", 2)])
@pytest.mark.parametrize("role", SURGING)
@virtual
async def test_template_change_stops_the_run(role: GroupRole, effect: str, nth: int) -> None:
    cluster = grouped(role)
    (group,) = cluster.world.groups.values()
    plan = build_plan(cluster, target_for(role))
    ended = await run_plan(
        cluster, plan, hook=At("after", effect, lambda: setattr(group, "revision", 9), nth)
    )
    assert ended.outcome == "failed"
    assert "changed from revision 2 to 9" in ended.why
    assert [*group.revisions.values()].count(1) == 2
    await abort(cluster, plan)
    assert_settled(cluster)


@pytest.mark.parametrize(
    ("role", "effect"), [*((role, "retire-machine") for role in ALL_ROLES), ("worker", "surge")]
)
@virtual
async def test_suspended_process_adds_and_deletes_no_machine(role: GroupRole, effect: str) -> None:
    cluster, frozen = grouped(role), asyncio.Event()
    plan, first = build_plan(cluster, target_for(role)), cluster.session("first")
    hook = At("before", effect, lambda: (first.process.freeze(), frozen.set()))
    suspended = asyncio.create_task(
        run_plan(cluster, plan, session=first, holder="first", hook=hook, lock=SimLock())
    )
    await frozen.wait()
    cluster.journal = MemoryJournal()
    await complete(cluster, plan)
    launched = changes(cluster, "add-machine")
    first.process.thaw()
    with pytest.raises(Fenced):
        await suspended
    assert changes(cluster, "add-machine") == launched
    # Without the journal, the second process reverts the recorded surge before it starts over.
    assert len(changes(cluster, "remove-machine")) == 3 + (effect == "surge")
    assert_settled(cluster)


@pytest.mark.parametrize(
    ("effect", "victim"),
    [
        ("publish", ""),
        ("surge", "worker-1"),
        ("surge", "worker-3"),
        ("surge", "default-new-1"),
        ("cordon", "worker-1"),
    ],
)
@virtual
async def test_spot_interruption_leaves_no_old_or_extra_machine(effect: str, victim: str) -> None:
    """Without a victim, the canary is replaced from the old template (upgrade-manager#309)."""
    cluster = grouped("worker")
    plan, world = build_plan(cluster, WORKERS), cluster.world

    def interrupt(name: str) -> None:
        world.groups["default"].terminate(world, name)
        world.nodes.pop(name, None)

    if not victim:
        interrupt("worker-1")
    await complete(cluster, plan, hook=At("after", effect, lambda: victim and interrupt(victim)))
    assert versions(cluster)["kubelet"] == {"1.36.1"}
    assert_settled(cluster)


@virtual
async def test_outdated_machine_from_a_warm_pool_is_not_a_successor() -> None:
    cluster = grouped("worker")
    revisions = cluster.world.groups["default"].revisions
    hook = At("after", "surge", lambda: revisions.update({"default-new-1": 1}))
    ended = await run_plan(cluster, build_plan(cluster, WORKERS), hook=hook)
    assert ended.outcome == "failed"
    assert "not created from the current template" in ended.why
    assert_settled(cluster)


@pytest.mark.parametrize("case", sampled(RELAPSES, "worker/surge/abort", "stacked/surge"))
@virtual
async def test_machines_that_keep_turning_outdated_are_not_replaced_forever(case: str) -> None:
    """A new machine passes its checks and is then reported as outdated, as is its successor."""
    role, mode, *aborts = case.split("/")
    surge = mode == "surge"
    cluster = (
        grouped(role, surge=surge)
        if role != "stacked"
        else stacked_group(surge=surge, etcd_version="3.6.14")
    )
    (group,) = cluster.world.groups.values()
    group.revision += 1
    same = Target(kubernetes=group.version)
    plan, describe, is_false = build_plan(cluster, same), group.describe, True

    def describe_falsely(world: World) -> Group:
        assert group.launches <= 4
        is_last = (
            is_false
            and group.launches >= 3
            and any(
                isinstance(e, StepStarted) and e.step.endswith(f"{group.name}/verify")
                for e in cluster.journal.events(RUN)
            )
        )
        found = describe(world)
        if not is_last or any(p.replacements for p in world.lease.progress):
            return found
        false = (f"{group.name}-new-1", f"{group.name}-new-4")
        listed = (replace(m, outdated=m.id in false) for m in found.machines)
        return replace(found, machines=tuple(listed))

    vars(group)["describe"] = describe_falsely
    for _ in range(2):
        ended = await run_plan(cluster, plan)
        assert "replaces no more machines" in ended.why
        assert (ended.outcome, group.launches) == ("failed", 4)
        resume(cluster)
    if aborts:  # The message offers this for machines that really are outdated.
        await abort(cluster, plan)
        assert_settled(cluster)
        edit_template(group)
        del vars(group)["describe"]
        while cluster.world.etcd.stalled:  # No plan is made during an election.
            await cluster.session().clock.sleep(1)
        await complete(cluster, build_plan(cluster, same), "again")
    else:
        is_false = False
        await complete(cluster, plan)
    assert_settled(cluster)


@virtual
async def test_each_change_of_a_publisher_passes_the_gate() -> None:
    """A CloudFormation stack needs two updates if its sizes differ from the live ones."""

    class TwoUpdates(SimGroupDriver):
        async def publish(self, version: str, gate: Gate) -> None:
            await gate()
            await super().publish(version, gate)

    cluster = grouped("worker")
    session = cluster.session()
    session.groups["default"] = TwoUpdates(session.process, "default")
    ended = await run_plan(cluster, build_plan(cluster, WORKERS), session=session)
    assert ended.outcome == "done", ended.why
    effects = (e for e in cluster.journal.entries if isinstance(e, EffectIntended | EffectDone))
    assert [type(e) for e in effects if e.effect == "publish"] == [EffectIntended, EffectDone] * 2


@virtual
async def test_publish_command_that_replaces_a_machine_stops_the_run() -> None:
    cluster = grouped("worker")
    cluster.world.on(
        "after", "publish", "default", lambda w: w.groups["default"].terminate(w, "worker-2")
    )
    ended = await run_plan(cluster, build_plan(cluster, WORKERS))
    assert ended.outcome == "failed"
    assert "lost worker-2" in ended.why
    assert changes(cluster, "cordon") == []


@pytest.mark.parametrize("effect", ["surge", "add-to-balancer", "retire-machine"])
@virtual
async def test_rejected_driver_call_leaves_every_api_server_serving(effect: str) -> None:
    def reject() -> None:
        raise StepFailed("AccessDenied.")

    cluster = grouped("control-plane", kubelets=True)
    plan = build_plan(cluster, target_for("control-plane"))
    ended = await run_plan(cluster, plan, hook=At("before", effect, reject))
    assert ended.outcome == "failed"
    assert "AccessDenied" in ended.why
    assert {entry.admin for entry in cluster.world.balancer.values()} == {"ready"}
    resume(cluster)
    await complete(cluster, plan)
    assert_settled(cluster)


@virtual
async def test_blocking_pdb_is_reported_during_planning() -> None:
    """kubernetes/kops#5066 and #10400."""
    cluster = grouped("worker")
    web = cluster.world.pods.deployments[0]
    web.minimum, web.surges = web.replicas, False
    with pytest.raises(Refused, match="web-budget"):
        plan_with_drain_forecast(cluster, WORKERS)


@virtual
async def test_stalled_drain_restores_scaling_and_resumes_with_the_same_successor() -> None:
    """aws-node-termination-handler#434, eks-rolling-update#29 and #126, upgrade-manager#324."""
    cluster = grouped(
        "worker", policy=replace(POLICY, timeouts=replace(POLICY.timeouts, eviction=30.0))
    )
    plan, web = build_plan(cluster, WORKERS), cluster.world.pods.deployments[0]
    web.surges = False
    ended = await run_plan(
        cluster, plan, hook=At("after", "surge", lambda: setattr(web, "minimum", web.replicas))
    )
    assert ended.outcome == "paused"
    assert "web-budget" in ended.why
    assert changes(cluster, "remove-machine") == []
    assert not cluster.world.nodes["worker-1"].unschedulable
    assert cluster.world.groups["default"].settings == {"scaling": "active"}
    web.minimum = 3
    resume(cluster)
    await complete(cluster, plan)
    assert len(changes(cluster, "add-machine")) == 3
    assert_settled(cluster)


@pytest.mark.parametrize(
    ("role", "other"), [("etcd", "etcd-3"), ("control-plane", "cp-3"), ("worker", "worker-3")]
)
@virtual
async def test_no_machine_is_deleted_while_another_is_unhealthy(
    role: GroupRole, other: str
) -> None:
    """kubernetes/kops#7258."""
    cluster = grouped(role, elections=None)
    plan, world = build_plan(cluster, target_for(role)), cluster.world

    def fail() -> None:
        world.power_off(other)
        if other in world.nodes:
            world.nodes[other].last_report = 0.0

    ended = await run_plan(cluster, plan, hook=At("after", "publish", fail))
    assert ended.outcome == "failed"
    assert other in ended.why
    assert changes(cluster, "remove-machine") == []


@virtual
async def test_etcd_leader_is_never_deleted() -> None:
    """kubernetes/kops#9464."""
    cluster, leading = grouped("etcd", elections=None), []
    for host in cluster.world.etcd.members:
        cluster.world.on(
            "before", "retire", host, lambda w, h=host: leading.append(w.etcd.leader == h)
        )
    hook = At("after", "publish", lambda: cluster.world.etcd.lead("etcd-2"))
    await complete(cluster, build_plan(cluster, target_for("etcd")), hook=hook)
    assert leading == [False] * 3


@virtual
async def test_groups_roll_in_turn_and_add_each_node_before_a_drain() -> None:
    """aws-node-termination-handler#465 and #576."""
    cluster, ready = SimCluster(workers=4, policy=POLICY), []
    cluster.add_group("worker", "a", ("worker-1", "worker-2"))
    cluster.add_group("worker", "b")
    hook = At(
        "before", "cordon", lambda: ready.extend(n.name for n in cluster.state().nodes if n.ready)
    )
    await complete(cluster, build_plan(cluster, WORKERS), hook=hook)
    cycle = ["add-machine", "cordon", "remove-machine"]
    assert [c.verb for c in cluster.world.changes if c.verb in (*cycle, "publish")] == [
        "publish",
        *cycle,
        *cycle,
    ] * 2
    assert "a-new-1" in ready


@virtual
async def test_plan_stays_valid_when_the_group_scales_or_loses_a_machine() -> None:
    cluster = grouped("worker", workers=4)
    plan, world = build_plan(cluster, WORKERS), cluster.world
    world.groups["default"].size += 2
    world.groups["default"].terminate(world, "worker-3")
    del world.nodes["worker-3"]
    await asyncio.sleep(30.0)
    again = build_plan(cluster, WORKERS, as_of=plan)
    assert [s.action for s in again.steps] == [s.action for s in plan.steps]
    await complete(cluster, plan)
    assert versions(cluster)["kubelet"] == {"1.36.1"}
    assert_settled(cluster, 6)


@virtual
async def test_canary_that_fails_during_the_soak_stops_a_large_group() -> None:
    cluster = grouped(
        "worker",
        workers=10,
        workloads=False,
        policy=replace(POLICY, soak=replace(POLICY.soak, node=90.0)),
    )
    hook = At("after", "delete-node", lambda: cluster.world.power_off("default-new-1"))
    ended = await run_plan(cluster, build_plan(cluster, WORKERS), hook=hook)
    assert "node default-new-1 is no longer Ready" in ended.why
    assert changes(cluster, "remove-machine") == ["worker-1"]


@virtual
async def test_unsafe_change_after_planning_deletes_no_member() -> None:
    cluster = grouped("etcd")
    problem = GroupProblem(kind="unsafe-change", message="It destroys a disk.", remedy="Fix it.")
    hook = At(
        "after", "publish", lambda: setattr(cluster.world.groups["etcd"], "problems", (problem,))
    )
    ended = await run_plan(cluster, build_plan(cluster, target_for("etcd")), hook=hook)
    assert "It destroys a disk." in ended.why
    assert changes(cluster, "remove-machine") == []


@pytest.mark.parametrize(
    ("role", "shrink", "outcome"),
    [("worker", False, "failed"), ("worker", True, "done"), ("control-plane", True, "failed")],
)
@virtual
async def test_final_check_reports_a_group_that_has_lost_a_machine(
    role: GroupRole, shrink: bool, outcome: str
) -> None:
    cluster = grouped(role, workloads=False)
    plan, world = build_plan(cluster, target_for(role)), cluster.world
    (group,) = world.groups.values()

    def lose() -> None:
        name, group.has_capacity = max(group.revisions), False
        group.terminate(world, name, shrink=shrink)
        world.nodes.pop(name, None)
        world.balancer.pop(name, None)

    ended = await run_plan(cluster, plan, hook=At("after", "restore-group", lose))
    assert ended.outcome == outcome, ended.why
    if outcome == "done":
        assert "has shrunk from 3 to 2" in report_on(cluster.session(), ended.run).verdict.summary
        return
    assert "has only 2 of 3 machines" in ended.why
    group.size, group.has_capacity = 3, True
    group.fill(world)
    resume(cluster)
    await complete(cluster, plan)


@pytest.mark.parametrize(
    ("canary", "replaced", "message"),
    [("old", 0, "which is 1.36.0 on cp-1"), ("new", 1, "Pin the image by digest")],
)
@virtual
async def test_image_that_contradicts_its_tag_stops_the_run(
    canary: str, replaced: int, message: str
) -> None:
    cluster = grouped("control-plane")
    plan, group = (
        build_plan(cluster, target_for("control-plane")),
        cluster.world.groups["control-plane"],
    )
    cluster.world.hosts["cp-1"].image_id, group.image_id = "api@sha256:old", f"api@sha256:{canary}"
    hook = At("after", "surge", lambda: setattr(group, "image_id", "api@sha256:moved"))
    old = {*group.revisions}
    ended = await run_plan(cluster, plan, hook=hook)
    assert message in ended.why
    assert len(old - {*group.revisions}) == replaced
    assert_settled(cluster)


@virtual
async def test_publish_command_that_changes_the_workers_early_stops_the_run() -> None:
    """kubernetes/kops#17191."""
    cluster = grouped("control-plane", "worker")
    cluster.world.on(
        "after", "publish", "control-plane", lambda w: w.groups["default"].publish(w, "1.37.0")
    )
    ended = await run_plan(cluster, build_plan(cluster, Target(kubernetes="1.37.0")))
    assert "also changed the template of default" in ended.why
    assert changes(cluster, "add-machine") == []
