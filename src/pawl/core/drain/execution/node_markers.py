"""Keep pawl's cordons and taints in place while a node is drained.

A removed marker is restored once. If it is removed again, another person or tool is working against
pawl, and the run pauses.
"""

from collections.abc import Collection

from pawl.core.engine.context import HOSTS_ONLY, Context
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.ports.observer import StatePart

NODES: frozenset[StatePart] = frozenset({"nodes"})
"""The part of the cluster state that contains the Node objects and their Leases."""


async def observe_nodes(ctx: Context, names: Collection[str] | None = None) -> ClusterState:
    """Read the nodes again, and raise `Unreachable` if that fails.

    Otherwise, a node that could not be read would appear to be deleted. With `names`, the other
    nodes are only as recent as the watch.
    """
    return _require_nodes(await ctx.observe(parts=NODES, nodes=names))


async def observe_node(ctx: Context, name: str) -> Node | None:
    """Read one node from the API. Return None if it does not exist, or raise `Unreachable`."""
    return _require_nodes(await ctx.observe(parts=HOSTS_ONLY, nodes=[name])).node(name)


def _require_nodes(state: ClusterState) -> ClusterState:
    error = next((u.why for u in state.unread if u.source == "nodes"), None)
    if error is not None:
        raise Unreachable(f"the nodes could not be read: {error}")
    return state


async def leave_load_balancers(ctx: Context, name: str) -> None:
    """Add the taint that removes a node from Service load balancers, unless it has that taint."""
    node = await observe_node(ctx, name)
    if node is not None and not any(t.key == markers.DELETION_TAINT.key for t in node.taints):
        async with ctx.effect("leave-load-balancers", name, on_host=False):
            await ctx.ports.kube.taint(name, markers.DELETION_TAINT)


async def restore_markers(ctx: Context, node: str) -> None:
    """Restore the node's cordon, and its removal from Service load balancers.

    The watch cache only triggers the check; changes are based on a new observation.
    """
    watched = ctx.drains.cache.nodes
    lacks_taint = ctx.step.action.REMOVES_MACHINE and node in watched and not watched[node].deleting
    if lacks_taint and not ctx.applications.has_local_endpoint(node):
        await leave_load_balancers(ctx, node)  # The Cluster Autoscaler removes it at each start.
    if node not in watched or watched[node].unschedulable:
        return
    found = (await ctx.observe(parts=HOSTS_ONLY, nodes=[node])).node(node)
    if found is not None and not found.unschedulable:
        reason = (
            f"pawl's cordon was removed from node {node} again during the drain. Find out what "
            "removes it, then run `pawl run`."
        )
        pause_if_repeated(ctx, (node, "cordon"), reason)
        async with ctx.effect("cordon", node, on_host=False):
            await ctx.ports.kube.cordon(node, ctx.owner)


def pause_if_repeated(ctx: Context, marker: tuple[str, str], reason: str) -> None:
    """Record that pawl is reapplying a cordon or load balancer drain that another client
    reverted, and pause the run if pawl has reapplied the same one before. `marker` identifies it as
    (node or host, kind)."""
    if marker in ctx.drains.reasserted:
        ctx.pause(reason, by="pawl")
        ctx.safe_point()
    ctx.drains.reasserted.add(marker)
