"""The conditions for deleting a machine, and for deleting its Node."""

from functools import partial

from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.engine.context import Context
from pawl.core.engine.gate import Check
from pawl.core.model.actions import RepairMachine, ReplaceMachine
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated, violated_if
from pawl.core.model.facts.cluster import PRESSURE
from pawl.core.model.findings import Code
from pawl.core.rules import health
from pawl.core.rules.deletions import runs_no_etcd, unknown_etcd_location
from pawl.core.steps import control_plane_checks, node_checks
from pawl.core.steps.groups import dependents, membership
from pawl.core.steps.groups.control import GroupControl, observe_cluster
from pawl.core.steps.groups.successor import unhealthy_reason


def machine_conditions(ctx: Context, action: ReplaceMachine, control: GroupControl) -> list[Check]:
    """Return the conditions for deleting the existing machine that `control` has recorded."""
    conditions = _service_conditions(ctx, action, control)
    if membership.is_stacked(ctx, action.role):
        return [*conditions, partial(membership.has_no_member, ctx, control)]
    return conditions


def member_conditions(
    ctx: Context, action: ReplaceMachine, control: GroupControl, member_id: str
) -> list[Check]:
    """Return the conditions for removing that machine's stacked etcd member, which also ends its
    API server."""
    conditions = _service_conditions(ctx, action, control)
    return [*conditions, partial(membership.can_remove, ctx, control, member_id)]


def _service_conditions(ctx: Context, action: ReplaceMachine, control: GroupControl) -> list[Check]:
    conditions: list[Check] = [control.is_authorized, partial(_is_empty, ctx, action, control)]
    if action.node:
        conditions.append(partial(node_checks.has_no_local_data, ctx, action.node))
    if action.role == "etcd":
        return [*conditions, *control_plane_checks.stop_conditions(ctx, action.host, ["etcd"])]
    conditions.append(partial(has_no_dependents, ctx, control))
    if not membership.is_stacked(ctx, action.role):
        conditions.append(partial(has_no_member, ctx, action))
    conditions.append(partial(_has_successor, ctx, control))
    if action.role == "control-plane":
        conditions.append(partial(_keeps_api, ctx, action, control))
    return conditions


async def _is_empty(ctx: Context, action: ReplaceMachine, control: GroupControl) -> Verdict:
    """Observe the cluster, and check that the machine has no node or a drained one."""
    state = await observe_cluster(ctx)
    group, planned = state.group(action.group), ctx.plan.source.placement
    is_listed = group is not None and group.machine(action.machine) is not None
    # A node has no host if pawl.yaml does not cover its machine.
    has_nodes = any(n.host or (is_listed and n.name in planned) for n in state.nodes)
    # A repair can be planned from an empty list of nodes, which the groups then contradict.
    has_workers = any(each.role == "worker" and each.active for each in state.groups)
    is_contradicted = not planned and (has_workers or membership.is_stacked(ctx, action.role))
    if not has_nodes and action.role != "etcd" and (len(planned) > 1 or is_contradicted):
        return Unknown("the API lists none of this cluster's nodes.")
    node = state.node_on(action.host) or state.node(action.node)
    if node is None:
        return await node_checks.has_no_pods(ctx, action.node) if action.node else HOLDS
    if node.name != action.node:
        await control.update(node=node.name)
        return Violated(f"node {node.name} has just registered, and needs a drain.")
    if node.ready or ctx.has_reached(node_checks.DRAINED):
        return await node_checks.is_drained(ctx, action)
    return HOLDS if control.record.discarding else await node_checks.has_no_pods(ctx, node.name)


async def has_no_dependents(ctx: Context, control: GroupControl) -> Verdict:
    """Check in the latest observation that the cluster needs neither the address of the machine to
    delete, nor a flag that its successor lacks. Without a surge, the earlier successors count."""
    record, group = control.record, await control.describe()
    verdict = await dependents.is_address_unused(ctx, group, record.machine)
    if verdict != HOLDS or record.discarding:
        return verdict
    if record.surge:
        new = [m for m in group.active if m.id == record.successor]
    else:
        new = [m for m in group.active if not m.outdated and ctx.state.is_serving(m.name)]
    return dependents.keeps_flags(ctx, [record.machine], new)


async def has_no_member(ctx: Context, action: ReplaceMachine | RepairMachine) -> Verdict:
    """Check in the latest observation that no etcd member runs on the machine."""
    group, subject = ctx.state.group(action.group), f"group {action.group}"
    if group is None:
        return Unknown(f"{subject} could not be read.")
    match runs_no_etcd(ctx.state, group, [m for m in group.machines if m.id == action.machine]):
        case Violated(reason):
            return Violated(f"{subject} {reason} Run `pawl runs abort`.", "fail")
        case Unknown(reason) if not ctx.state.etcd_access:
            found = unknown_etcd_location(group, reason)
            return HOLDS if ctx.accepts(found) else Unknown(ctx.describe_blocker(found))
        case Unknown(reason) if not ctx.plan.accepts(Code.GROUP_MAY_RUN_ETCD, subject):
            return Unknown(f"{subject} {reason}")
    return HOLDS


async def _has_successor(ctx: Context, control: GroupControl) -> Verdict:
    """Check in the latest observation that the machine that a surge added is still healthy."""
    record, group = control.record, await control.describe()
    if not record.surge or record.discarding:
        return HOLDS
    new = group.machine(record.successor)
    if new is None or new.terminating:
        return Violated(f"the new machine of group {group.name} is gone.")
    node = ctx.state.node_on(new.name)
    if node and (pressure := [c for c in node.conditions if c in PRESSURE]):
        return Violated(f"the new node {node.name} reports {', '.join(pressure)}.")
    return violated_if(new.pending or unhealthy_reason(group.role, new.name, ctx.state))


def is_idle_surplus(ctx: Context, control: GroupControl) -> bool:
    """Return whether the latest observation shows that the load balancer sends nothing to a surplus
    API server. Its deletion must not wait for the servers that it was added to replace."""
    if not control.record.discarding:
        return False
    host = control.record.machine.name
    if ctx.ports.balancer is None:
        return not ctx.state.is_serving(host)
    entry = ctx.state.balancer_member(host)
    return bool(ctx.state.balancer) and (entry is None or entry.check == "down")


def surplus_blocker(ctx: Context, control: GroupControl) -> str | None:
    """Return why the latest observation does not allow a surplus API server to stop, or None."""
    state, host = ctx.state, control.record.machine.name
    if not any(a.host == host and a.ready for a in state.api_servers):
        return None
    if not any(state.is_serving(a.host) for a in state.api_servers if a.host != host):
        return f"no other API server is serving, so {host} must keep running."
    return (
        None if is_idle_surplus(ctx, control) else control_plane_checks.serving_blocker(host, state)
    )


async def _keeps_api(ctx: Context, action: ReplaceMachine, control: GroupControl) -> Verdict:
    """Check that the other API servers serve. One is enough if this one has no clients."""
    host = action.host
    verdict = await control_plane_checks.can_stop(ctx, host, [health.API_SERVER])
    state, record = ctx.state, control.record
    others = [a.host for a in state.api_servers if a.host != host]
    if (others or record.surge or record.discarding) and not any(map(state.is_serving, others)):
        return Violated(f"no other API server is serving, so {host} must keep running.")
    if is_idle_surplus(ctx, control):
        return HOLDS
    if not any(a.host == host and a.ready for a in state.api_servers):
        return HOLDS if others else verdict
    for name in (g.name for g in ctx.ports.config.groups if g.role == "control-plane"):
        if (group := state.group(name)) is None:
            return Unknown(f"group {name} could not be read.")
        if sum(state.api_server(m.name) is not None for m in group.active) < group.size:
            return Violated(f"group {name} lacks a machine, so {host} must keep running.")
    return verdict


async def existing_hosts(ctx: Context, control: GroupControl) -> set[str]:
    """Return the names of the cluster's hosts, without the group's terminating machines."""
    others = {h.name for h in ctx.state.hosts if h.group != control.name}
    return others | {m.name for m in (await control.describe()).active}


async def is_orphan(ctx: Context, control: GroupControl, name: str) -> Verdict:
    """Check that no existing machine uses a Node. A successor with the old machine's name or
    address uses it once its kubelet has reported, and a kubelet registers only once."""
    hosts, record = await existing_hosts(ctx, control), control.unfinished
    node = (await observe_nodes(ctx)).node(name)
    if node is None:
        return Unknown(f"the API does not list node {name}.")
    if node.host not in hosts or (
        record and (record.node, record.kubelet) == (name, node.reporter)
    ):
        return HOLDS
    return Violated(f"node {name} now belongs to the machine {node.host}.")


async def is_unused(ctx: Context, name: str) -> Verdict:
    """Check that a Node is drained or has stopped reporting. A machine that its group no longer
    lists may only have been detached, and still run its pods."""
    node = (await observe_nodes(ctx)).node(name)
    if node is None:
        return Unknown(f"the API does not list node {name}.")
    is_closed = node.unschedulable or not node.ready
    if node.is_lost or (is_closed and not await node_checks.new_pods(ctx, name)):
        return HOLDS
    return Violated(
        f"Node {name} is still running, but its group no longer lists its machine. Attach the "
        "machine again, or drain and delete the node. Then run `pawl run`.",
        "pause",
    )
