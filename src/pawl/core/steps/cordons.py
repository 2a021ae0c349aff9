"""Cordon, drain and uncordon nodes, and protect nodes in progress from the Cluster Autoscaler."""

from pawl.core.drain.execution.drain import drain
from pawl.core.drain.execution.drain_messages import DrainTimeout
from pawl.core.drain.execution.node_markers import leave_load_balancers, observe_node
from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.errors import Fenced, StepFailed, Temporary, Unreachable
from pawl.core.model.facts import markers
from pawl.core.steps.destinations import record_predecessor
from pawl.core.steps.drain_checks import pass_checks
from pawl.core.steps.node_checks import DRAINED
from pawl.core.steps.service_load_balancers import record_load_balancers


class NodeQuarantined(Exception):
    """The node cannot be drained. It stays cordoned, and the run continues without it."""

    def note(self, name: str) -> str:
        return f"node {name} is quarantined and stays cordoned: {self}"


async def cordon_and_drain(
    ctx: Context, name: str, *, will_delete: bool, required: bool = False
) -> None:
    """Cordon and drain a node, and uncordon it again if the drain fails or is interrupted.

    Args:
        will_delete: Whether the machine is deleted afterward. Service load balancers are then
            notified first, so that they can react during the drain.
        required: Whether the run cannot continue without this node.

    Raises:
        NodeQuarantined: The drain stalled and the node was quarantined, as far as the policy
            allows.
        Interrupted: The drain stalled or a pod has no destination, and the run was paused.
    """
    if not ctx.has_reached(DRAINED):  # A node with unfinished maintenance must stay cordoned.
        await _watch_cordon(ctx, name, ctx.owner)
    await cordon(ctx, name)
    try:
        pending = PendingDrain(ctx, name, will_delete)
        await pass_checks(pending, before="evictions")
        order = await pending.order()
        record_predecessor(ctx, order, name)
        record_load_balancers(ctx, order)
        order.release_facts()
        # With `externalTrafficPolicy: Local`, no other node forwards traffic to this node's pods.
        is_serving = ctx.applications.has_local_endpoint(name)
        if will_delete and not is_serving:
            await leave_load_balancers(ctx, name)
        await drain(ctx, name, order, node_returns=not will_delete)
        if will_delete and is_serving:
            await leave_load_balancers(ctx, name)
        await _watch_cordon(ctx, name, "")
    except DrainTimeout as stalled:
        await _watch_cordon(ctx, name, "")
        if not required and ctx.quarantine(name, str(stalled)):
            await _return_to_load_balancers(ctx, name)
            raise NodeQuarantined(str(stalled)) from stalled
        ctx.pause(str(stalled), by="pawl")
        await uncordon(ctx, name)
        raise Interrupted(str(stalled)) from stalled
    except Temporary, Unreachable:
        raise  # The retry continues the drain.
    except StepFailed, Interrupted:
        await uncordon(ctx, name)
        raise


async def _watch_cordon(ctx: Context, name: str, owner: str) -> None:
    """Call `Hosts.watch_cordon` if the node's host is reachable. A drain does not depend on it."""
    node = ctx.state.node(name)
    host = ctx.state.host(node.host or name) if node else None
    if host and host.ssh and host.reachable:
        try:
            await ctx.ports.hosts.watch_cordon(host.name, name, owner, ctx.fence.epoch)
        except (Fenced, StepFailed, Unreachable) as error:
            ctx.waiting(f"cannot update the watchdog that uncordons {name} if pawl dies: {error}")


async def cordon(ctx: Context, name: str) -> None:
    node = await observe_node(ctx, name)
    if node is not None and node.unschedulable:
        await set_scale_down(ctx, name, disabled=True)
        return  # Already cordoned, by pawl or by another owner.
    await pass_checks(PendingDrain(ctx, name), before="cordon")
    async with ctx.effect("cordon", name, on_host=False):
        await ctx.ports.kube.cordon(name, ctx.owner)


async def _return_to_load_balancers(ctx: Context, name: str) -> None:
    node = await observe_node(ctx, name)
    if node is not None and markers.has_deletion_taint(node):
        async with ctx.effect("return-to-load-balancers", name, on_host=False):
            await ctx.ports.kube.untaint(name, markers.DELETION_TAINT)
    if node is not None and node.load_balancer_exclusion == "pawl":
        async with ctx.effect("include-in-load-balancers", name, on_host=False):
            await ctx.ports.kube.set_load_balancer_exclusion(name, excluded=False)


async def uncordon(ctx: Context, name: str) -> None:
    """Uncordon a node that pawl cordoned, and revert its removal from Service load balancers."""
    await _return_to_load_balancers(ctx, name)
    node = await observe_node(ctx, name)
    # `kubectl uncordon` leaves pawl's annotations on the node.
    if node is not None and node.cordoned_by.startswith(markers.OWNER_PREFIX):
        async with ctx.effect("uncordon", name, on_host=False):
            await ctx.ports.kube.uncordon(name, node.cordoned_by)
    else:
        await set_scale_down(ctx, name, disabled=False)


async def set_scale_down(ctx: Context, name: str, *, disabled: bool) -> None:
    """Keep the Cluster Autoscaler from deleting a node, or restore the node's own setting.

    pawl's own cordon includes this protection. New nodes and nodes that someone else has cordoned
    need it separately. The decision is based on the latest observation.
    """
    node = ctx.state.node(name)
    if node is not None and node.scale_down_disabled_by_pawl != disabled:
        effect = "disable-scale-down" if disabled else "restore-scale-down"
        async with ctx.effect(effect, name, on_host=False):
            await ctx.ports.kube.set_scale_down(name, disabled=disabled)


async def restore_scale_down(ctx: Context) -> list[str]:
    """Remove pawl's annotations from the nodes that it does not keep cordoned, and return a note
    for each node."""
    names = [
        node.name
        for node in ctx.state.nodes
        if node.scale_down_disabled_by_pawl and not markers.is_cordoned_by_pawl(node)
    ]
    for name in names:
        await uncordon(ctx, name)
    return [f"Restored the scale-down setting of node {name}." for name in names]
