"""The conditions that a group belongs to this cluster, and that the run may delete a machine.

A driver lists the group of whichever account or workspace the environment selects, and anyone with
write access to pawl's Lease can add records to it. Neither is sufficient for a change.
"""

from collections.abc import Iterable

from pawl.core.engine.context import Context
from pawl.core.model.actions import PublishTemplate, ReplaceMachine, VerifyGroup
from pawl.core.model.actions.action import is_unread
from pawl.core.model.actions.groups import ESTABLISHED, GroupAction
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.facts import machines
from pawl.core.model.facts.groups import Group, Machine, Replacement
from pawl.core.model.findings import Code
from pawl.core.rules.pool_sizes import planned_size

_SELECTED = "selected"
"""The prefix of the milestone that names a machine that a step has selected for deletion."""


async def belongs_to_cluster(ctx: Context, group: Group) -> Verdict:
    """Check that a driver's listing shows this cluster's machines. A known machine ID proves that
    even while the API is down. If no machine has joined, only the group's identity proves it."""
    identity = ctx.plan.source.group(group.name).identity
    if identity not in ("", group.identity):
        return Violated(
            f"the driver of group {group.name} does not list this cluster's machines, because the "
            f"group is no longer {identity}. Check the account (AWS_PROFILE). If the group was "
            "recreated, create a new plan."
        )
    progress, actions = ctx.fence.progress_of(group.name), (s.action for s in ctx.plan.steps)
    planned = [
        a for a in actions if isinstance(a, ReplaceMachine) and a.group == group.name and a.machine
    ]
    known = {*progress.known, *(a.machine for a in planned)}
    if ctx.plan.replaces_without_api:  # The operator has confirmed the group (PAWL-B022).
        known.update(ctx.plan.source.group(group.name).established)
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
    else:  # The group is scaled to zero, or all of its machines have been replaced.
        nodes = {n for n, (_, pool, _) in ctx.plan.source.placement.items() if pool == group.name}
        nodes = (nodes | ctx.view().successors) - set(deleted.values())
        has_nodes = any(n.ready and not n.host and n.name in nodes for n in state.nodes)
        has_deleted_all = max(len(group.active), len(progress.known), 1) <= len(deleted)
        is_own = not has_nodes and (has_deleted_all or (group.role == "worker" and bool(identity)))
    if is_own:
        return HOLDS
    return Violated(
        f"the driver of group {group.name} does not list this cluster's machines. Check the "
        "account or workspace (AWS_PROFILE, TF_WORKSPACE). If it is correct, make sure that at "
        "least one of the group's machines has joined the cluster, or that its `list` command "
        "prints an `id`. Then create a new plan."
    )


def established(ctx: Context, group: str) -> set[str]:
    """Return the IDs of the machines that no unfinished surge has added, according to the plan and
    the journal. pawl never deletes one of them as surplus."""
    steps = (
        s for s in ctx.plan.steps if isinstance(s.action, GroupAction) and s.action.group == group
    )
    view = ctx.view()
    recorded = (view.step(s.id).milestones.get(ESTABLISHED, "") for s in steps)
    return {*ctx.plan.source.group(group).established, *" ".join(recorded).split()}


def establish(ctx: Context, group: str, machine_ids: Iterable[str]) -> None:
    """Add machines to `established`."""
    if new := sorted(set(machine_ids) - established(ctx, group)):
        ctx.reach(ESTABLISHED, " ".join((*(ctx.milestone(ESTABLISHED) or "").split(), *new)))


def select_for_deletion(ctx: Context, machine: Machine) -> None:
    """Record in the journal that the step may delete this machine."""
    ctx.reach(f"{_SELECTED} {machine.id}")


def is_selected(ctx: Context, machine: Machine) -> bool:
    """Return whether this run began the machine's replacement, or the plan lists it as
    unfinished."""
    milestones = (name for step in ctx.view().steps.values() for name in step.milestones)
    return any(name.endswith(f"{_SELECTED} {machine.id}") for name in milestones) or any(
        (f.code, f.uid) == (Code.REPLACEMENT_UNFINISHED, machine.id) for f in ctx.plan.findings
    )


def is_authorized(ctx: Context, group: Group, record: Replacement) -> Verdict:
    """Check that the journal or the approved plan covers a replacement in the Lease."""
    listed = group.machine(record.machine.id)
    is_consistent = listed is None or listed.name == record.machine.name
    if record.discarding or (record.surge and not record.retiring):
        surplus = record.machine.id if record.discarding else record.successor
        is_consistent = is_consistent and surplus not in established(ctx, group.name)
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
    old = {m.id for m in machines.remaining(ctx.state, group, action.source, action.target)}
    if record.discarding:
        # A journal that contains the publication would also contain the selection.
        has_journal = any(
            isinstance(s.action, PublishTemplate)
            and (s.action.group, s.action.target) == (group.name, action.target)
            and ctx.view().step(s.id).done
            for s in ctx.plan.steps
        )
        is_surplus = group.surges and group.size > planned_size(ctx.plan, group)
        return is_surplus and not has_journal and record.machine.id not in old
    return record.machine.id in old
