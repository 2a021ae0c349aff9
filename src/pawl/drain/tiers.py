"""Which tier of a node's pods may leave now: the lowest, once what left before it is whole again.

    tier 0 leaves ──> Ready again ──> settles, where tier 1 depends on it ──> tier 1 leaves ──> ...

What settles is a provider: once whole, it stays Ready for `policy.pace.settle` before its consumers
follow, however many tiers are between them. That time runs while others of its tier still leave.
"""

from __future__ import annotations

from collections.abc import Callable

from pawl.drain.order import DrainOrder
from pawl.engine.context import Context
from pawl.ports.kube import Pod, ReplicaStatus

COUNTED = ("ReplicaSet/", "StatefulSet/")
"""Owners whose Ready pods can be counted."""


class Tiers:
    """`is_moving`: whether a pod of (namespace, owner) that left is on its way still. `comes_back`:
    the node takes pods again afterwards, and those that have no other wait for it."""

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
        """The tier whose turn it is, and all below it."""
        self.settled = 0.0
        """Seconds in which nothing happened but a provider staying Ready."""
        self.settling: tuple[float, float] | None = None
        """Since when, and until when, that lasts."""
        self._leaving: dict[tuple[str, str], tuple[str, int]] = {}
        """(namespace, owner) of the tier that leaves -> its workload, and Ready pods before."""
        self._leavers: set[str] = set()
        """Their workloads."""
        self._whole: dict[str, float] = {}
        """Workload that has left -> since when it is whole again."""

    async def why_not(self, pods: list[Pod]) -> str:
        """Return why the next tier must still wait; "" if its turn has come.

        Pods that are ending hold nobody up if their successors can be counted, nor do those that
        are left to complete. Neither does a pod whose eviction waits for its operator: a storage
        operator opens its PDB only after the pods that use its volumes have left.
        """
        held = [
            p
            for p in pods
            if not (p.terminating and p.controller.startswith(COUNTED))
            and not self.order.completes(p)
            and not (self.order.waits_for_operator(p) and self.order.of(p).tier <= self.now)
        ]
        tier = min((self.order.of(p).tier for p in held), default=self.now)
        if tier <= self.now:
            await self._not_whole(self._providers_that_left(held))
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
        """Return the workloads of this tier whose pods have all left while their clients stay."""
        found = [self.order.of(p) for p in held]
        needed = {provider for own in found for provider in own.providers}
        return (self._leavers & needed) - {own.workload for own in found}

    async def _not_whole(self, workloads: set[str]) -> str:
        """Note since when each of these, which have left, is whole again; return why one is not."""
        waits, reason = set[str](), ""
        for (namespace, owner), (workload, before) in self._leaving.items():
            if workload not in workloads:
                continue
            standing = await self.ctx.tools.kube.replica_status(namespace, owner)
            if self.comes_back and standing.pending:
                continue  # it waits for the node itself
            if standing.ready < min(before, standing.wanted) or self.is_moving(namespace, owner):
                waits.add(workload)
                reason = reason or (
                    f"what depends on {namespace}/{owner} waits until it is Ready again: "
                    f"{of_wanted(standing)}"
                )
        for workload in workloads:
            if workload in waits:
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
            return f"what depends on {moved[-1]} waits until it has been Ready for {settle:.0f} s"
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
    """Return "2 of 3 are", and which pod has no node."""
    pending = f"; {now.pending}" if now.pending else ""
    return f"{now.ready} of {now.wanted} are{pending}"
