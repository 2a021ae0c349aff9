"""Keeps Kubernetes operators running while a database switches its primary.

CloudNativePG and Zalando's operator start a switchover when the primary's node is cordoned. Writes
fail until the operator has labeled the new primary, so moving the operator prolongs the outage. The
API does not link a database to its operator, so all operators wait.
"""

from collections.abc import Collection

from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.engine.context import Context
from pawl.core.model.outages import Regression

MAX_WAIT_SECONDS = 120.0
"""The longest wait for one switchover. Some databases switch only when the primary is evicted."""


async def moving_operators(drain: PendingDrain) -> list[Regression]:
    """Return the operators that other drains are moving, if the node runs a primary."""
    drains, node = drain.ctx.drains, drain.node
    moving = [s.workload for s in drains.throttle.starting.values() if s.is_operator]
    if not moving or not any(p.primary and p.node == node for p in drains.cache.pods.values()):
        return []
    problem = f"{node} runs a database primary, and is cordoned after {moving[0]} has moved"
    return [Regression(subject=f"operator/{moving[0]}", problem=problem, is_lasting=False)]


class Switchovers:
    """The switchovers that one node's drain waits for. `databases` are the workloads that have a
    primary and replicas."""

    def __init__(self, ctx: Context, databases: Collection[str]) -> None:
        self._ctx, self._databases = ctx, set(databases)
        self._since: dict[str, float] = {}

    def operator_blocker(self) -> str | None:
        """Return why no operator may move now, or None."""
        if not self._databases:
            return None
        drains, now = self._ctx.drains, self._ctx.now()
        busy = drains.busy_nodes()
        pods = [p for p in drains.cache.pods.values() if p.workload in self._databases]
        settled = {p.workload for p in pods if p.primary and p.ready and p.node not in busy}
        self._since = {name: at for name, at in self._since.items() if name not in settled}
        for database in sorted({p.workload for p in pods} - settled):
            if now - self._since.setdefault(database, now) < MAX_WAIT_SECONDS:
                return f"operators do not move until {database} has switched its primary"
        return None
