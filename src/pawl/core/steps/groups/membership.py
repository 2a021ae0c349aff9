"""Remove the stacked etcd member of a control plane machine that is deleted.

A new machine adds its own member with `kubeadm join`. pawl removes a member only by an ID that the
plan or the journal has recorded, because a successor can have the old machine's name and address.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import Context
from pawl.core.model.actions import Finalization
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated, violated_if
from pawl.core.model.errors import Temporary, Unreachable
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.facts.groups import GroupRole, Machine
from pawl.core.model.version import Minor
from pawl.core.rules import membership
from pawl.core.rules.etcd import MAX_LAG_ENTRIES
from pawl.core.steps import etcd_health
from pawl.core.steps.groups.control import GroupControl

_MEMBER = "etcd-member "
"""The prefix of the milestones that store the member ID of a machine, by machine ID."""
_JOINING = "etcd-joining "
"""The prefix of the milestones that store the address of a new machine, by machine ID."""


def is_stacked(ctx: Context, role: GroupRole) -> bool:
    return role == "control-plane" and ctx.ports.config.has_joining_members


def _recorded(ctx: Context, prefix: str) -> dict[str, str]:
    """Return the milestones with a prefix by machine ID, from all steps of the run."""
    found = {}
    for step in ctx.view().steps.values():
        for name, value in step.milestones.items():
            if prefix in name:
                found[name.partition(prefix)[2]] = value
    return found


async def recorded_member(ctx: Context, control: GroupControl) -> EtcdMember | None:
    """Return the member of the machine to delete, or None if etcd does not list it. A member that
    is newer than the plan is recorded in the journal first."""
    machine, is_surplus = control.record.machine, control.record.discarding
    is_listed = (await control.describe()).machine(machine.id) is not None
    state = await etcd_health.observe_members(ctx)
    member_id = _recorded(ctx, _MEMBER).get(machine.id)
    if machine.id in ctx.plan.source.group(control.name).established:
        member_id = ctx.plan.source.members.get(machine.name, member_id)
    elif is_listed and (is_surplus or not member_id):  # Each attempt to join adds another ID.
        member_id = next((m.member_id for m in membership.members_on(state, machine)), member_id)
    if member_id:
        ctx.reach(_MEMBER + machine.id, member_id)
    return next((m for m in state.members if m.member_id == member_id), None)


async def prepare_removal(ctx: Context, control: GroupControl) -> None:
    """Move leadership away from the machine's member. For an old machine, also wait until all other
    members are healthy."""
    member, record = await recorded_member(ctx, control), control.record
    if member is None or not member.healthy:
        return
    if record.discarding:
        await etcd_health.leave_leadership(ctx, member.host)
        return
    # The rollout keeps the successor, so leadership moves only once.
    active = (await control.describe()).active
    kept = sorted((m for m in active if not m.outdated), key=lambda m: m.id != record.successor)
    prefer = tuple(machine.name for machine in kept)
    await etcd_health.prepare_stop(ctx, member.host, prefer, ctx.policy.recovery_timeout)


@asynccontextmanager
async def removal(
    ctx: Context, member: EtcdMember, conditions: Sequence[gate.Check]
) -> AsyncIterator[None]:
    """Pass the gate, run the block, and remove the member. The last condition must observe etcd."""
    target = member.host or member.member_id
    async with gate.destructive(ctx, "remove-member", target, conditions, on_host=False):
        yield
        leader = ctx.state.leader
        assert leader is not None
        await ctx.ports.etcd.remove_member(leader.host, member.member_id)


async def can_remove(ctx: Context, control: GroupControl, member_id: str) -> Verdict:
    """Check that etcd can spare the member of the machine to delete."""
    state, record = await ctx.observe(parts=etcd_health.ETCD), control.record
    groups = (g.name for g in ctx.ports.config.groups if g.role == "control-plane")
    planned = sum(len(ctx.plan.source.group(name).established) for name in groups)
    min_voters = planned if record.surge else max(2, planned - 1)
    if (verdict := membership.can_remove(state, member_id, min_voters)) != HOLDS:
        return verdict
    member = next(m for m in state.members if m.member_id == member_id)
    if record.discarding or membership.is_down(state, member):
        return HOLDS
    return violated_if(etcd_health.stop_blocker(member.host, MAX_LAG_ENTRIES, state))


async def is_approved(ctx: Context, member_id: str) -> Verdict:
    """Check that a removal does not raise etcd's cluster version before the plan's approval."""
    minor = membership.raised_minor(await etcd_health.observe_members(ctx), member_id)
    steps = ctx.plan.steps
    position = next((i for i, step in enumerate(steps) if step.id == ctx.step.id), -1)
    for action in (step.action for step in steps[position + 1 :]):
        guarded = action.condition if isinstance(action, Finalization) else None
        if guarded and Minor.parse(guarded.version) == minor:
            return Violated(
                f"removing etcd member {member_id} would raise the cluster version to {minor} "
                "before its approval, because other machines were replaced outside pawl. Run "
                "`pawl runs abort`, and create a new plan.",
                "fail",
            )
    return HOLDS


async def has_no_member(ctx: Context, control: GroupControl) -> Verdict:
    """Check that etcd lists no member on the machine to delete."""
    state, machine = await ctx.observe(parts=etcd_health.ETCD), control.record.machine
    if not any(m.cluster_id == ctx.plan.source.etcd_cluster for m in state.members):
        return Unknown("etcd's member list could not be read, or belongs to another cluster.")
    if not (found := membership.members_on(state, machine)):
        return HOLDS
    if control.record.discarding:
        return Violated(f"machine {machine.name} has just added an etcd member.")
    return Violated(
        f"etcd member {found[0].member_id} on {machine.name} is not the one that pawl has "
        f"recorded, so pawl keeps it. Run `pawl runs abort`, and create a new plan.",
        "fail",
    )


def note_joining(ctx: Context, machine: Machine) -> None:
    """Record the address at which a new machine adds its member, which can outlive the machine."""
    if machine.address:
        ctx.reach(_JOINING + machine.id, machine.address)


async def clear_way(ctx: Context, control: GroupControl, new: Machine | None) -> None:
    """Record the machines of a replacement that waits for its successor, and remove the member of
    any machine that has vanished since."""
    if new:
        note_joining(ctx, new)
    with suppress(Unreachable, Temporary):  # The next poll tries again.
        await recorded_member(ctx, control)
        await remove_abandoned(ctx, control)


async def remove_abandoned(ctx: Context, control: GroupControl, failed: str = "") -> None:
    """Remove the members that the run's deleted machines have left, and the member of the machine
    with the ID `failed` if it casts no vote. Each would keep the next machine from joining."""
    active = [m for m in (await control.describe()).active if m.id != failed]
    existing = {machine.id for machine in active}
    ids = {value for key, value in _recorded(ctx, _MEMBER).items() if key not in existing}
    gone = {key: value for key, value in _recorded(ctx, _JOINING).items() if key not in existing}
    if not (ids or gone):
        return
    state = await etcd_health.observe_members(ctx)
    in_use = {m.member_id for machine in active for m in membership.members_on(state, machine)}
    for member in (m for m in state.members if _casts_no_vote(state, m)):
        owners = [key for key, address in gone.items() if membership.has_address(member, address)]
        if owners and member.member_id not in in_use:
            ctx.reach(_MEMBER + owners[0], member.member_id)
        elif member.member_id not in ids:
            continue
        conditions = [
            partial(check, ctx, member.member_id) for check in (is_approved, _is_abandoned)
        ]
        async with removal(ctx, member, conditions):
            pass


def _casts_no_vote(state: ClusterState, member: EtcdMember) -> bool:
    return member.learner or membership.is_down(state, member)


async def _is_abandoned(ctx: Context, member_id: str) -> Verdict:
    state = await ctx.observe(parts=etcd_health.ETCD)
    if any(m.member_id == member_id and not _casts_no_vote(state, m) for m in state.members):
        return Violated(f"etcd member {member_id} may work again.")
    return membership.can_remove(state, member_id, 0)
