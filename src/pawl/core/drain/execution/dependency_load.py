"""Slows down a node drain when a workload that the moving pods depend on is not Ready or is short
of CPU.

Each client that starts opens new connections to its dependencies, which costs them CPU.
"""

from __future__ import annotations

from pawl.core.drain.execution.drain_order import WorkloadDrain
from pawl.core.engine.context import Context

POLL_INTERVAL_SECONDS = 10.0
"""Seconds between queries of CPU usage. This is not a setting, because metrics-server only samples
every 15 s (--metric-resolution)."""
BUSY_CPU_RATIO = 0.8
"""The fraction of its CPU limit above which a pod counts as short of CPU. It applies to the pods
that a moving workload depends on."""


class DependencyLoad:
    """Polls, at a limited rate, the CPU usage of the pods that the workloads on a draining node
    depend on."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._polled_at = float("-inf")

    async def slow_down(self, settings: WorkloadDrain) -> None:
        """Halve the number of concurrent pod starts if a dependency of the workload is short of
        CPU."""
        drains, now = self._ctx.drains, self._ctx.now()
        if not settings.dependencies or now - self._polled_at < POLL_INTERVAL_SECONDS:
            return
        self._polled_at = now
        dependency_pods = {
            f"{p.namespace}/{p.name}"
            for p in drains.cache.pods.values()
            if p.owner and p.workload in settings.dependencies
        }
        for namespace in {name.partition("/")[0] for name in dependency_pods}:
            for pod, load in (await self._ctx.ports.kube.cpu_utilization(namespace)).items():
                if load > BUSY_CPU_RATIO and f"{namespace}/{pod}" in dependency_pods:
                    drains.throttle.slow_down(f"{pod} uses {load:.0%} of its CPU", now)


def dependency_blocker(ctx: Context, settings: WorkloadDrain, node_returns: bool) -> str | None:
    """Describe a pod of the workload's dependencies that is not Ready, or return None.

    Clients of a dependency do not move while one of its pods is not Ready. An additional pod,
    such as that of a failing rollout, does not count.
    """
    moving = {start.workload for start in ctx.drains.throttle.starting.values()}
    weakened = {w for w in settings.dependencies if w in moving or ctx.applications.is_degraded(w)}
    if not weakened:
        return None
    for p in ctx.drains.cache.unready_pods.values():
        if node_returns and not p.node:
            continue  # The pod is Pending until this node is uncordoned.
        starting = p.owner and not (p.terminating or p.finished)
        if starting and p.workload in weakened:
            return f"{p.namespace}/{p.name} of {p.workload} is not Ready"
    return None
