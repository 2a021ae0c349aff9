"""The conditions for deleting a group's machine and its Node."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from pawl.core.engine.context import Context
from pawl.core.model.actions import PublishTemplate, RepairMachine, ReplaceMachine
from pawl.core.model.conditions import HOLDS
from pawl.core.model.events import StepDone
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Node, Unread
from pawl.core.model.facts.groups import Group, GroupProgress, GroupRole, Machine, Replacement
from pawl.core.model.findings import Code, Subject, finding
from pawl.core.model.kube.facts import Volume, Workloads
from pawl.core.model.plan import Target
from pawl.core.ports.pod import Pod
from pawl.core.steps.groups import deletion_checks, ownership
from pawl.core.steps.groups.control import GroupControl
from pawl.core.steps.node_checks import DRAINED
from support.sim.groups import grouped
from support.sim.harness import virtual
from support.sim.step_context import (
    Edit,
    edit,
    edited,
    outcome,
    perform_as,
    returning,
    show,
    step_context,
    waive,
)

OLD, NEW = "worker-1", "worker-2"
POD = Pod(namespace="n", name="a", uid="u", node=OLD, owner="ReplicaSet/a")
node = partial(edit, edits.node)
CORDONED, NOT_READY = node(OLD, unschedulable=True), node(OLD, ready=False)
NO_GROUPS, NO_NODES = edit(replace, groups=()), edit(replace, nodes=())
FOREIGN_NODES = edit(replace, nodes=(Node(name="foreign"),))
NO_MEMBERS = edit(replace, members=())


def without(field: str, key: str, name: str) -> Edit:
    def change(state: ClusterState) -> ClusterState:
        kept = tuple(item for item in getattr(state, field) if getattr(item, key) != name)
        return replace(state, **{field: kept})

    return change


def unready(*numbers: int) -> Edit:
    return lambda s: edited(s, *(edit(edits.api_server, f"cp-{n}", ready=False) for n in numbers))


def only_server(state: ClusterState) -> ClusterState:
    groups = (replace(g, size=1) for g in state.groups)
    return replace(state, api_servers=state.api_servers[:1], groups=tuple(groups))


DELETED = without("nodes", "name", OLD)


class FixedControl(GroupControl):
    """Has an authorized record that is not stored in the Lease, and lists the group as given."""

    def __init__(self, ctx: Context, group: Group, record: Replacement | None) -> None:
        super().__init__(ctx, group.name)
        self.group, self.current = group, record

    @property
    def unfinished(self) -> Replacement | None:
        return self.current

    async def describe(self, *, fresh: bool = False) -> Group:
        return self.group

    async def is_authorized(self) -> Any:
        return HOLDS

    async def update(self, **changes: object) -> None:
        self.current = replace(self.record, **changes)


def group_of(state: ClusterState, role: GroupRole) -> Group:
    return next(group for group in state.groups if group.role == role)


@asynccontextmanager
async def replacing(role: GroupRole, host: str, *pods: Pod) -> AsyncIterator[Context]:
    """Yield the context of the planned step that replaces a machine."""
    target = Target(kubernetes="1.36.1", etcd="3.6.14")
    async with step_context(grouped(elections=None, workloads=False), target) as ctx:
        steps = (s for s in ctx.plan.steps if isinstance(s.action, ReplaceMachine))
        ctx.step = next(s for s in steps if (s.action.role, s.action.host) == (role, host))
        vars(ctx.ports.kube)["pods_on"] = returning(pods)
        yield ctx


async def can_delete(ctx: Context, changes: list[Edit], **fields: Any) -> str:
    """Return the outcome of the first condition for the step's deletion that does not hold."""
    action: Any = ctx.step.action
    state = edited(ctx.state, *changes)
    group = state.group(action.group) or group_of(ctx.state, action.role)
    record = Replacement(step="", machine=Machine(id=action.machine, name=action.host), **fields)
    show(ctx, state)
    for check in deletion_checks.machine_conditions(ctx, action, FixedControl(ctx, group, record)):
        if (verdict := await check()) != HOLDS:
            return outcome(verdict)
    return "holds"


SURGE: dict[str, Any] = {"surge": True, "successor": NEW}
successor = partial(edit, edits.machines, "default", [NEW])


@pytest.mark.parametrize(
    ("changes", "pods", "record", "expected"),
    [
        ([CORDONED], [], {}, "holds"),
        ([], [], {}, "retry"),
        ([CORDONED], [POD], {}, "retry"),
        ([NO_NODES], [], {}, "unknown"),
        ([FOREIGN_NODES], [], {}, "unknown"),
        ([CORDONED, edit(edits.machines, "default", [OLD], id="other")], [], {}, "holds"),
        ([node(OLD, host="other")], [], {}, "retry"),
        ([DELETED], [], {}, "holds"),
        ([DELETED], [POD], {}, "fail"),
        ([NOT_READY], [], {}, "holds"),
        ([NOT_READY], [POD], {}, "fail"),
        ([NOT_READY], [POD], {"discarding": True}, "holds"),
        ([CORDONED, NO_GROUPS], [], {}, "unknown"),
        ([CORDONED], [], SURGE, "holds"),
        ([CORDONED], [], {"surge": True}, "retry"),
        ([CORDONED], [], {"surge": True, "discarding": True}, "holds"),
        ([CORDONED, successor(terminating=True)], [], SURGE, "retry"),
        ([CORDONED, successor(pending="A launch hook is running.")], [], SURGE, "retry"),
        ([CORDONED, node(NEW, ready=False)], [], SURGE, "retry"),
        ([CORDONED, without("nodes", "name", NEW)], [], SURGE, "retry"),
        ([CORDONED, node(NEW, conditions=("DiskPressure",))], [], SURGE, "retry"),
        ([CORDONED, node(NEW, conditions=("KernelDeadlock",))], [], SURGE, "holds"),
        ([CORDONED, unready(1, 2)], [], {}, "holds"),
    ],
)
@virtual
async def test_worker_is_deleted_only_if_it_is_empty_and_its_successor_works(
    changes: list[Edit], pods: list[Pod], record: dict[str, Any], expected: str
) -> None:
    async with replacing("worker", OLD, *pods) as ctx:
        assert await can_delete(ctx, changes, **record) == expected


@virtual
async def test_node_that_registers_late_or_returns_after_its_drain_blocks_the_deletion() -> None:
    async with replacing("worker", OLD) as ctx:
        ctx.reach(DRAINED)
        assert await can_delete(ctx, [NOT_READY]) == "retry"
        ctx.step = replace(ctx.step, action=replace(ctx.step.action, node=""))
        assert await can_delete(ctx, [CORDONED]) == "retry"


@virtual
async def test_cluster_with_one_node_may_have_none_during_its_replacement() -> None:
    async with replacing("worker", OLD) as ctx:
        source = ctx.plan.source
        ctx.plan = replace(ctx.plan, source=replace(source, placement={OLD: source.placement[OLD]}))
        assert await can_delete(ctx, [NO_NODES]) == "holds"


@virtual
async def test_worker_with_local_data_is_not_deleted() -> None:
    volumes = Workloads(volumes=(Volume(name="v", local=True, retained=True),))
    async with replacing("worker", OLD) as ctx:
        vars(ctx.ports.workloads)["read_volumes"] = returning(volumes)
        assert await can_delete(ctx, [CORDONED]) == "pause"


@pytest.mark.parametrize(("is_listed", "expected"), [(True, "holds"), (False, "unknown")])
@virtual
async def test_nodes_without_a_host_count_only_while_the_group_lists_the_machine(
    is_listed: bool, expected: str
) -> None:
    changes = [CORDONED, *(node(f"worker-{n}", host="") for n in (1, 2, 3))]
    changes += [] if is_listed else [edit(edits.machines, "default", [OLD], id="other")]
    async with replacing("worker", OLD) as ctx:
        assert await can_delete(ctx, changes) == expected


@pytest.mark.parametrize(
    ("changes", "record", "expected"),
    [
        ([], {}, "holds"),
        ([edit(edits.balancer, "cp-1", admin="ready")], {}, "retry"),
        ([unready(2)], {}, "retry"),
        ([unready(1, 2)], {}, "holds"),
        ([unready(1, 2, 3)], {}, "retry"),
        ([without("api_servers", "host", "cp-3")], {}, "retry"),
        ([edit(replace, api_servers=())], {}, "unknown"),
        ([only_server], {}, "holds"),
        ([only_server], {"discarding": True}, "retry"),
        ([only_server], SURGE | {"successor": "cp-1"}, "retry"),
        ([edit(edits.installed, "cp-1", "etcd", pod=True)], {}, "fail"),
        ([edit(edits.installed, "cp-2", "etcd", pod=True)], {}, "holds"),
        ([NO_MEMBERS], {}, "unknown"),
        ([NO_MEMBERS, edit(replace, etcd_access=False)], {}, "unknown"),
    ],
)
@virtual
async def test_control_plane_machine_is_deleted_only_if_the_api_and_etcd_survive(
    changes: list[Edit], record: dict[str, Any], expected: str
) -> None:
    drained = edit(edits.balancer, "cp-1", admin="drain")
    async with replacing("control-plane", "cp-1") as ctx:
        assert await can_delete(ctx, [drained, *changes], **record) == expected


def flags_on(host: str, *flags: str) -> Edit:
    return edit(edits.installed, host, "kube-apiserver", flags=flags)


OLD_ONE = edit(edits.machines, "control-plane", ["cp-1"], outdated=True)
LACKING = [OLD_ONE, flags_on("cp-1", "--a"), flags_on("cp-2", "--a"), flags_on("cp-3", "--b")]
USES_OLD = flags_on("cp-3", "--etcd-servers=https://198.18.2.1:2379")


@pytest.mark.parametrize(
    ("changes", "record", "expected"),
    [
        ([USES_OLD], {}, "pause"),
        ([USES_OLD], {"discarding": True}, "pause"),
        (LACKING, {}, "fail"),
        (LACKING, {"discarding": True}, "holds"),
        (LACKING, SURGE | {"successor": "cp-2"}, "holds"),
        (LACKING, SURGE | {"successor": "cp-3"}, "fail"),
        ([*LACKING, flags_on("cp-3")], {}, "unknown"),
        ([*LACKING, edit(edits.machines, "control-plane", ["cp-3"], outdated=True)], {}, "holds"),
        ([*LACKING, unready(3), edit(edits.api_server, "cp-1", ready=False)], {}, "holds"),
    ],
)
@virtual
async def test_machine_is_kept_while_the_cluster_needs_its_address_or_flags(
    changes: list[Edit], record: dict[str, Any], expected: str
) -> None:
    drained = edit(edits.balancer, "cp-1", admin="drain")
    async with replacing("control-plane", "cp-1") as ctx:
        assert await can_delete(ctx, [drained, *changes], **record) == expected


@virtual
async def test_every_control_plane_group_must_be_readable() -> None:
    async with replacing("control-plane", "cp-1") as ctx:
        config = ctx.ports.config
        other = replace(next(g for g in config.groups if g.role == "control-plane"), name="other")
        vars(ctx.ports)["config"] = replace(config, groups=(*config.groups, other))
        assert await can_delete(ctx, [edit(edits.balancer, "cp-1", admin="drain")]) == "unknown"


@pytest.mark.parametrize("etcd_access", [True, False])
@virtual
async def test_unknown_location_of_etcd_can_be_waived(etcd_access: bool) -> None:
    async with replacing("control-plane", "cp-1") as ctx:
        ctx.state = replace(ctx.state, members=(), etcd_access=etcd_access)
        action: Any = ctx.step.action
        # Access to etcd can return, so only its absence makes a waiver the remedy.
        assert ("PAWL-G017" in str(await deletion_checks.has_no_member(ctx, action))) != etcd_access
        waive(
            ctx,
            finding(
                Code.GROUP_MAY_RUN_ETCD, Subject("group", "control-plane"), "may run etcd.", ""
            ),
        )
        assert await deletion_checks.has_no_member(ctx, action) == HOLDS


@pytest.mark.parametrize(
    ("changes", "expected"),
    [([], "holds"), ([NO_NODES], "holds"), ([edit(edits.etcd_down, "etcd-3")], "retry")],
)
@virtual
async def test_etcd_machine_is_deleted_only_if_the_quorum_survives(
    changes: list[Edit], expected: str
) -> None:
    async with replacing("etcd", "etcd-2") as ctx:
        assert await can_delete(ctx, changes) == expected


@pytest.mark.parametrize(
    ("changes", "pods", "expected"),
    [
        ([CORDONED], [], "holds"),
        ([NOT_READY], [], "holds"),
        ([], [], "pause"),
        ([CORDONED], [POD], "pause"),
        ([node(OLD, ready=False, is_lost=True)], [POD], "holds"),
        ([DELETED], [], "unknown"),
    ],
)
@virtual
async def test_node_is_deleted_only_if_it_runs_no_pods(
    changes: list[Edit], pods: list[Pod], expected: str
) -> None:
    async with replacing("worker", OLD, *pods) as ctx:
        show(ctx, edited(ctx.state, *changes))
        assert outcome(await deletion_checks.is_unused(ctx, OLD)) == expected


@pytest.mark.parametrize(
    ("changes", "kubelet", "expected"),
    [
        ([], None, "retry"),
        ([], "the successor", "retry"),
        ([], "the same", "holds"),
        ([edit(edits.machines, "default", [OLD], terminating=True)], None, "holds"),
        ([node(OLD, host="cp-1")], None, "retry"),
        ([DELETED], None, "unknown"),
    ],
)
@virtual
async def test_node_is_deleted_only_if_no_machine_uses_it(
    changes: list[Edit], kubelet: str | None, expected: str
) -> None:
    async with replacing("worker", OLD) as ctx:
        reporter = ctx.state.nodes[0].reporter if kubelet == "the same" else str(kubelet)
        record = Replacement(step="", machine=Machine(id=OLD, name=OLD), node=OLD, kubelet=reporter)
        show(ctx, edited(ctx.state, *changes))
        control = FixedControl(ctx, group_of(ctx.state, "worker"), record if kubelet else None)
        assert outcome(await deletion_checks.is_orphan(ctx, control, OLD)) == expected


def renamed(group: Group, *names: str) -> Group:
    """Return the group with machines that have these names and unknown IDs."""
    return replace(group, machines=tuple(Machine(id=f"i-{name}", name=name) for name in names))


def with_progress(ctx: Context, group: Group, *deleted: str, known: tuple[str, ...] = ()) -> None:
    machines = (Machine(id=name, name=name) for name in deleted)
    records = (Replacement(step="", machine=m, node=m.name, retiring=True) for m in machines)
    progress = GroupProgress(group=group.name, known=known, replacements=tuple(records))
    vars(ctx)["fence"] = SimpleNamespace(progress_of=lambda _: progress)


def unread(source: str) -> Edit:
    return edit(replace, unread=(Unread(source=source, why="timed out"),))


UPGRADED, HOSTLESS = node(OLD, kubelet="1.36.1"), node(OLD, host="")


@pytest.mark.parametrize(
    ("names", "deleted", "identity", "changes", "expected"),
    [
        ([OLD], [], "", [], "retry"),
        ([OLD], [OLD], "", [], "holds"),
        ([NEW], [], "", [], "holds"),
        ([OLD], [], "", [UPGRADED], "holds"),
        ([OLD], [], "", [UPGRADED, unread("machines")], "unknown"),
        ([OLD], [], "", [UPGRADED, unread("nodes")], "unknown"),
        (["other"], [], "", [], "retry"),
        ([], [], "", [], "retry"),
        (["other"], [OLD], "", [], "holds"),
        (["other", "another"], [OLD], "", [], "retry"),
        (["other"], [], "arn", [], "holds"),
        (["other"], [], "arn", [HOSTLESS], "retry"),
        (["other"], [], "arn", [HOSTLESS, NOT_READY], "holds"),
        (["other"], [OLD], "arn", [HOSTLESS], "holds"),
    ],
)
@virtual
async def test_listing_without_a_known_machine_needs_other_evidence(
    names: list[str], deleted: list[str], identity: str, changes: list[Edit], expected: str
) -> None:
    async with replacing("worker", OLD) as ctx:
        group, source = replace(group_of(ctx.state, "worker"), identity=identity), ctx.plan.source
        planned = replace(source.group(group.name), identity=identity)
        source = replace(source, groups={**source.groups, group.name: planned})
        ctx.plan = replace(ctx.plan, source=source, steps=(ctx.step,))
        with_progress(ctx, group, *deleted)
        show(ctx, edited(ctx.state, *changes))
        assert outcome(await ownership.belongs_to_cluster(ctx, renamed(group, *names))) == expected


@virtual
async def test_known_machine_proves_a_listing_unless_the_identity_differs() -> None:
    async with replacing("control-plane", "cp-1") as ctx:
        group, source = group_of(ctx.state, "control-plane"), ctx.plan.source
        show(ctx, unread("nodes")(ctx.state))
        assert await ownership.belongs_to_cluster(ctx, group) == HOLDS
        other = replace(renamed(group, "other"), identity="arn")
        planned = replace(source.group(group.name), identity="arn")
        ctx.plan = replace(ctx.plan, source=replace(source, groups={group.name: planned}))
        assert outcome(await ownership.belongs_to_cluster(ctx, other)) == "retry"
        with_progress(ctx, group, known=("i-other",))
        assert await ownership.belongs_to_cluster(ctx, other) == HOLDS
        assert "no longer arn" in str(await ownership.belongs_to_cluster(ctx, group))


ADDED = Machine(id="added", name="added")


@pytest.mark.parametrize(
    ("fields", "changes", "size", "expected"),
    [
        ({}, [], 3, "holds"),
        ({"step": "other"}, [], 3, "fail"),
        ({"step": "preflight"}, [], 3, "fail"),
        ({}, [UPGRADED], 3, "fail"),
        ({"machine": Machine(id=OLD, name=NEW)}, [], 3, "fail"),
        ({"machine": Machine(id="gone", name="gone")}, [], 3, "holds"),
        ({"surge": True, "successor": "added"}, [], 4, "holds"),
        ({"surge": True, "successor": NEW}, [], 4, "fail"),
        ({"surge": True, "successor": NEW, "retiring": True}, [], 4, "holds"),
        ({"successor": NEW}, [], 4, "holds"),
        ({"discarding": True}, [UPGRADED], 4, "fail"),
        ({"discarding": True, "machine": ADDED}, [], 4, "holds"),
        ({"discarding": True, "machine": ADDED}, [], 3, "fail"),
        ({"discarding": True, "machine": replace(ADDED, name="other")}, [], 4, "fail"),
    ],
)
@virtual
async def test_record_in_the_lease_must_match_the_plan(
    fields: dict[str, Any], changes: list[Edit], size: int, expected: str
) -> None:
    async with replacing("worker", OLD) as ctx:
        ctx.state = edited(ctx.state, *changes)
        group = group_of(ctx.state, "worker")
        group = replace(group, size=size, machines=(*group.machines, ADDED))
        record = replace(Replacement(step=ctx.step.id, machine=group.machines[0]), **fields)
        assert outcome(ownership.is_authorized(ctx, group, record)) == expected


@virtual
async def test_journal_must_contain_the_selection_of_a_surplus_machine() -> None:
    async with replacing("worker", OLD) as ctx:
        group = group_of(ctx.state, "worker")
        group = replace(group, size=4, machines=(*group.machines, ADDED))
        record = Replacement(step=ctx.step.id, machine=ADDED, discarding=True)

        def authorized(listing: Group = group) -> str:
            return outcome(ownership.is_authorized(ctx, listing, record))

        assert authorized(replace(group, can_surge=False)) == "fail"
        assert authorized(replace(group, name="etcd")) == "fail"
        outdated = replace(ADDED, outdated=True)
        assert authorized(replace(group, machines=(outdated,))) == "fail"
        for step in (s for s in ctx.plan.steps if isinstance(s.action, PublishTemplate)):
            assert authorized() == "holds"  # The workers' template is the last one.
            ctx.record(StepDone(step=step.id, **ctx.stamp()))
        assert authorized() == "fail"
        ownership.select_for_deletion(ctx, ADDED)
        assert authorized() == "holds"
        ownership.establish(ctx, group.name, [ADDED.id])
        assert authorized() == "fail"


async def listing_outcome(ctx: Context, group: Group) -> str:
    return outcome(await ownership.belongs_to_cluster(ctx, group))


@virtual
async def test_listing_is_compared_with_the_planned_machines_of_its_own_group() -> None:
    async with replacing("control-plane", "cp-1") as ctx:
        listing = renamed(group_of(ctx.state, "control-plane"), "cp-1", "cp-2", "cp-3")
        assert await listing_outcome(ctx, listing) == "retry"


@virtual
async def test_planned_name_with_another_id_is_foreign_until_its_deletion_has_begun() -> None:
    async with replacing("worker", OLD) as ctx:
        group = group_of(ctx.state, "worker")
        record = Replacement(step="", machine=Machine(id=OLD, name=OLD), node=OLD)
        progress = GroupProgress(group=group.name, replacements=(record,))
        vars(ctx)["fence"] = SimpleNamespace(progress_of=lambda _: progress)
        ctx.plan = replace(ctx.plan, steps=(ctx.step,))
        assert await listing_outcome(ctx, renamed(group, OLD)) == "retry"
        without_id = replace(ctx.step, action=replace(ctx.step.action, machine=""))
        ctx.plan = replace(ctx.plan, steps=(without_id,))
        assert await listing_outcome(ctx, renamed(group, OLD)) == "holds"


@virtual
async def test_node_of_another_pool_does_not_contradict_a_listing() -> None:
    async with replacing("worker", OLD) as ctx:
        group, source = replace(group_of(ctx.state, "worker"), identity="arn"), ctx.plan.source
        first, _, last = source.placement[OLD]
        source = replace(
            source,
            groups={group.name: replace(source.group(group.name), identity="arn")},
            placement={OLD: (first, "other", last)},
        )
        ctx.plan = replace(ctx.plan, source=source)
        show(ctx, HOSTLESS(ctx.state))
        assert await listing_outcome(ctx, renamed(group, "other")) == "holds"


@virtual
async def test_established_machines_accumulate_in_their_own_group() -> None:
    async with replacing("worker", OLD) as ctx:
        for machine in "ab":
            ownership.establish(ctx, "default", [machine])
        assert {"a", "b"} <= ownership.established(ctx, "default")
        assert not {"a", "b"} & ownership.established(ctx, "etcd")


@virtual
async def test_plan_can_list_a_replacement_as_unfinished() -> None:
    async with replacing("worker", OLD) as ctx:
        other = finding(Code.GROUP_MAY_RUN_ETCD, Subject("group", "default"), ".", "")
        listed = replace(other, code=Code.REPLACEMENT_UNFINISHED, uid=ADDED.id)
        ctx.plan = replace(ctx.plan, findings=(other, listed))
        assert ownership.is_selected(ctx, ADDED)
        assert not ownership.is_selected(ctx, replace(ADDED, id="other"))


@virtual
async def test_node_that_has_just_registered_is_recorded_for_its_drain() -> None:
    async with replacing("worker", OLD) as ctx:
        action = replace(ctx.step.action, node="")
        record = Replacement(step="", machine=Machine(id=OLD, name=OLD))
        control = FixedControl(ctx, group_of(ctx.state, "worker"), record)
        for check in deletion_checks.machine_conditions(ctx, action, control):
            if await check() != HOLDS:
                break
        assert control.record.node == OLD


@virtual
async def test_repair_without_the_api_knows_the_machines_that_the_operator_has_confirmed() -> None:
    async with replacing("control-plane", "cp-1") as ctx:
        group = group_of(ctx.state, "control-plane")
        repair = RepairMachine(
            group=group.name,
            role=group.role,
            source="1.36.1",
            target="1.36.0",
            machine="cp-1",
            host="cp-1",
        )
        ctx.plan = replace(ctx.plan, kind="repair", steps=())
        perform_as(ctx, repair, is_last=True)
        with_progress(ctx, group)
        show(ctx, unread("machines")(ctx.state))
        assert await listing_outcome(ctx, group) == "holds"
        assert await listing_outcome(ctx, renamed(group, "other")) == "unknown"
