"""The condition for evicting or restarting the pods of a node."""

from __future__ import annotations

from collections.abc import Sequence

import anyio

from pawl.core.drain.execution.drain_messages import pod_names
from pawl.core.drain.execution.drain_order import DrainOrder
from pawl.core.drain.planning.find_obstacles import opt_out_obstacle
from pawl.core.engine.context import Context
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.ports.kube import Pod

MAX_LIST_AGE_SECONDS = 1.0
"""The seconds for which evictions share one list of the node's pods."""


def is_deletion_waived(pod: Pod, ctx: Context) -> bool:
    """Return whether a waiver in the plan permits deleting this pod, which has no controller."""
    return ctx.plan.accepts("PAWL-W105", f"pod {pod.namespace}/{pod.name}", pod.uid)


class NodePods:
    """The pods of a node that is being drained."""

    def __init__(self, ctx: Context, node: str, order: DrainOrder) -> None:
        self._ctx, self._node, self._order = ctx, node, order
        self._pods: Sequence[Pod] = ()
        self._listed_at = float("-inf")
        self._listing = anyio.Lock()

    async def read(self) -> Sequence[Pod]:
        """List the node's pods."""
        began = self._ctx.now()
        self._pods, self._listed_at = await self._ctx.ports.kube.pods_on(self._node), began
        return self._pods

    async def can_move(self) -> Verdict:
        """Check that no pod on the node has a blocker for which the plan lacks a waiver."""
        ctx, order, began = self._ctx, self._order, self._ctx.now()
        async with self._listing:
            if began - self._listed_at > MAX_LIST_AGE_SECONDS:
                await self.read()
        pods = [p for p in self._pods if not (p.stays_on_node or p.terminating)]
        if bare := [p for p in pods if not p.owner and not is_deletion_waived(p, ctx)]:
            return Violated(
                f"{pod_names(bare)} on {self._node} has no controller to recreate it on another "
                "node. Delete or move the pod, then run `pawl run`.",
                "fail",
            )
        # The upgrade that a rollback reverts may be the reason why a resource is unreadable.
        for gap in () if ctx.plan.is_rollback else order.gaps:
            if not ctx.plan.accepts("PAWL-W000", f"workloads of {gap.source}"):
                why = f"cannot drain {self._node}: {gap.source} could not be read: {gap.why}"
                # An abort keeps a surplus machine if its drain is interrupted.
                return Violated(why, "pause") if ctx.view().aborted else Unknown(why)
        workloads = {p.workload for p in pods}
        blockers = [o for o in order.blockers if o.workload in workloads]
        blockers += [
            opt_out_obstacle(p.workload, f"{p.namespace}/{p.name}", p.kept)
            for p in pods
            if p.kept and p.ready and not p.owner.startswith("Job/")
        ]
        for found in blockers:
            if not ctx.plan.accepts(found.code, found.subject, found.uid):
                return Violated(f"{found.sentence()} Then run `pawl run`.", "pause")
        return HOLDS
