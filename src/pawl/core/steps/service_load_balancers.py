"""Take a drained node out of Service load balancers before it stops forwarding traffic.

Cloud controllers and MetalLB ignore cordons. pawl sets the label after the drain, because with
`externalTrafficPolicy: Local`, the node may have a Service's only endpoints until then.
"""

from pawl.core.drain.execution.drain_order import DrainOrder
from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.drain.planning.forecast import has_load_balancers
from pawl.core.engine.context import Context

BALANCED, WITHDRAWN = "service load balancers", "withdrawn"
"""The milestone of a step whose node must leave load balancers, and its value after the wait."""


def record_load_balancers(ctx: Context, order: DrainOrder) -> None:
    """Record whether the step interrupts the traffic of a load balancer. A kubelet upgrade alone
    does not, but a hook may."""
    action, is_balanced = ctx.step.action, order.gaps or has_load_balancers(order.facts)
    if is_balanced and (action.REMOVES_MACHINE or action.maintenance):
        ctx.reach(BALANCED)


async def exclude_node(ctx: Context, name: str, drain_began: float) -> None:
    """Set the exclusion label if the step needs it, and wait for the load balancers to react.

    The previous node or the successor entered service before `drain_began` (see `Context.now`). The
    load balancers first get the same time to add that node. Their last node is never excluded.
    """
    seconds = ctx.timeouts.service_load_balancers
    if not seconds or not ctx.has_reached(BALANCED):
        return
    state = await observe_nodes(ctx)
    if (node := state.node(name)) is None or node.load_balancer_exclusion == "other":
        return
    if not node.load_balancer_exclusion:
        if not any(n.ready and not n.load_balancer_exclusion for n in state.nodes if n != node):
            return
        ctx.reach(BALANCED)
        await _wait(ctx, drain_began + seconds, "add the nodes that have entered service")
        async with ctx.effect("exclude-from-load-balancers", name, on_host=False):
            await ctx.ports.kube.set_load_balancer_exclusion(name, excluded=True)
    if ctx.milestone(BALANCED) != WITHDRAWN:
        await _wait(ctx, ctx.now() + seconds, f"stop using {name}")
        ctx.reach(BALANCED, WITHDRAWN)


async def _wait(ctx: Context, until: float, reaction: str) -> None:
    while ctx.now() < until:
        ctx.safe_point()
        ctx.waiting(f"waiting for Service load balancers to {reaction}.")
        await ctx.sleep(1.0)
