"""Limits the unavailable pods of each workload, as counted in the cluster.

A replacement pod that fits on no other node stays Pending until the drained node is uncordoned. The
step records such workloads in the journal, and waits for them after the uncordon.
"""

from msgspec.structs import replace

from pawl.core.drain.execution.drain_messages import format_readiness
from pawl.core.drain.execution.drain_order import WorkloadDrain
from pawl.core.engine.context import Context
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.kube.owners import is_custom
from pawl.core.model.run_state import NODE_BOUND
from pawl.core.ports.kube import ReplicaStatus
from pawl.core.ports.pod import Pod

MIN_READY_TIMEOUT_SECONDS = 60.0
"""The minimum time in seconds that a drain waits for the last replacement pods to become Ready,
even if the drain timeout is shorter."""


def remaining_ready(ctx: Context, status: ReplicaStatus) -> int:
    """Return the number of Ready pods that no drain of this run is about to evict."""
    return len(status.ready_uids - ctx.drains.throttle.starting.keys())


def describe_last_pod(ctx: Context, pod: Pod, status: ReplicaStatus) -> str | None:
    """Describe a Ready pod whose eviction would cause downtime. Return None for any other pod."""
    if remaining_ready(ctx, status) <= 1:
        return f"the last Ready pod of {pod.workload}"
    if service := ctx.applications.local_service_needing(pod.uid, ctx.drains.throttle.starting):
        return (
            f"the last Ready pod of {pod.workload} that the load balancer of {service} can reach "
            f"(the other pods' nodes have the label {LOAD_BALANCER_EXCLUSION})"
        )
    return None


def is_short(workload: str, status: ReplicaStatus, ready: int) -> bool:
    """Return whether a workload has not returned to `ready` Ready pods. The replica count of a
    custom controller is unknown, so only the deletion of all its pods counts as a scale-down."""
    is_unknown = is_custom(workload.split("/")[1]) and not status.has_scale and status.desired
    return status.ready < (ready if is_unknown else min(ready, status.desired))


def is_at_limit(ctx: Context, pod: Pod, settings: WorkloadDrain, status: ReplicaStatus) -> bool:
    """Return whether too many pods of a workload are unavailable to evict this Ready pod.

    Pods that have never worked during the run do not count. Neither do unschedulable pods that wait
    for this node, because they cannot start before the drain ends.
    """
    if ctx.drains.missing_pods.get(pod.workload) in ctx.drains.busy_nodes() - {pod.node}:
        return True
    expected, ready = min(status.desired, settings.ready), remaining_ready(ctx, status)
    if (tolerated := ctx.applications.tolerated_ready(pod.workload)) is not None:
        expected = min(expected, max(tolerated, status.ready))
    unavailable = expected - ready
    # After a scale-up, a ReplicaSet's pods can wait for this node without having been evicted.
    is_only_drain = not ctx.quarantined and ctx.drains.busy_nodes() <= {pod.node}
    may_be_scale_up = is_only_drain and pod.owner.startswith("ReplicaSet/")
    if status.pending and (may_be_scale_up or ctx.has_reached(NODE_BOUND + pod.workload)):
        unavailable = min(unavailable, len(status.starting) + status.ready - ready)
    return unavailable >= max(1, min(settings.max_concurrent, expected - 1))


def record_node_bound(ctx: Context, workload: str, ready: int) -> None:
    """Record that a workload needs the step's node to return to `ready` Ready pods."""
    if not ctx.has_reached(NODE_BOUND + workload):
        ctx.reach(NODE_BOUND + workload, str(ready))


async def wait_for_node_bound_pods(ctx: Context, node: str) -> None:
    """Wait until the pods that waited for an uncordoned node are Ready. After
    `policy.timeouts.eviction`, pause the run."""

    async def blocker() -> str | None:
        for workload, value in sorted(ctx.milestones(NODE_BOUND).items()):
            ready, status = int(value), await ctx.ports.kube.replica_status(workload)
            if is_short(workload, status, ready) and not ctx.applications.may_go_down(workload):
                status = replace(status, desired=max(ready, status.desired))
                ctx.safe_point()
                return f"{workload} has not recovered on {node}: {format_readiness(status)}"
        return None

    timeout = max(ctx.timeouts.eviction, MIN_READY_TIMEOUT_SECONDS)
    if why := await ctx.poll(blocker, timeout, every=1.0):
        ctx.pause(f"{why.rstrip('.')}. Check its pods, then run `pawl run`.", by="pawl")
