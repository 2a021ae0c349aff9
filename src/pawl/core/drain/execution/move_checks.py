"""The condition for evicting or restarting the pods of a node."""

from collections.abc import Sequence

import anyio
from msgspec.structs import replace

from pawl.core.drain.execution.drain_messages import pod_names
from pawl.core.drain.execution.drain_order import DrainOrder, drain_order
from pawl.core.drain.planning.find_obstacles import opt_out_obstacle
from pawl.core.engine.context import Context
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.findings import Code, Finding, Trait, finding
from pawl.core.model.kube.owners import is_task
from pawl.core.ports.pod import Pod

MAX_LIST_AGE_SECONDS = 1.0
"""The seconds for which evictions share one list of the node's pods."""


def is_deletion_waived(pod: Pod, ctx: Context) -> bool:
    """Return whether a waiver permits deleting this pod, which has no controller."""
    found = finding(Code.UNMANAGED_POD, f"pod {pod.namespace}/{pod.name}", "", "")
    return ctx.accepts(replace(found, uid=pod.uid))


def unread_workloads(source: str, why: str) -> Finding:
    """Return the blocker for a resource list that could not be read."""
    remedy = (
        "Restore read access. Without it, a drain can delete node-local data and evicts pods in no "
        "particular order."
    )
    return finding(
        Code.WORKLOADS_UNREAD,
        f"workloads of {source}",
        f"{source} could not be read: {why}",
        remedy,
    )


class NodePods:
    """The pods of a node that is being drained."""

    def __init__(self, ctx: Context, node: str, order: DrainOrder) -> None:
        self._ctx, self._node, self._order = ctx, node, order
        self._pods: Sequence[Pod] = ()
        self._listed_at = self._storage_checked_at = float("-inf")
        self._listing = anyio.Lock()

    async def read(self) -> Sequence[Pod]:
        """List the node's pods."""
        began = self._ctx.now()
        self._pods, self._listed_at = await self._ctx.ports.kube.pods_on(self._node), began
        return self._pods

    async def _update_storage_blockers(self) -> None:
        """Find the storage blockers again if the node has a new pod, or a claim was deleted."""
        ctx, order = self._ctx, self._order
        uids = {p.uid for p in self._pods if not (p.stays_on_node or p.terminating)}
        claims = {claim for uid in uids for claim in order.claims.get(uid, ())}
        if claims:
            claims -= {
                c.key
                for c in (await ctx.ports.workloads.read_volumes()).claims
                if not c.terminating
            }
        if not order.gaps and (claims or uids - order.claims.keys()):
            new = await drain_order(ctx, self._node)
            order.claims, order.gaps = new.claims, new.gaps
            # The drain itself can cause other blockers, such as pods that are not Ready yet.
            order.blockers = [
                *order.blockers,
                *(o for o in new.blockers if o.has(Trait.STORAGE)),
            ]

    async def can_move(self) -> Verdict:
        """Check that no pod on the node has a blocker without a waiver."""
        ctx, order, began = self._ctx, self._order, self._ctx.now()
        async with self._listing:
            if began - self._listed_at > MAX_LIST_AGE_SECONDS:
                await self.read()
            if began - self._storage_checked_at > MAX_LIST_AGE_SECONDS:
                checked_at = ctx.now()
                await self._update_storage_blockers()
                self._storage_checked_at = checked_at
        pods = [p for p in self._pods if not (p.stays_on_node or p.terminating)]
        evicted = [p for p in pods if not order.runs_to_completion(p)]
        if bare := [p for p in evicted if not p.owner and not is_deletion_waived(p, ctx)]:
            return Violated(
                f"{pod_names(bare)} on {self._node} has no controller to recreate it on another "
                "node. Delete or move the pod, then run `pawl run`.",
                "fail",
            )
        for unread in (unread_workloads(gap.source, gap.why) for gap in order.gaps):
            if not ctx.accepts(unread):
                why = f"cannot drain {self._node}: {ctx.describe_blocker(unread)}"
                # An abort keeps a surplus machine if its drain is interrupted.
                return Violated(why, "pause") if ctx.view().aborted else Unknown(why)
        workloads = {p.workload for p in pods}
        blockers = [o for o in order.blockers if o.workload in workloads]
        blockers += [
            opt_out_obstacle(p.workload, f"{p.namespace}/{p.name}", p.kept)
            for p in pods
            if p.kept and p.ready and not is_task(p.workload, p.runs_to_completion)
        ]
        for found in blockers:
            if not ctx.accepts(found):
                return Violated(f"{ctx.describe_blocker(found)} Then run `pawl run`.", "pause")
        return HOLDS
