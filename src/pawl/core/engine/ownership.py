"""Distinguish the labels that pawl set on Kubernetes objects from copied or forged ones.

Anyone who can update an object can add pawl's labels to it. A label therefore counts only if the
journal of the run that it names contains the intent to set it. pawl ignores all other labels, and
never removes them.
"""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.engine.context import Context
from pawl.core.ports.kube import Pod
from pawl.core.ports.temporary_changes import TemporaryChange


def without_foreign_labels(ctx: Context, pod: Pod) -> Pod:
    """Return the pod without any pawl labels that the journal does not confirm."""
    name = f"{pod.namespace}/{pod.name}"
    if pod.released and not ctx.intended(pod.marked_by, "detach", name):
        pod = replace(pod, released="")
    if pod.victim and not ctx.intended(pod.marked_by, "set-deletion-cost", name):
        pod = replace(pod, victim=False)
    return pod


async def released_pods(ctx: Context) -> list[Pod]:
    """Return the existing pods that a run has detached from their controller."""
    return [p for p in await ctx.tools.kube.released() if without_foreign_labels(ctx, p).released]


async def temporary_changes(ctx: Context) -> tuple[TemporaryChange, ...]:
    """Return the temporary changes that a run has made and not reverted."""

    def is_confirmed(x: TemporaryChange) -> bool:
        if x.kind == "deletion-cost":
            return ctx.intended(
                x.owner, "set-deletion-cost", f"{x.namespace}/{x.object.partition('/')[2]}"
            )
        return ctx.intended(x.owner, x.kind, x.name)

    return tuple(x for x in await ctx.tools.temporary_changes.active() if is_confirmed(x))
