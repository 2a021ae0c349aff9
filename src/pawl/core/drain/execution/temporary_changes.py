"""Temporarily lets a PDB allow the eviction of unhealthy pods, and reverts that change.

Only changes in the approved plan are made. Each is recorded in a marker on the object, so that a
resumed run can find it. A change is reverted when the node is drained, the step fails or the run is
aborted. If the marker has lost the original value, pawl stops the run instead of guessing.
"""

from pawl.core.drain.execution.drain_order import WorkloadDrain
from pawl.core.engine import ownership
from pawl.core.engine.context import Context
from pawl.core.model.errors import UnexpectedState
from pawl.core.model.facts.markers import TEMPORARY_CHANGE
from pawl.core.model.planned_change import PlannedChange
from pawl.core.ports.pod import Pod


class DrainChanges:
    """The temporary changes to PDBs that one node's drain has made or shares with another drain."""

    def __init__(self, ctx: Context) -> None:
        self.ctx = ctx
        self._using: set[str] = set()

    async def apply(self, p: Pod, settings: WorkloadDrain) -> None:
        """Apply the changes that the plan requires for evicting a pod, if necessary."""
        ctx, planned = self.ctx, PlannedChange(kind="always-allow", workload=settings.workload)
        if planned.kind not in settings.resolutions or planned not in ctx.plan.temporary_changes:
            return
        for budget in settings.budgets:
            name = f"{p.namespace}/PodDisruptionBudget/{budget}"
            if name in self._using:
                continue
            async with ctx.drains.changes_lock:
                if name not in await self._active():
                    async with ctx.effect(planned.kind, name, on_host=False):
                        await ctx.ports.temporary_changes.allow_unhealthy(
                            p.namespace, budget, ctx.owner
                        )
                    if name not in await self._active():
                        raise UnexpectedState(_lost_marker_message(name))
                self._using.add(name)
                ctx.drains.in_use[name] += 1

    def release(self) -> None:
        """Record that this drain no longer needs its changes, so that they can be reverted.

        A retried drain registers its changes again. Unused changes are reverted when the next drain
        ends.
        """
        self.ctx.drains.in_use.subtract(self._using)
        self._using = set()

    async def end(self) -> None:
        """Revert the changes that no drain needs anymore, including those left by a crashed pawl
        process."""
        if self.ctx.plan.temporary_changes:
            async with self.ctx.drains.changes_lock:
                for name in sorted(self._using - await self._active()):
                    self.ctx.pause(_lost_marker_message(name), by="pawl")
                self.release()
                await revert_changes(self.ctx)

    async def _active(self) -> set[str]:
        return {x.name for x in await ownership.temporary_changes(self.ctx)}


def _lost_marker_message(name: str) -> str:
    return (
        f"pawl cannot revert its temporary change to {name}: another client removed or modified "
        f"the marker ({TEMPORARY_CHANGE}: always-allow), so the original value is unknown. Stop "
        "the client that rewrites the object's labels, restore its unhealthyPodEvictionPolicy "
        "(pawl set it to AlwaysAllow), then run `pawl run`."
    )


async def revert_changes(ctx: Context, *, include_in_use: bool = False) -> list[str]:
    """Revert the temporary changes that no drain of this process needs.

    Args:
        ctx: The context of the running step.
        include_in_use: Whether to also revert changes that are in use.

    Returns:
        One message per reverted change.
    """
    messages = []
    for change in await ownership.temporary_changes(ctx):
        if include_in_use or ctx.drains.in_use[change.name] <= 0:
            async with ctx.effect(f"revert-{change.kind}", change.name, on_host=False):
                await ctx.ports.temporary_changes.revert(change)
            messages.append(f"The temporary change to {change.name} was reverted.")
    return messages
