"""Decides which pods may be detached from their ReplicaSet, which makes it start a replacement
before the pod is evicted (a surge). Also reattaches such pods."""

from __future__ import annotations

from pawl.core.drain.inventory.constraints import Method
from pawl.core.engine import ownership
from pawl.core.engine.context import Context
from pawl.core.ports.kube import Pod


def can_surge(pod: Pod, method: Method) -> bool:
    """Return whether a drain starts the pod's replacement before it evicts the pod. This is only
    done for Ready pods."""
    return method == "surge" and pod.ready and bool(pod.template)


async def reattach_pods(ctx: Context, node: str = "") -> list[str]:
    """Reattach detached pods to their ReplicaSets, which then delete the surplus pods.

    Args:
        ctx: The context of the running step.
        node: If set, only the pods on this node are reattached.

    Returns:
        One message per reattached pod.
    """
    messages = []
    for p in await ownership.released_pods(ctx):
        if not p.terminating and (not node or p.node == node):
            async with ctx.effect("reattach", f"{p.namespace}/{p.name}", on_host=False):
                await ctx.tools.kube.reattach(p)
            messages.append(f"Pod {p.namespace}/{p.name} was reattached to {p.released}.")
    return messages
