"""Moves a node drain through its tiers, which are groups of workloads that leave the node one group
after another.

    tier 0 moves ──> Ready again ──> settles, if tier 1 depends on it ──> tier 1 moves ──> ...

A dependency must stay Ready for `policy.pace.settle` before its clients move, regardless of how
many tiers are between them. That time runs while other workloads of the same tier are moving.
"""

from collections.abc import Callable

from pawl.core.drain.execution.drain_messages import format_readiness
from pawl.core.drain.execution.drain_order import DrainOrder
from pawl.core.engine.context import Context
from pawl.core.ports.pod import Pod


class TierProgress:
    """Tracks which tier of a draining node's pods may move. A tier is a group of workloads with the
    same position in the drain order.

    Args:
        is_moving: Returns whether a workload still has a replacement pod starting.
        node_returns: Whether the node is uncordoned after the drain, so that pods may wait for it.
    """

    def __init__(
        self,
        ctx: Context,
        order: DrainOrder,
        is_moving: Callable[[str], bool],
        node_returns: bool,
    ) -> None:
        self.ctx, self.order, self.is_moving = ctx, order, is_moving
        self.node_returns = node_returns
        self.current = -1
        """The position in the drain order that the drain has reached. Pods up to this position may
        move."""
        self.settle_seconds = 0.0
        """The total seconds in which the drain only waited for moved workloads to stay Ready before
        their clients could move."""
        self.settling: tuple[float, float] | None = None
        """The start and end time of the drain's current wait for a moved workload to stay Ready
        before its clients move."""
        self._moving: dict[str, int] = {}
        """The workloads that the drain is currently moving, each with its Ready pods before."""
        self._ready_since: dict[str, float] = {}
        """Moved workload -> the time at which its replacement pods were all Ready."""

    async def blocker(self, pods: list[Pod]) -> str | None:
        """Advance the drain to the next group of workloads if possible. Return why the drain must
        wait, or None if pods may move.

        The next group does not wait for terminating pods, for pods that run to completion, or for
        pods whose PDB is managed by a Kubernetes operator.
        A storage operator allows evictions only after the pods that use its volumes have
        left the node.
        """
        blocking = [
            p
            for p in pods
            if not p.terminating
            and not self.order.runs_to_completion(p)
            and not (self.order.waits_for_operator(p) and self.order.of(p).tier <= self.current)
        ]
        tier = min((self.order.of(p).tier for p in blocking), default=self.current)
        if tier <= self.current:
            await self._readiness_blocker(self._moved_dependencies(blocking))
            return None
        unready = await self._readiness_blocker(set(self._moving))
        if unready:
            self.settling = None
            return unready
        if why := self._settle_blocker(pods, tier):
            return why
        await self._start_tier(pods, tier)
        return None

    def _moved_dependencies(self, blocking: list[Pod]) -> set[str]:
        """Return the workloads in the drain's current group that have already left the node, and on
        which pods that are still on the node depend."""
        found = [self.order.of(p) for p in blocking]
        needed = {provider for settings in found for provider in settings.dependencies}
        return (self._moving.keys() & needed) - {settings.workload for settings in found}

    async def _readiness_blocker(self, workloads: set[str]) -> str | None:
        """Record when each moved workload became Ready again. Return why one is not Ready, or
        None."""
        not_ready = set[str]()
        reason = None
        for workload, before in self._moving.items():
            if workload not in workloads:
                continue
            status = await self.ctx.ports.kube.replica_status(workload)
            if self.node_returns and status.pending:
                continue  # The pod is Pending until this node is uncordoned.
            if status.ready < min(before, status.desired) or self.is_moving(workload):
                not_ready.add(workload)
                reason = reason or (
                    f"waiting for {workload} to be Ready before moving its clients: "
                    f"{format_readiness(status)}"
                )
        for workload in workloads:
            if workload in not_ready:
                self._ready_since.pop(workload, None)
            else:
                self._ready_since.setdefault(workload, self.ctx.now())
        return reason

    def _settle_blocker(self, pods: list[Pod], tier: int) -> str | None:
        after = {v for p in pods if (t := self.order.of(p)).tier == tier for v in t.dependencies}
        moved = sorted(after & self._ready_since.keys(), key=lambda w: (self._ready_since[w], w))
        if not moved:
            return None
        now, settle = self.ctx.now(), self.ctx.drains.pace.settle
        end = self._ready_since[moved[-1]] + settle
        since = self.settling[0] if self.settling else now
        if now < end - 0.001:
            self.settling = (since, end)
            return (
                f"waiting for {moved[-1]} to stay Ready for {settle:.0f} s "
                "before moving its clients"
            )
        self.settle_seconds += now - since
        return None

    async def _start_tier(self, pods: list[Pod], tier: int) -> None:
        self.current, self.settling = tier, None
        self._moving = {}
        for p in pods:
            settings = self.order.of(p)
            moves = settings.tier == tier and not self.order.runs_to_completion(p)
            if moves and p.workload not in self._moving:
                ready = (await self.ctx.ports.kube.replica_status(p.workload)).ready
                self._moving[p.workload] = min(ready, settings.ready)
