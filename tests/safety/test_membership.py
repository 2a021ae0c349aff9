"""The conditions for removing a stacked etcd member of a machine group."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.engine.context import Context
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.conditions import HOLDS
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, Machine, Replacement
from pawl.core.model.plan import PreviousVersions, Target
from pawl.core.model.version import Version
from pawl.core.planning import repair
from pawl.core.planning.draft import Draft
from pawl.core.rules import membership as rules
from pawl.core.rules import outages
from pawl.core.steps.groups import deletion_checks, membership
from pawl.core.steps.groups.control import GroupControl
from pawl.simulator.cluster import SimCluster
from support.sim.group_runs import changes, complete
from support.sim.groups import assert_settled, stacked_group
from support.sim.harness import build_plan, run_plan, virtual
from support.sim.step_context import (
    Edit,
    edit,
    edited,
    lose_members,
    outcome,
    show,
    step_context,
    use,
)

GROUP, FIRST_NEW = "control-plane", "control-plane-new-1"
PATCH, UPGRADE = Target(kubernetes="1.33.9"), Target(kubernetes="1.33.9", etcd="3.6.14")
member = partial(edit, edits.member)
SILENT = member("cp-1", healthy=False, version=None)
"""A member that pawl cannot reach, and that nothing confirms to be down."""
NO_MEMBERS = edit(replace, members=())


def new_cluster(**options: Any) -> SimCluster:
    return stacked_group(**{"kubernetes": "1.33.4", "workloads": False, **options})


def down(*numbers: int) -> Edit:
    return edit(lose_members, *(f"cp-{n}" for n in numbers))


def leader(number: int) -> Edit:
    return edit(edits.leader, f"cp-{number}")


def unstarted(host: str) -> Edit:
    """Show a member as etcd lists it before its first start."""

    def change(state: ClusterState) -> ClusterState:
        members = (replace(m, host="", name="") if m.host == host else m for m in state.members)
        return replace(state, members=tuple(members))

    return change


def member_id(state: ClusterState, host: str) -> str:
    return next(m.member_id for m in state.members if m.host == host)


def four_members(state: ClusterState) -> ClusterState:
    urls = ("https://198.18.9.9:2380",)
    new = replace(state.members[0], host="cp-4", name="cp-4", member_id="4", peer_urls=urls)
    return replace(state, members=(*state.members, replace(new, leader=False)))


@pytest.mark.parametrize(
    ("changed", "min_voters", "expected"),
    [
        ([], 3, "holds"),
        ([], 4, "retry"),
        ([down(1)], 4, "holds"),
        ([SILENT], 4, "retry"),
        ([SILENT], 3, "holds"),
        ([down(1), member("cp-1", is_connected=True)], 4, "retry"),
        ([SILENT, unstarted("cp-1")], 4, "holds"),
        ([SILENT, member("cp-1", is_connected=True), unstarted("cp-1")], 4, "retry"),
        ([unstarted("cp-1")], 4, "retry"),
        ([member("cp-1", learner=True)], 4, "holds"),
        ([down(3)], 3, "holds"),
        ([member("cp-3", healthy=False), member("cp-4", healthy=False)], 0, "retry"),
        ([member("cp-3", healthy=False), member("cp-4", learner=True)], 0, "retry"),
        ([leader(1)], 0, "retry"),
        ([member("cp-2", leader=False)], 0, "retry"),
        ([member("cp-1", member_id="other")], 0, "unknown"),
        ([NO_MEMBERS], 0, "unknown"),
    ],
)
@virtual
async def test_other_voters_need_a_quorum_and_a_leader_of_their_own(
    changed: list[Edit], min_voters: int, expected: str
) -> None:
    state = edited(new_cluster().state(), four_members, leader(2))
    verdict = rules.can_remove(edited(state, *changed), member_id(state, "cp-1"), min_voters)
    assert outcome(verdict) == expected


@virtual
async def test_member_that_never_started_is_found_by_its_address() -> None:
    state = edited(new_cluster().state(), four_members, unstarted("cp-4"))
    for address, expected in (("198.18.9.9", ["4"]), ("198.18.9.99", []), ("", [])):
        found = rules.members_on(state, Machine(id="i", name="cp-4", address=address))
        assert [m.member_id for m in found] == expected


@pytest.mark.parametrize(
    ("kubernetes", "etcd", "is_blocked"),
    [("1.33.4", "3.6.14", False), ("1.33.4", "3.7.1", True), ("1.34.3", "3.7.1", False)],
)
def test_new_member_must_accept_the_flags_of_kubeadm(
    kubernetes: str, etcd: str, is_blocked: bool
) -> None:
    assert bool(rules.join_blocker(Version.parse(kubernetes), Version.parse(etcd))) is is_blocked


@pytest.mark.parametrize(
    ("component", "is_down", "blocks_join"),
    [("", False, False), ("kube-apiserver", True, False), ("etcd", True, True)],
)
@virtual
async def test_only_a_broken_member_is_removed_before_its_successor_joins(
    component: str, is_down: bool, blocks_join: bool
) -> None:
    cluster = new_cluster()
    if component:
        cluster.world.crash_loop(cluster.world.hosts["cp-3"], component)
    await cluster.session().clock.sleep(120)
    state = cluster.state()
    assert outages.is_machine_down(state, "cp-3") is is_down
    assert rules.blocks_join(state, "cp-3") is blocks_join


@pytest.mark.parametrize(
    ("broken", "etcd", "expected"), [("3", "", ["cp-3"]), ("123", "", []), ("3", "3.4.37", [])]
)
@virtual
async def test_no_repair_deletes_a_machine_whose_successor_could_not_join(
    broken: str, etcd: str, expected: list[str]
) -> None:
    cluster = new_cluster(kubernetes="1.33.9")
    for number in broken:
        cluster.world.crash_loop(cluster.world.hosts[f"cp-{number}"], "kube-apiserver")
    await cluster.session().clock.sleep(120)
    target = Target(kubernetes="1.33.4", etcd=etcd, previous=PreviousVersions())
    draft = Draft(cluster.state(), target, cluster.config, {})
    repair.add_machine_repairs(draft)
    assert [s.action.host for s in draft.steps if s.id.startswith("repair/")] == expected


@pytest.mark.parametrize(("etcd", "expected"), [("3.5.32", ["cp-3"]), ("3.5.33", [])])
@virtual
async def test_rollback_of_etcd_alone_replaces_the_machine_of_a_broken_member(
    etcd: str, expected: list[str]
) -> None:
    cluster = new_cluster()
    cluster.world.crash_loop(cluster.world.hosts["cp-3"], "etcd")
    await cluster.session().clock.sleep(120)
    draft = Draft(
        cluster.state(), Target(etcd=etcd, previous=PreviousVersions()), cluster.config, {}
    )
    repair.add_machine_repairs(draft)
    assert [s.action.host for s in draft.steps if s.id.startswith("repair/")] == expected


class FixedControl(GroupControl):
    """Has an authorized record that is not stored in the Lease, and lists the group as given."""

    def __init__(self, ctx: Context, group: Group, record: Replacement) -> None:
        super().__init__(ctx, group.name)
        self.group, self.current = group, record

    @property
    def unfinished(self) -> Replacement:
        return self.current

    async def describe(self, *, fresh: bool = False) -> Group:
        return self.group

    async def is_authorized(self) -> Any:
        return HOLDS


@asynccontextmanager
async def replacing(
    *changed: Edit, target: Target = PATCH, **fields: Any
) -> AsyncIterator[tuple[Context, FixedControl]]:
    """Yield the step that replaces cp-1, which is drained, while cp-2 leads."""
    async with step_context(new_cluster(elections=None), target) as ctx:
        steps = (s for s in ctx.plan.steps if isinstance(s.action, ReplaceMachine))
        ctx.step = next(s for s in steps if s.action.host == "cp-1")
        group = ctx.state.groups[0]
        machine = next(m for m in group.machines if m.name == "cp-1")
        drained = edit(edits.balancer, "cp-1", admin="drain")
        show(ctx, edited(ctx.state, leader(2), drained, *changed))
        yield ctx, FixedControl(ctx, group, Replacement(step="", machine=machine, **fields))


BEHIND = member("cp-2", raft_index=10**6)


@pytest.mark.parametrize(
    ("changed", "record", "expected"),
    [
        ([], {}, "holds"),
        ([], {"surge": True}, "retry"),
        ([four_members], {"surge": True}, "holds"),
        ([four_members, down(3)], {"surge": True}, "retry"),
        ([four_members, down(3)], {"surge": True, "discarding": True}, "holds"),
        ([BEHIND], {}, "retry"),
        ([BEHIND, down(1)], {}, "holds"),
        ([SILENT], {"surge": True}, "retry"),
        ([NO_MEMBERS], {}, "unknown"),
    ],
)
@virtual
async def test_working_member_is_removed_only_while_all_others_are_healthy(
    changed: list[Edit], record: dict[str, Any], expected: str
) -> None:
    async with replacing(*changed, **record) as (ctx, control):
        action: Any = ctx.step.action
        planned = ctx.plan.source.members["cp-1"]
        *services, last = deletion_checks.member_conditions(ctx, action, control, planned)
        assert len(services) == len(deletion_checks.machine_conditions(ctx, action, control)) - 1
        assert outcome(await last()) == expected


@pytest.mark.parametrize(
    ("backend", "is_discarded", "expected"),
    [
        ({"check": "down"}, True, "holds"),
        ({"check": "down"}, False, "retry"),
        ({"check": "up"}, True, "retry"),
        (None, True, "retry"),
    ],
)
@virtual
async def test_only_an_idle_surplus_machine_is_deleted_while_another_server_is_down(
    backend: dict[str, str] | None, is_discarded: bool, expected: str
) -> None:
    other_down = edit(edits.api_server, "cp-3", ready=False)
    own = edit(edits.balancer, "cp-1", **backend) if backend else edit(replace, balancer=())
    async with replacing(other_down, own, discarding=is_discarded) as (ctx, control):
        action: Any = ctx.step.action
        *_, keeps_api, _ = deletion_checks.machine_conditions(ctx, action, control)
        if backend is None:
            use(ctx, balancer=None)
        assert outcome(await keeps_api()) == expected


@pytest.mark.parametrize(
    ("down", "check", "reason"),
    [
        ([], "up", ""),
        (["cp-3"], "up", "API server cp-3 is not serving"),
        (["cp-3"], "down", ""),
        (["cp-1", "cp-3"], "up", ""),
        (["cp-2", "cp-3"], "down", "no other API server is serving"),
    ],
)
@virtual
async def test_surplus_machine_must_stay_only_if_the_api_depends_on_it(
    down: list[str], check: str, reason: str
) -> None:
    changed = [edit(edits.api_server, host, ready=False) for host in down]
    changed.append(edit(edits.balancer, "cp-1", check=check))
    async with replacing(*changed, discarding=True) as (ctx, control):
        await ctx.observe()
        assert (deletion_checks.surplus_blocker(ctx, control) or "").partition(",")[0] == reason


def removed(state: ClusterState) -> ClusterState:
    return replace(state, members=tuple(m for m in state.members if m.host != "cp-1"))


def foreign(state: ClusterState) -> ClusterState:
    return replace(state, members=tuple(replace(m, cluster_id="other") for m in state.members))


@pytest.mark.parametrize(
    ("changed", "record", "expected"),
    [
        ([removed], {}, "holds"),
        ([], {}, "fail"),
        ([unstarted("cp-1")], {}, "fail"),
        ([], {"discarding": True}, "retry"),
        ([NO_MEMBERS], {}, "unknown"),
        ([removed, foreign], {}, "unknown"),
    ],
)
@virtual
async def test_machine_is_deleted_only_after_its_member(
    changed: list[Edit], record: dict[str, Any], expected: str
) -> None:
    async with replacing(*changed, **record) as (ctx, control):
        action: Any = ctx.step.action
        last = deletion_checks.machine_conditions(ctx, action, control)[-1]
        assert outcome(await last()) == expected


@pytest.mark.parametrize(
    ("is_discarded", "expected"), [(False, [None, "a", None]), (True, [None, "a", "b"])]
)
@virtual
async def test_member_that_is_newer_than_the_plan_is_recorded_once(
    is_discarded: bool, expected: list[str | None]
) -> None:
    async with replacing(discarding=is_discarded) as (ctx, control):
        machine, state, found = replace(control.record.machine, id="new"), ctx.state, []
        control.current = replace(control.record, machine=machine)
        for identifier in ("unlisted", "a", "b"):
            show(ctx, edits.member(state, "cp-1", member_id=identifier))
            recorded = await membership.recorded_member(ctx, control)
            found.append(recorded and recorded.member_id)
            control.group = replace(control.group, machines=(machine,))
        assert found == expected


@pytest.mark.parametrize(
    ("versions", "is_last", "expected"),
    [
        (("3.6.14", "3.6.14"), False, "fail"),
        (("3.6.14", "3.6.14"), True, "holds"),
        (("3.6.14", "3.5.33"), False, "holds"),
        (("3.6.14", None), False, "holds"),
    ],
)
@virtual
async def test_last_old_member_stays_until_the_approval(
    versions: tuple[str, str | None], is_last: bool, expected: str
) -> None:
    others = [member(f"cp-{n}", version=v) for n, v in zip((2, 3), versions, strict=True)]
    async with replacing(*others, target=UPGRADE) as (ctx, _):
        steps = [s for s in ctx.plan.steps if isinstance(s.action, ReplaceMachine)]
        ctx.step = steps[-1 if is_last else 0]
        assert outcome(await membership.is_approved(ctx, member_id(ctx.state, "cp-1"))) == expected


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ([], "retry"),
        ([SILENT], "retry"),
        ([SILENT, member("cp-1", learner=True)], "holds"),
        ([down(1)], "holds"),
    ],
)
@virtual
async def test_abandoned_member_that_may_vote_is_kept(changed: list[Edit], expected: str) -> None:
    async with replacing(*changed) as (ctx, _):
        verdict = await membership._is_abandoned(ctx, member_id(ctx.state, "cp-1"))
        assert outcome(verdict) == expected


@virtual
async def test_unhealthy_member_of_an_existing_machine_is_not_abandoned() -> None:
    async with replacing(down(3)) as (ctx, control):
        removed_ids: list[str] = []
        vars(ctx.ports.etcd)["remove_member"] = lambda _, found: removed_ids.append(found)
        address = next(m.address for m in control.group.machines if m.name == "cp-3")
        membership.note_joining(ctx, Machine(id="starting", name="starting"))
        await membership.clear_way(ctx, control, Machine(id="gone", name="gone", address=address))
        await membership.clear_way(ctx, control, None)
        assert removed_ids == []


@pytest.mark.parametrize("fault", ["learner", "voter"])
@virtual
async def test_failed_successor_leaves_no_member(fault: str) -> None:
    cluster = new_cluster()
    plan = build_plan(cluster, UPGRADE)
    broken = ("etcd", "3.6.14") if fault == "learner" else ("kube-apiserver", "1.33.9")
    cluster.world.crashing.add(broken)
    assert (await run_plan(cluster, plan)).outcome == "failed"
    assert changes(cluster, "remove-member") == [FIRST_NEW]
    assert_settled(cluster)


@pytest.mark.parametrize("victim", [FIRST_NEW, "old"])
@virtual
async def test_member_does_not_outlive_its_machine(victim: str) -> None:
    cluster = new_cluster()
    world, plan = cluster.world, build_plan(cluster, PATCH)
    first = next(s.action.host for s in plan.steps if isinstance(s.action, ReplaceMachine))
    name = first if victim == "old" else victim

    def terminate() -> None:
        world.excused.add(name)
        world.groups[GROUP].terminate(world, name)

    world.on("after", "add-member", GROUP, lambda _: world.later(1.5, terminate))
    await complete(cluster, plan)
    assert changes(cluster, "remove-member")[0] == name
    assert_settled(cluster)
