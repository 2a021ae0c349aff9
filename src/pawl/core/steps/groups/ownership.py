"""The conditions that a group belongs to this cluster, and that the run may delete a machine.

A driver lists the group of whichever account or workspace the environment selects, and anyone with
write access to pawl's Lease can add records to it. Neither is sufficient for a change.
"""

from __future__ import annotations

from pawl.core.engine.context import Context
from pawl.core.model.actions import ReplaceMachine, VerifyGroup
from pawl.core.model.actions.action import is_unread
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.facts import machines
from pawl.core.model.facts.groups import Group, Machine, Replacement
from pawl.core.preflight.deletions import UNFINISHED
from pawl.core.preflight.pool_sizes import planned_size

_SELECTED = "selected"
"""The prefix of the milestone that names a machine that a step has selected for deletion."""


async def belongs_to_cluster(ctx: Context, group: Group) -> Verdict:
    """Check that a driver's listing shows this cluster's machines. A known machine ID proves that
    even while the API is down."""
    progress, actions = ctx.fence.progress_of(group.name), (s.action for s in ctx.plan.steps)
    planned = [
        a for a in actions if isinstance(a, ReplaceMachine) and a.group == group.name and a.machine
    ]
    known = {*progress.known, *(a.machine for a in planned)}
    if any(m.id in known for m in group.machines):
        return HOLDS
    state = await ctx.observe()
    if is_unread(state, "machines") or (group.role == "worker" and is_unread(state, "nodes")):
        return Unknown(f"cannot compare group {group.name} with the cluster's nodes.")
    deleted = {r.machine.name: r.node for r in progress.replacements if r.retiring}
    if any(machines.running_version(state, group.role, m.name) for m in group.active):
        # Two clusters can use the same names and addresses, but never the same machine IDs.
        is_own = not any(
            m.name == a.host and a.host not in deleted
            for a in planned[-1:]
            for m in machines.remaining(state, group, a.source, a.target)
        )
    else:  # The group is scaled to zero, or pawl has deleted its only machine.
        nodes = {n for n, (_, pool, _) in ctx.plan.source.placement.items() if pool == group.name}
        nodes -= set(deleted.values())
        has_nodes = any(n.ready and not n.host and n.name in nodes for n in state.nodes)
        may_be_empty = group.role == "worker" or bool(deleted)
        is_own = may_be_empty and not has_nodes and len(group.active) <= len(deleted)
        is_own = is_own and len(progress.known) <= len(deleted)
    if is_own:
        return HOLDS
    return Violated(
        f"the driver of group {group.name} does not list this cluster's machines. Check the "
        "account or workspace (AWS_PROFILE, TF_WORKSPACE). If it is correct, make sure that at "
        "least one of the group's machines has joined the cluster, and create a new plan."
    )


def select_for_deletion(ctx: Context, machine: Machine) -> None:
    """Record in the journal that the step may delete this machine."""
    ctx.reach(f"{_SELECTED} {machine.id}")


def is_selected(ctx: Context, machine: Machine) -> bool:
    """Return whether this run began the machine's replacement, or the plan lists it as
    unfinished."""
    milestones = (name for step in ctx.view().steps.values() for name in step.milestones)
    return any(name.endswith(f"{_SELECTED} {machine.id}") for name in milestones) or any(
        (f.code, f.uid) == (UNFINISHED, machine.id) for f in ctx.plan.findings
    )


def is_authorized(ctx: Context, group: Group, record: Replacement) -> Verdict:
    """Check that the journal or the approved plan covers a replacement in the Lease."""
    listed = group.machine(record.machine.id)
    is_consistent = listed is None or listed.name == record.machine.name
    if is_consistent and (is_selected(ctx, record.machine) or _is_planned(ctx, group, record)):
        return HOLDS
    return Violated(
        f"pawl's Lease records a replacement of machine {record.machine.name} that neither this "
        "plan nor the journal contains, so pawl keeps the machine. Run `pawl runs abort` and "
        "create a new plan, which lists that replacement.",
        "fail",
    )


def _is_planned(ctx: Context, group: Group, record: Replacement) -> bool:
    """Return whether the record's step would make the same deletion, so that a run can resume
    without its journal. A surplus machine is deleted only while the group is above its size."""
    action = next((s.action for s in ctx.plan.steps if s.id == record.step), None)
    if not isinstance(action, ReplaceMachine | VerifyGroup) or action.group != group.name:
        return False
    if all(m.id != record.machine.id for m in group.active):
        return True
    if record.discarding:
        return group.surges and group.size > planned_size(ctx.plan, group)
    old = machines.remaining(ctx.state, group, action.source, action.target)
    return any(m.id == record.machine.id for m in old)
