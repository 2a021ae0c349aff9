"""Advances a drain from one tier of workloads to the next.

    tier 0 moves ──> Ready again ──> settles, if tier 1 depends on it ──> tier 1 moves ──> ...

A dependency must stay Ready for `policy.pace.settle` before its clients move, regardless of how
many tiers are between them. That time runs while other workloads of the same tier are moving.
"""

from __future__ import annotations

from collections.abc import Callable

from pawl.drain.order import DrainOrder
from pawl.engine.context import Context
from pawl.ports.kube import Pod, ReplicaStatus

COUNTED = ("ReplicaSet/", "StatefulSet/")
"""Prefixes of the owners whose Ready pods can be counted."""


class Tiers:
    """Tracks which tier of a node's pods may move.

    Args:
        is_moving: Returns whether a (namespace, owner) still has a replacement pod starting.
        comes_back: Whether the node is uncordoned after the drain, so that pods may wait for it.
    """

    def __init__(
        self,
        ctx: Context,
        order: DrainOrder,
        is_moving: Callable[[str, str], bool],
        comes_back: bool,
    ) -> None:
        self.ctx, self.order, self.is_moving = ctx, order, is_moving
        self.comes_back = comes_back
        self.now = -1
        """The highest tier whose pods may move."""
        self.settled = 0.0
        """The total seconds spent only waiting for dependencies to stay Ready."""
        self.settling: tuple[float, float] | None = None
        """The start and end time of the current wait for a dependency to stay Ready."""
        self._leaving: dict[tuple[str, str], tuple[str, int]] = {}
        """(namespace, owner) in the current tier -> (workload, Ready pods before the move)."""
        self._leavers: set[str] = set()
        """The workloads in the current tier."""
        self._whole: dict[str, float] = {}
        """Moved workload -> the time at which its replacement pods were all Ready."""

    async def why_not(self, pods: list[Pod]) -> str:
        """Advance to the next tier if possible. Return why it must wait, or "" if pods may move.

        Three kinds of pod do not delay the next tier: terminating pods whose replacements can be
        counted, pods that run to completion, and pods whose eviction waits for an operator. A
        storage operator opens its PDB only after the pods that use its volumes have left.
        """
        blocking = [
            p
            for p in pods
            if not (p.terminating and p.controller.startswith(COUNTED))
            and not self.order.completes(p)
            and not (self.order.waits_for_operator(p) and self.order.of(p).tier <= self.now)
        ]
        tier = min((self.order.of(p).tier for p in blocking), default=self.now)
        if tier <= self.now:
            await self._not_whole(self._providers_that_left(blocking))
            return ""
        unready = await self._not_whole(self._leavers)
        if unready:
            self.settling = None
            return unready
        if why := self._settles(pods, tier):
            return why
        await self._begin(pods, tier)
        return ""

    def _providers_that_left(self, held: list[Pod]) -> set[str]:
        """Return the workloads of the current tier that have left the node before their clients."""
        found = [self.order.of(p) for p in held]
        needed = {provider for settings in found for provider in settings.providers}
        return (self._leavers & needed) - {settings.workload for settings in found}

    async def _not_whole(self, workloads: set[str]) -> str:
        """Record when each moved workload became Ready again. Return why one is not Ready, or
        ""."""
        not_ready, reason = set[str](), ""
        for (namespace, owner), (workload, before) in self._leaving.items():
            if workload not in workloads:
                continue
            status = await self.ctx.tools.kube.replica_status(namespace, owner)
            if self.comes_back and status.pending:
                continue  # The pod is Pending until this node is uncordoned.
            if status.ready < min(before, status.wanted) or self.is_moving(namespace, owner):
                not_ready.add(workload)
                reason = reason or (
                    f"waiting for {namespace}/{owner} to be Ready before moving its clients: "
                    f"{of_wanted(status)}"
                )
        for workload in workloads:
            if workload in not_ready:
                self._whole.pop(workload, None)
            else:
                self._whole.setdefault(workload, self.ctx.now())
        return reason

    def _settles(self, pods: list[Pod], tier: int) -> str:
        after = {v for p in pods if (t := self.order.of(p)).tier == tier for v in t.providers}
        moved = sorted(after & self._whole.keys(), key=lambda w: (self._whole[w], w))
        if not moved:
            return ""
        now, settle = self.ctx.now(), self.ctx.drains.pace.settle
        end = self._whole[moved[-1]] + settle
        since = self.settling[0] if self.settling else now
        if now < end - 0.001:
            self.settling = (since, end)
            return (
                f"waiting for {moved[-1]} to stay Ready for {settle:.0f} s "
                "before moving its clients"
            )
        self.settled += now - since
        return ""

    async def _begin(self, pods: list[Pod], tier: int) -> None:
        self.now, self.settling = tier, None
        self._leaving, self._leavers = {}, set()
        for p in pods:
            if self.order.of(p).tier != tier:
                continue
            workload, key = self.order.of(p).workload, (p.namespace, p.controller)
            self._leavers.add(workload)
            if p.controller.startswith(COUNTED) and key not in self._leaving:
                ready = (await self.ctx.tools.kube.replica_status(*key)).ready
                self._leaving[key] = (workload, min(ready, self.order.of(p).ready))


def of_wanted(now: ReplicaStatus) -> str:
    """Return text such as "2 of 3 are Ready", followed by any unschedulable pod."""
    pending = f"; {now.pending}" if now.pending else ""
    return f"{now.ready} of {now.wanted} are Ready{pending}"
