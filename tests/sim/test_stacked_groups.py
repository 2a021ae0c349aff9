"""A kubeadm control plane in a machine group, whose machines add their own etcd members."""

from itertools import product
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate, ReplaceMachine
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.access import EtcdConfig
from pawl.core.model.version import Minor
from pawl.core.planning import overview
from pawl.core.rules.membership import NO_DOWNGRADE
from pawl.simulator.cluster import SimCluster
from pawl.simulator.dry_run import simulate_run
from pawl.simulator.virtual import run_virtual
from pawl.simulator.world import World
from support.sampling import sampled
from support.sim.group_runs import At, abort, changes, complete, kill
from support.sim.groups import assert_settled, stacked_group
from support.sim.harness import RUN, Crash, build_plan, resume, run_plan, versions, virtual
from support.sim.rollback import planned_rollback

OLD, PATCH, NEW = "1.33.4", "1.33.9", "1.34.3"
OLD_ETCD, PATCH_ETCD, NEW_ETCD = "3.5.32", "3.5.33", "3.6.14"
UPGRADE = Target(kubernetes=NEW, etcd=NEW_ETCD)
GROUP = "control-plane"


def new_cluster(**options: Any) -> SimCluster:
    return stacked_group(**{"kubernetes": OLD, "etcd_version": OLD_ETCD, **options})


def assert_runs(cluster: SimCluster, kubernetes: str, etcd: str, size: int = 3) -> None:
    assert_settled(cluster, size)
    running = versions(cluster)
    assert running["etcd"] == {etcd}
    assert running["kube-apiserver"] == running["kubelet"] == {kubernetes}
    assert cluster.world.kubeadm_config == kubernetes


def kinds(plan: Plan) -> list[str]:
    return [step.approval or step.action.kind for step in plan.steps]


def membership_changes(cluster: SimCluster) -> list[str]:
    verbs = ("promote-member", "remove-member", "remove-machine")
    return [change.verb for change in cluster.world.changes if change.verb in verbs]


@virtual
async def test_one_rollout_upgrades_kubernetes_and_etcd() -> None:
    cluster = new_cluster()
    approvals = ("control-plane-finalize", "etcd-last-member")
    config, policy = cluster.config, replace(cluster.config.policy, approvals=approvals)
    cluster.config = replace(config, policy=policy)
    plan = build_plan(cluster, UPGRADE)
    assert kinds(plan)[1:15] == [
        *("backup-etcd", "control-plane-finalize"),
        *("sync-kubeadm-config", "set-etcd-tag", "publish-template"),
        *("replace-machine", "soak", "replace-machine"),
        *("soak", "backup-etcd", "etcd-last-member", "replace-machine"),
        *("verify-group", "soak"),
    ]
    assert NO_DOWNGRADE in next(s.why for s in plan.steps if s.approval == "etcd-last-member")
    cluster.config = config

    await complete(cluster, build_plan(cluster, UPGRADE))

    assert_runs(cluster, NEW, NEW_ETCD)
    assert cluster.world.etcd.cluster == Minor(3, 6)
    assert membership_changes(cluster) == ["promote-member", "remove-member", "remove-machine"] * 3
    verbs = [c.verb for c in cluster.world.changes if c.verb.startswith("remove-")]
    assert verbs == ["remove-from-balancer", "remove-member", "remove-machine"] * 3
    assert changes(cluster, "kubeadm-upgrade")[0] == f"runner kube-proxy {NEW}"
    assert build_plan(cluster, UPGRADE).steps[0].id == "verify"


@pytest.mark.parametrize(
    ("options", "target", "launches"),
    [
        ({}, Target(kubernetes=PATCH), 3),
        ({}, Target(etcd=NEW_ETCD), 3),
        ({"etcd_version": "3.5.21"}, UPGRADE, 6),
        ({}, Target(kubernetes=NEW, etcd="3.7.1"), 6),
        ({"surge": False}, UPGRADE, 3),
        ({"size": 1}, UPGRADE, 1),
    ],
    ids=["kubernetes", "etcd", "floor", "two-minors", "no-surge", "single"],
)
@virtual
async def test_each_etcd_release_needs_one_rollout(
    options: dict[str, Any], target: Target, launches: int
) -> None:
    cluster = new_cluster(**options)
    plan = build_plan(cluster, target)
    assert len({step.id for step in plan.steps}) == len(plan.steps)
    await complete(cluster, plan)
    size = options.get("size", 3)
    assert_runs(cluster, target.kubernetes or OLD, target.etcd or OLD_ETCD, size)
    assert cluster.world.groups[GROUP].launches == launches


@virtual
async def test_kubeadm_config_precedes_the_machines_with_external_etcd() -> None:
    cluster = SimCluster(kubernetes=OLD, workers=0)
    cluster.world.kubeadm_config = OLD
    layout = replace(cluster.config.layout, kind="kubeadm")
    cluster.config = replace(cluster.config, layout=layout)
    cluster.add_group("control-plane")
    plan = build_plan(cluster, Target(kubernetes=PATCH))
    assert kinds(plan)[2:4] == ["sync-kubeadm-config", "publish-template"]
    assert "RBAC" in plan.steps[2].why
    await complete(cluster, plan)
    assert versions(cluster)["kube-apiserver"] == {PATCH}
    assert changes(cluster, "remove-member") == []


def test_dry_run_replaces_the_members() -> None:
    async def planned() -> Any:
        cluster = new_cluster()
        return build_plan(cluster, UPGRADE), cluster.state(), cluster.config

    ended, made, violations = simulate_run(*run_virtual(planned()))
    assert (ended.outcome, violations) == ("done", ()), ended.why
    assert sum(change.verb == "remove-member" for change in made) == 3


@pytest.mark.parametrize(
    ("options", "target", "reason"),
    [
        ({"size": 2, "surge": False}, UPGRADE, "before its successor joins"),
        ({"size": 1, "kubernetes": "1.28.3"}, Target(kubernetes="1.28.9"), "as a voter"),
        ({"etcd_version": NEW_ETCD}, Target(etcd=PATCH_ETCD), NO_DOWNGRADE),
        ({"etcd_version": NEW_ETCD}, Target(etcd="3.7.1"), "rejects flags that kubeadm 1.33"),
    ],
)
@virtual
async def test_plan_is_refused(options: dict[str, Any], target: Target, reason: str) -> None:
    with pytest.raises(Refused, match=reason):
        build_plan(new_cluster(**options), target)


@virtual
async def test_fixed_endpoints_are_refused_with_the_settings_that_work() -> None:
    cluster = new_cluster()
    etcd = EtcdConfig(ca="ca", cert="cert", key="key", endpoints=("https://198.18.2.1:2379",))
    cluster.config = replace(cluster.config, etcd=etcd)
    with pytest.raises(Refused, match="section without `endpoints`"):
        build_plan(cluster, UPGRADE)


@pytest.mark.parametrize("surge", [True, False])
@virtual
async def test_machine_that_fails_to_join_leaves_no_member(surge: bool) -> None:
    cluster = new_cluster(surge=surge)
    plan, world = build_plan(cluster, UPGRADE), cluster.world
    world.crashing.add(("etcd", NEW_ETCD))

    ended = await run_plan(cluster, plan)

    assert ended.outcome == "failed"
    assert "is still a learner" in ended.why
    assert changes(cluster, "remove-member")[-1] == changes(cluster, "add-member")[0]
    assert len(cluster.state().voters) == (3 if surge else 2)
    world.crashing.clear()
    await complete(cluster, plan)
    assert_runs(cluster, NEW, NEW_ETCD)


@pytest.mark.parametrize("victim", ["learner", "voter", "old"])
@virtual
async def test_member_of_a_vanished_machine_is_removed(victim: str) -> None:
    cluster = new_cluster()
    world, group = cluster.world, cluster.world.groups[GROUP]
    plan = build_plan(cluster, Target(kubernetes=PATCH))
    first = next(s.action.host for s in plan.steps if isinstance(s.action, ReplaceMachine))

    def terminate() -> None:
        name = first if victim == "old" else f"{GROUP}-new-1"
        world.excused.add(name)
        group.terminate(world, name)
        if victim != "old":
            world.nodes.pop(name, None)  # As the cloud controller manager does.

    event = "promote-member" if victim == "voter" else "add-member"
    world.on("after", event, GROUP, lambda _: world.later(1.5, terminate))
    await complete(cluster, plan)
    assert_runs(cluster, PATCH, OLD_ETCD)


@virtual
async def test_repair_begins_with_the_machine_whose_member_is_down() -> None:
    cluster = new_cluster()
    world = cluster.world
    await complete(cluster, build_plan(cluster, Target(kubernetes=PATCH)))
    first, _, last = sorted(world.groups[GROUP].revisions)
    world.crashing.add((f"kube-apiserver@{first}", PATCH))
    world.crash_loop(world.hosts[first], "kube-apiserver")
    world.power_off(last)
    await cluster.session().clock.sleep(120)

    repair = await planned_rollback(cluster.session(), RUN)
    await complete(cluster, repair, "repair")

    assert changes(cluster, "remove-member")[3:] == [last, first]
    assert_settled(cluster)


@virtual
async def test_successor_with_other_data_removes_no_member() -> None:
    cluster = new_cluster()
    cluster.world.etcd.corrupt.add(f"{GROUP}-new-1")
    plan = build_plan(cluster, UPGRADE)
    ended = await run_plan(cluster, plan)
    assert "hold different data" in ended.why
    assert changes(cluster, "remove-member") == []
    await abort(cluster, plan)
    assert changes(cluster, "remove-member") == [f"{GROUP}-new-1"]
    assert_settled(cluster)


@virtual
async def test_successor_with_another_etcd_is_discarded() -> None:
    cluster = new_cluster()
    world, plan = cluster.world, build_plan(cluster, Target(kubernetes=PATCH))

    def change_tag(world: World) -> None:
        world.kubeadm_settings = replace(world.kubeadm_settings, etcd_tag=f"{NEW_ETCD}-0")

    world.on("after", "publish", GROUP, change_tag)
    ended = await run_plan(cluster, plan)
    assert f"runs {NEW_ETCD}, not {OLD_ETCD}" in ended.why
    assert_settled(cluster)
    assert versions(cluster)["etcd"] == {OLD_ETCD}


@virtual
async def test_member_with_another_id_than_the_planned_one_is_kept() -> None:
    cluster = new_cluster()
    plan = build_plan(cluster, UPGRADE)
    for member in cluster.world.etcd.members.values():
        member.member_id += "f"
    ended = await run_plan(cluster, plan)
    assert "is not the one that pawl has recorded" in ended.why
    assert membership_changes(cluster) == ["promote-member"]


@virtual
async def test_machine_returns_to_the_load_balancer_if_its_member_must_stay() -> None:
    cluster = new_cluster()
    world, plan = cluster.world, build_plan(cluster, UPGRADE)

    def break_successor() -> None:
        world.excused.add(f"{GROUP}-new-1")
        world.crashing.add(("etcd", NEW_ETCD))
        world.crash_loop(world.hosts[f"{GROUP}-new-1"], "etcd")

    hook = At("after", "remove-from-balancer", break_successor)
    assert (await run_plan(cluster, plan, hook=hook)).outcome != "done"
    assert all(cluster.state().is_serving(f"cp-{n}") for n in (1, 2, 3))


KILLS = [
    "/".join(case)
    for case in product(
        ("surge", "no-surge", "failed-join"),
        ("before", "after"),
        ("surge", "add-to-balancer", "remove-from-balancer", "remove-member", "retire-machine"),
        ("1", "2", "3"),
        ("resume", "abort", "rollback", "no-journal"),
    )
    if case[0] != "no-surge" or case[2] in ("remove-member", "retire-machine")
    if case[0] != "failed-join" or (case[3] == "1" and "balancer" not in case[2])
]


@pytest.mark.parametrize(
    "case",
    sampled(
        KILLS,
        "surge/after/remove-member/1/abort",
        "surge/after/remove-from-balancer/1/resume",
        "surge/after/surge/2/rollback",
        "no-surge/after/remove-member/3/no-journal",
        "failed-join/after/remove-member/1/resume",
        "failed-join/after/surge/1/no-journal",
    ),
)
@virtual
async def test_cluster_recovers_from_a_kill_around_each_membership_change(case: str) -> None:
    shape, when, effect, nth, then = case.split("/")
    cluster = new_cluster(surge=shape != "no-surge")
    world, plan = cluster.world, build_plan(cluster, UPGRADE)
    if shape == "failed-join":
        world.crashing.add(("etcd", NEW_ETCD))
    with pytest.RaisesGroup(Crash, flatten_subgroups=True, allow_unwrapped=True):
        await run_plan(cluster, plan, hook=At(when, effect, kill, int(nth)))
    await cluster.session().clock.sleep(300)
    world.crashing.clear()

    if then in ("abort", "rollback"):
        await abort(cluster, plan)
        while world.etcd.stalled:  # No plan is made during an election.
            await cluster.session().clock.sleep(1)
        assert_settled(cluster)
    if then == "rollback":
        await complete(cluster, await planned_rollback(cluster.session(), RUN), "rollback")
        has_committed = world.etcd.cluster == Minor(3, 6)
        assert_runs(cluster, OLD, NEW_ETCD if has_committed else OLD_ETCD)
        return
    if then == "no-journal":
        cluster.journal.entries.clear()
    if then == "abort":
        await complete(cluster, build_plan(cluster, UPGRADE), "again")
    else:
        await complete(cluster, plan)
    assert_runs(cluster, NEW, NEW_ETCD)


LOSSES = [
    "/".join(case)
    for case in product(
        ("before", "after"),
        ("add-to-balancer", "remove-from-balancer", "remove-member"),
        ("resume", "abort"),
    )
]


@pytest.mark.parametrize("case", sampled(LOSSES, "before/remove-member/resume"))
@virtual
async def test_successor_that_vanishes_while_pawl_is_down_is_replaced(case: str) -> None:
    when, effect, then = case.split("/")
    cluster = new_cluster()
    world, plan = cluster.world, build_plan(cluster, Target(kubernetes=PATCH))
    with pytest.RaisesGroup(Crash, flatten_subgroups=True, allow_unwrapped=True):
        await run_plan(cluster, plan, hook=At(when, effect, kill))
    world.groups[GROUP].terminate(world, f"{GROUP}-new-1")
    await cluster.session().clock.sleep(60)

    await (complete if then == "resume" else abort)(cluster, plan)

    assert_settled(cluster)


@virtual
async def test_deletion_that_lacks_a_successor_continues_after_the_printed_remedy() -> None:
    cluster = new_cluster()
    world, plan = cluster.world, build_plan(cluster, Target(kubernetes=PATCH))
    group = world.groups[GROUP]
    with pytest.RaisesGroup(Crash, flatten_subgroups=True, allow_unwrapped=True):
        await run_plan(cluster, plan, hook=At("before", "remove-member", kill))
    group.boots = False
    group.terminate(world, f"{GROUP}-new-1")
    await cluster.session().clock.sleep(60)

    ended = await run_plan(cluster, plan)

    assert "needs a working successor" in ended.why
    assert "terminate the new machine if it does not recover, then run `pawl run`" in ended.why
    group.boots = True
    group.terminate(world, f"{GROUP}-new-2")
    resume(cluster)
    await complete(cluster, plan)
    assert_runs(cluster, PATCH, OLD_ETCD)


@virtual
async def test_rollback_keeps_the_new_minor_version_of_etcd_as_the_plan_announces() -> None:
    cluster = new_cluster()
    plan = build_plan(cluster, UPGRADE)
    last = [s for s in plan.steps if isinstance(s.action, ReplaceMachine)][-1]
    assert f"etcd keeps {NEW_ETCD}" in last.rollback.description
    await complete(cluster, plan)
    with pytest.raises(Refused, match=NO_DOWNGRADE):
        await planned_rollback(cluster.session(), RUN, etcd=OLD_ETCD)

    await complete(cluster, await planned_rollback(cluster.session(), RUN), "rollback")

    assert_runs(cluster, OLD, NEW_ETCD)


@pytest.mark.parametrize(("etcd", "is_lost"), [(NEW_ETCD, False), ("3.7.1", True)])
@virtual
async def test_plan_states_whether_etcd_rules_out_the_rollback_of_kubernetes(
    etcd: str, is_lost: bool
) -> None:
    plan = build_plan(new_cluster(), Target(kubernetes=NEW, etcd=etcd))
    assert (f"Kubernetes then cannot return to {OLD}: etcd 3.7" in overview.text(plan)) == is_lost


@pytest.mark.parametrize("kubernetes", [PATCH, ""])
@virtual
async def test_rollback_reverts_a_patch_release_of_etcd(kubernetes: str) -> None:
    cluster = new_cluster()
    await complete(cluster, build_plan(cluster, Target(kubernetes=kubernetes, etcd=PATCH_ETCD)))
    rollback = await planned_rollback(cluster.session(), RUN)
    assert sum(isinstance(s.action, PublishTemplate) for s in rollback.steps) == 1
    assert "backup-etcd" in kinds(rollback)
    await complete(cluster, rollback, "rollback")
    assert_runs(cluster, OLD, OLD_ETCD)
