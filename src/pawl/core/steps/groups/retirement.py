"""Take a machine out of service for each of its roles, and delete it."""

from __future__ import annotations

from functools import partial

from pawl.core.drain.execution.drain import is_deletion_waived
from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.engine.context import Context
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.errors import StepFailed, Temporary
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Replacement
from pawl.core.model.plural import counted
from pawl.core.ports.watch import WatchedVolume, WatchEvent
from pawl.core.preflight.etcd import MAX_LAG_ENTRIES
from pawl.core.steps import api_server, etcd_health, nodes
from pawl.core.steps.controllers import release_lease
from pawl.core.steps.cordons import uncordon
from pawl.core.steps.groups.control import GroupControl, observe_cluster
from pawl.core.steps.groups.successor import POLL_SECONDS, unhealthy_reason
from pawl.core.steps.node_checks import DRAINED, require_drained, require_no_local_data

VOLUME_DETACH_SECONDS = 300.0
"""Timeout for all volumes to detach from a node before its machine is deleted."""


async def is_active(control: GroupControl) -> bool:
    """Return whether the machine to delete exists and its deletion has not begun."""
    machine = (await control.driver.describe()).machine(control.record.machine.id)
    return machine is not None and not machine.terminating


async def leave_service(ctx: Context, action: ReplaceMachine, *, has_served: bool = True) -> None:
    """Drain the machine's node, and move its API traffic or etcd leadership elsewhere.

    Pods on a NotReady node block this step if the machine `has_served`, since they may be running.
    """
    if action.node and (node := (await observe_nodes(ctx)).node(action.node)):
        await require_no_local_data(ctx, node.name)
        if node.ready or ctx.has_reached(DRAINED):
            await nodes.drain_with_hooks(ctx, action, required=action.on_control_plane)
        elif has_served:
            await _require_no_pods(ctx, node.name)
        await _wait_for_detach(ctx, node.name)
    if action.role == "etcd":
        members = (await etcd_health.observe_members(ctx)).voters
        group = ctx.state.group(action.group)
        current = {m.name for m in group.active if not m.outdated} if group else set()
        prefer = tuple(m.host for m in members if m.host in current)
        await etcd_health.prepare_stop(ctx, action.host, prefer, ctx.policy.recovery_timeout)
    elif action.role == "control-plane":
        await api_server.leave_balancer(ctx, action.host)


async def return_to_service(ctx: Context, action: ReplaceMachine) -> None:
    """Revert `leave_service` for a machine that is kept."""
    server = (await observe_cluster(ctx)).api_server(action.host)
    if server and server.ready:
        await api_server.enter_balancer(ctx, action.host)
    if action.node:
        await uncordon(ctx, action.node)


def _deletion_blocker(action: ReplaceMachine, state: ClusterState) -> str | None:
    """Return why deleting the machine now would endanger etcd's quorum or the API, or None."""
    if action.role == "etcd":
        return etcd_health.stop_blocker(action.host, MAX_LAG_ENTRIES, state)
    server = state.api_server(action.host)
    if server is None or not server.ready:
        return None
    if state.group(action.group) is None:
        return f"group {action.group} could not be read."
    for group in (g for g in state.groups if g.role == "control-plane"):
        if sum(state.api_server(m.name) is not None for m in group.active) < group.size:
            return f"group {group.name} lacks a machine, so {action.host} must keep running."
    return api_server.stop_blocker(action.host, state)


async def delete(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Check again that the machine is out of service, and delete it with its Node object and its
    load balancer backend. This also completes an interrupted deletion."""
    was_retiring = control.record.retiring
    if await is_active(control):
        if node := (await observe_cluster(ctx)).node_on(action.host):
            if node.name != action.node:
                await control.update(node=node.name)
                raise Temporary(f"node {node.name} has just registered, and needs a drain.", 0.0)
            await require_no_local_data(ctx, node.name)
            if node.ready or ctx.has_reached(DRAINED):
                await require_drained(ctx, action)
            elif not control.record.discarding:
                await _require_no_pods(ctx, node.name)
        if reason := _deletion_blocker(action, await observe_cluster(ctx)):
            raise Temporary(reason, 5.0)
        entry = ctx.state.balancer_member(action.host)
        await control.update(
            retiring=True,
            node=action.node,
            backend=entry.name if entry else "",
        )
        if node and control.record.machine.keeps_name and not control.record.surge:
            await _delete_node(ctx, node.name)  # The successor must not inherit this Node.
    else:
        await control.update(retiring=True)
    try:
        if not control.record.failed:
            await control.retire()
    except StepFailed as error:
        is_refusal = not (was_retiring or isinstance(error, Temporary)) and await is_active(control)
        if is_refusal and not unhealthy_reason(
            action.role, action.host, await observe_cluster(ctx)
        ):
            await control.update(retiring=False)
        raise
    await ctx.until(
        partial(_shutdown_blocker, action, control.record),
        seconds=ctx.timeouts.machine_ready,
        every=POLL_SECONDS,
        interruptible=True,
    )
    if action.role == "control-plane" and not control.record.machine.keeps_name:
        for name in CONTROLLERS:  # The other instances need not wait for the Lease to expire.
            await release_lease(ctx, name, control.record.node or action.host)
    await remove_leftovers(ctx, control, control.record.node, control.record.backend)


def _shutdown_blocker(
    action: ReplaceMachine, record: Replacement, state: ClusterState
) -> str | None:
    """Return what to wait for after a deletion, or None. A drained worker may shut down later."""
    group = state.group(action.group)
    if group is None:
        return f"group {action.group} could not be read."
    machine = group.machine(record.machine.id)
    if machine and (action.on_control_plane or not machine.terminating):
        return f"machine {machine.name} has not terminated yet."
    if action.role == "control-plane" and not any(a.ready for a in state.api_servers):
        return "no API server is ready."
    return None


async def remove_leftovers(ctx: Context, control: GroupControl, node: str, backend: str) -> None:
    """Delete a Node object and a load balancer backend, unless an existing host uses them."""
    group, state = await control.driver.describe(), await observe_cluster(ctx)
    hosts = {m.name for m in group.active} | {h.name for h in state.hosts if h.group != group.name}
    if node and (found := (await observe_nodes(ctx)).node(node)) and found.host not in hosts:
        await _delete_node(ctx, node)
    balancer = ctx.ports.balancer
    if balancer is None or not backend:
        return
    if any(b.name == backend and b.host not in hosts for b in await balancer.members()):
        async with ctx.effect("remove-from-balancer", backend, on_host=False) as epoch:
            await balancer.remove(backend, epoch)


async def _delete_node(ctx: Context, name: str) -> None:
    async with ctx.effect("delete-node", name, on_host=False):
        await ctx.ports.kube.delete_node(name)


async def _require_no_pods(ctx: Context, name: str) -> None:
    """Fail if a NotReady node still has pods, because they may still be running.

    Unmanaged pods are allowed if the plan has a waiver for them.
    """
    pods = await ctx.ports.kube.pods_on(name)
    moving = [
        p for p in pods if not p.stays_on_node and (p.owner or not is_deletion_waived(p, ctx))
    ]
    if moving:
        raise StepFailed(
            f"node {name} is not Ready and still has {counted(len(moving), 'pod')}, which may "
            "still be running. Recover or delete the node, then run `pawl run`."
        )


async def _wait_for_detach(ctx: Context, name: str) -> None:
    """Wait until no volume is attached to the node.

    If the machine is deleted earlier, other nodes cannot attach its volumes for six minutes or
    more.
    """

    def is_relevant(change: WatchEvent) -> bool:
        item = getattr(change, "item", None)
        return item is None or (isinstance(item, WatchedVolume) and item.node == name)

    await ctx.drains.begin()
    timeout = VOLUME_DETACH_SECONDS
    deadline = ctx.now() + timeout
    with ctx.drains.cache.subscribe(is_relevant) as subscription:
        while True:
            subscription.clear()
            count = await ctx.ports.kube.volumes_attached(name)
            if not count:
                return
            ctx.safe_point()
            ctx.waiting(f"{counted(count, 'volume', 'are')} still attached to {name}.")
            if ctx.now() >= deadline:
                raise StepFailed(
                    f"{counted(count, 'volume', 'are')} still attached to {name} after "
                    f"{timeout:.0f} s, so the machine was kept. Check the VolumeAttachments, then "
                    "run `pawl run`."
                )
            await subscription.wait(deadline - ctx.now())
