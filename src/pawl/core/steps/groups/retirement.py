"""Take a machine out of service for each of its roles, and delete it."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

from pawl.core.drain.execution.node_markers import observe_node
from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.engine import gate
from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Machine, Replacement
from pawl.core.model.plural import counted
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.watch import WatchedVolume, WatchEvent
from pawl.core.rules import outages
from pawl.core.steps import api_server, etcd_health, nodes
from pawl.core.steps.controllers import release_lease
from pawl.core.steps.cordons import uncordon
from pawl.core.steps.drain_checks import pass_checks
from pawl.core.steps.groups import balancers, membership
from pawl.core.steps.groups.control import GroupControl, observe_cluster, polled_nodes
from pawl.core.steps.groups.deletion_checks import (
    existing_hosts,
    is_idle_surplus,
    is_orphan,
    is_unused,
    machine_conditions,
    member_conditions,
)
from pawl.core.steps.groups.successor import POLL_SECONDS, add_backend, unhealthy_reason
from pawl.core.steps.node_checks import DRAINED, has_no_local_data, has_no_pods

LOST_SECONDS = 90.0
"""How long pawl waits for the Node of a vanished machine to stop reporting. Kubernetes detects that
after 40 to 50 s (--node-monitor-grace-period)."""

VOLUME_DETACH_SECONDS = 300.0
"""Timeout for all volumes to detach from a node before its machine is deleted."""

_SUCCESSOR = "successor "
"""The prefix of the milestones that store the node of a new machine, by machine name."""


async def is_active(control: GroupControl) -> bool:
    """Return whether the machine to delete exists and its deletion has not begun."""
    machine = (await control.describe()).machine(control.record.machine.id)
    return machine is not None and not machine.terminating


async def drain_node(ctx: Context, action: ReplaceMachine, *, has_served: bool = True) -> None:
    """Drain the machine's node, if it has one.

    Pods on a NotReady node block this step if the machine `has_served`, since they may be running.
    """
    if action.node and (node := await observe_node(ctx, action.node)):
        if has_served and node.ready:
            await pass_checks(PendingDrain(ctx, node.name), before="node")
        await gate.require(ctx, partial(has_no_local_data, ctx, node.name))
        if node.ready or ctx.has_reached(DRAINED):
            await nodes.drain_with_hooks(ctx, action, required=action.on_control_plane)
        elif has_served:
            await gate.require(ctx, partial(has_no_pods, ctx, node.name))
        await _wait_for_detach(ctx, node.name)


async def leave_service(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Move the machine's remaining traffic or its etcd leadership elsewhere."""
    if membership.is_stacked(ctx, action.role):
        await membership.prepare_removal(ctx, control)
    if ctx.plan.is_repair and outages.is_machine_down(await ctx.observe(), action.host):
        return
    if action.role == "etcd":
        members = (await etcd_health.observe_members(ctx)).voters
        group = ctx.state.group(action.group)
        current = {m.name for m in group.active if not m.outdated} if group else set()
        prefer = tuple(m.host for m in members if m.host in current)
        await etcd_health.prepare_stop(ctx, action.host, prefer, ctx.policy.recovery_timeout)
        return
    await balancers.wait_for_other_targets(ctx, control)
    if action.role == "worker" or is_idle_surplus(ctx, control):
        await balancers.leave(ctx, action, control)
    elif await balancers.to_leave(ctx, control):  # Each load balancer can take minutes.
        await ctx.concurrently(
            partial(api_server.leave_balancer, host=action.host),
            partial(balancers.leave, action=action, control=control),
        )
    else:
        await api_server.leave_balancer(ctx, action.host)


async def return_to_service(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Revert `drain_node` and `leave_service` for a machine that is kept."""
    await balancers.rejoin(ctx, control)
    server = (await observe_cluster(ctx)).api_server(action.host)
    if server and server.ready:
        if membership.is_stacked(ctx, action.role):  # `_disconnect_clients` may have deleted it.
            await add_backend(ctx, control.record.machine)
        await api_server.enter_balancer(ctx, action.host)
    if action.node:
        await uncordon(ctx, action.node)


async def delete(ctx: Context, action: ReplaceMachine, control: GroupControl) -> None:
    """Delete the machine, and then its Node object and its load balancer backend. This also
    completes an interrupted deletion. If the driver refuses, the machine returns to service."""
    was_retiring = control.record.retiring
    if was_retiring and control.record.surge and not control.record.discarding:
        await control.successor()  # The group may have replaced it since the last attempt.

    async def retire() -> None:
        async with gate.deferred(_deletion(ctx, action, control)) as before_change:
            await control.retire(before_change)

    async def release_name_early() -> None:
        while control.record.machine.keeps_name and action.node:
            await ctx.sleep(POLL_SECONDS)
            with suppress(StepFailed, Unreachable):  # It is repeated after the driver returns.
                if not await is_active(control):
                    return await _release_node_name(ctx, control)

    try:
        if not control.record.failed:
            await with_background_task(release_name_early, retire)
    except StepFailed as error:
        is_refusal = not (was_retiring or isinstance(error, Temporary)) and await is_active(control)
        if is_refusal and not unhealthy_reason(
            action.role, action.host, await observe_cluster(ctx)
        ):
            await control.update(retiring=False)
            if not ctx.has_reached(DRAINED):  # Otherwise, its hooks may have decommissioned it.
                await return_to_service(ctx, action, control)
        raise
    if not control.record.retiring:
        if await is_active(control):
            raise Temporary(f"the driver did not find machine {action.host}.", POLL_SECONDS)
        await control.update(retiring=True)
    with suppress(Temporary, Unreachable):  # The only API server may be down.
        await _release_node_name(ctx, control)
    await ctx.until(
        partial(_shutdown_blocker, action, control.record),
        seconds=ctx.timeouts.machine_ready + (await control.describe()).hook_seconds,
        every=POLL_SECONDS,
        interruptible=True,
        nodes=polled_nodes(action.role),
    )
    if membership.is_stacked(ctx, action.role):  # The machine may have outlived pawl's removal.
        await membership.remove_abandoned(ctx, control)
    await balancers.wait_until_released(ctx, control)
    if action.role == "control-plane" and not control.record.machine.keeps_name:
        for name in CONTROLLERS:  # The other instances need not wait for the Lease to expire.
            await release_lease(ctx, name, control.record.node or action.host)
    node = control.record.node
    if not node and action.role == "control-plane":  # It may have registered after the gate.
        node = abandoned_node(await observe_cluster(ctx), control.record.machine.id)
    # A machine that vanished before its deletion has no recorded backend.
    await remove_leftovers(ctx, control, node, control.record.backend or action.host)


def abandoned_node(state: ClusterState, machine_id: str) -> str:
    """Return the name of the Node that a deleted machine has left, or "" if there is none."""
    return next((n.name for n in state.nodes if machine_id in (n.instance_id, n.name)), "")


@asynccontextmanager
async def _deletion(
    ctx: Context, action: ReplaceMachine, control: GroupControl
) -> AsyncIterator[None]:
    """Record the deletion in the Lease, and pass the gate. A refusal withdraws the record, unless
    the machine's stacked etcd member may already have been removed."""
    before, is_permitted = control.record, False
    conditions = machine_conditions(ctx, action, control)
    has_balancers = (await control.describe()).balancers
    has_left: list[gate.Check] = (
        [partial(balancers.has_left, ctx, control)] if has_balancers else []
    )
    conditions += has_left
    if before.machine.keeps_name and not await is_active(control):
        conditions = [control.is_authorized]  # The driver only completes the replacement.
    if not before.retiring:
        if not before.discarding:
            ctx.safe_point()  # The driver's preparation can take minutes.
        entry, node = ctx.state.balancer_member(action.host), ctx.state.node(action.node)
        await control.update(
            retiring=True,
            node=action.node,
            node_uid=node.uid if node else "",
            kubelet=node.reporter if node else "",
            backend=entry.name if entry else "",
        )
    try:
        is_stacked = membership.is_stacked(ctx, action.role)
        if is_stacked and (member := await membership.recorded_member(ctx, control)):
            checks = [*has_left, *member_conditions(ctx, action, control, member.member_id)]
            if not before.retiring:
                checks.insert(0, partial(membership.is_approved, ctx, member.member_id))
            await _disconnect_clients(ctx, action.host, checks)
            async with membership.removal(ctx, member, checks):
                is_permitted = True
        async with gate.destructive(ctx, "retire-machine", action.host, conditions, on_host=False):
            is_permitted = True
            yield
    except StepFailed, Unreachable, Interrupted:
        if not is_permitted:
            await control.update(retiring=before.retiring)
        raise


async def _disconnect_clients(ctx: Context, host: str, conditions: list[gate.Check]) -> None:
    """Delete the drained backend of a working API server, which closes its remaining connections.
    Without its etcd member, the server would leave their requests unanswered until it stops."""
    balancer, entry = ctx.ports.balancer, ctx.state.balancer_member(host)
    server = ctx.state.api_server(host)
    if balancer and entry and entry.admin != "ready" and server and server.ready:
        async with gate.destructive(
            ctx, "remove-from-balancer", entry.name, conditions, on_host=False
        ) as permit:
            await balancer.remove(entry.name, permit.epoch)


async def _release_node_name(ctx: Context, control: GroupControl) -> None:
    """Delete the Node of a deleted machine as early as possible, before a successor of the same
    name can inherit its labels and provider ID."""
    record = control.record
    if record.surge or not (record.machine.keeps_name and record.node) or await is_active(control):
        return
    if await is_unused(ctx, record.node) == HOLDS:
        await _delete_orphan(ctx, control, record.node)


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
    if action.role == "control-plane" and not state.has_api:
        return "no API server is ready."
    return None


async def remove_leftovers(ctx: Context, control: GroupControl, node: str, backend: str) -> None:
    """Delete a Node object and a load balancer backend, unless an existing host uses them."""

    async def blocker() -> str | None:
        if await is_orphan(ctx, control, node) != HOLDS or await is_unused(ctx, node) == HOLDS:
            return None
        ctx.safe_point()
        return f"node {node} is still running without its group."

    role = next(g.role for g in ctx.ports.config.groups if g.name == control.name)
    await observe_cluster(ctx, polled_nodes(role))
    if node:
        if await ctx.poll(blocker, LOST_SECONDS, POLL_SECONDS) and ctx.view().aborted:
            return
        await _delete_orphan(ctx, control, node)
    hosts = await existing_hosts(ctx, control)
    balancer = ctx.ports.balancer
    if balancer is None or not backend:
        return
    if any(b.name == backend and b.host not in hosts for b in await balancer.members()):
        unused = partial(_is_backend_unused, control, balancer, backend)
        async with gate.destructive(
            ctx, "remove-from-balancer", backend, [unused], on_host=False
        ) as permit:
            await balancer.remove(backend, permit.epoch)


def note_successor(ctx: Context, action: ReplaceMachine, new: Machine) -> None:
    """Record a new control plane machine before it gets a backend, which can outlive it."""
    if action.role == "control-plane" and not new.keeps_name:
        node = ctx.state.node_on(new.name)
        ctx.reach(_SUCCESSOR + new.name, node.name if node else "")


async def remove_lost_successors(ctx: Context, control: GroupControl) -> None:
    """Delete the Node and the backend of each recorded successor that its group has deleted."""
    for milestone, node in ctx.view().step(control.record.step).milestones.items():
        name = milestone.partition(_SUCCESSOR)[2]
        if name and name not in await existing_hosts(ctx, control):
            await remove_leftovers(ctx, control, node, name)


async def _is_backend_unused(control: GroupControl, balancer: Balancer, backend: str) -> Verdict:
    """Check that no active machine of the group uses a load balancer backend."""
    hosts = {b.host for b in await balancer.members() if b.name == backend}
    if any(m.name in hosts for m in (await control.describe()).active):
        return Violated(f"a machine uses the load balancer backend {backend} again.")
    return HOLDS


async def _delete_orphan(ctx: Context, control: GroupControl, name: str) -> None:
    conditions = [partial(is_unused, ctx, name), partial(is_orphan, ctx, control, name)]
    if await is_orphan(ctx, control, name) == HOLDS:
        async with gate.destructive(ctx, "delete-node", name, conditions, on_host=False):
            await ctx.ports.kube.delete_node(name)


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
