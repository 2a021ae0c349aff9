"""Moves the pods of a Deployment with its own rolling update, as `kubectl rollout restart` does.

A rollout that is in progress is awaited instead of restarted. A resumed run and a concurrent drain
therefore cause no second restart, and pawl needs no marker on the Deployment.
"""

from __future__ import annotations

from datetime import UTC, datetime

from pawl.core.drain.execution.drain_messages import EVICT_REMEDY, DrainTimeout, format_readiness
from pawl.core.drain.execution.drain_order import WorkloadDrain
from pawl.core.engine.context import Context
from pawl.core.ports.kube import Pod

STARTUP_MARGIN = 3
"""A running pod gets this many times its predicted startup time to become Ready, in addition to
twice `policy.pace.unschedulable_timeout`, or half of it for a standby."""


class RollingRestarts:
    """The rolling restarts of one node's drain."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._previous: dict[str, str] = {}
        """Each restarted Deployment's restart annotation from before the restart."""
        self._states: dict[str, tuple[object, float]] = {}
        """The state of each Deployment's rollout, and the time at which it last changed."""
        self._failed: set[str] = set()
        """The Deployments whose new pod has failed. Between crashes, it looks like a standby."""
        self.ready_uids: set[str] = set()
        """All pods that were seen Ready. The set grows while the rollouts make progress."""

    async def advance(self, pod: Pod, settings: WorkloadDrain) -> str | None:
        """Restart the pod's Deployment if necessary, and return why the pod is still on its node.
        Return None if the plan announces the eviction of a leader, and that eviction is due.

        Raises:
            DrainTimeout: The restart was rejected or reverted, or makes no progress.
        """
        ctx, workload = self._ctx, pod.workload
        status = await ctx.ports.kube.replica_status(workload)
        self.ready_uids |= status.ready_uids
        if self._previous.get(workload) == status.restarted_at:
            raise _stalled(pod, "another client, such as a GitOps controller, reverted the restart")
        if not status.rolling and pod.uid in status.ready_uids and workload not in self._previous:
            at = datetime.fromtimestamp(ctx.ports.clock.now(), UTC).isoformat()
            async with ctx.effect("restart", workload, on_host=False):
                if rejection := await ctx.ports.kube.restart(workload, at):
                    raise _stalled(pod, rejection)
            self._previous[workload] = status.restarted_at
        state = (status.ready_uids, status.initializing)
        if workload not in self._states or self._states[workload][0] != state:
            self._states[workload] = (state, ctx.now())
        waited, timeout = (
            ctx.now() - self._states[workload][1],
            ctx.drains.pace.unschedulable_timeout,
        )
        if status.failure:
            self._failed.add(workload)
        is_standby = status.starting and not (status.initializing or workload in self._failed)
        is_late = waited >= timeout / 2 + STARTUP_MARGIN * settings.seconds
        if settings.may_evict_leader and is_standby and is_late:
            ctx.waiting(f"evicting the leader of {workload}: {format_readiness(status)}")
            return None
        if not (status.pending or status.failure):
            timeout = 2 * timeout + STARTUP_MARGIN * settings.seconds
        # Pulling an image can take any time, so only the timeout of the drain limits it.
        if waited >= timeout and not status.initializing:
            raise _stalled(pod, f"after {waited:.0f} s, {format_readiness(status)}")
        return f"waiting for the rolling restart of {workload}: {format_readiness(status)}"


def _stalled(pod: Pod, cause: str) -> DrainTimeout:
    return DrainTimeout(
        f"The rolling restart of {pod.workload} cannot move pod {pod.name} off {pod.node}: "
        f"{cause.rstrip('.')}. {EVICT_REMEDY}"
    )
