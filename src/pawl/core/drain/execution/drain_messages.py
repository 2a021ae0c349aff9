"""Messages that explain why a drain is waiting or has timed out."""

from pawl.core.drain.execution.drain_order import DrainOrder
from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION
from pawl.core.model.errors import StepFailed
from pawl.core.model.plural import abbreviate
from pawl.core.ports.kube import ReplicaStatus
from pawl.core.ports.pod import Pod

EVICT_REMEDY = (
    f"Fix the cause, or accept downtime by annotating the workload with {MOVE_ANNOTATION}=evict. "
    "Then run `pawl run`."
)


class DrainTimeout(StepFailed):
    """The drain cannot make progress. The message names the blocked pods and the cause."""


def timeout_message(
    node: str, order: DrainOrder, pods: list[Pod], timeout: float, reasons: str
) -> str:
    """Describe a drain that made no progress for `timeout` seconds. `pods` remain on the node."""
    timed_out = f"The drain of {node} timed out after {timeout:.0f} s: {reasons}."
    if guarded := [p for p in pods if order.waits_for_operator(p) and not p.terminating]:
        budgets = {f"{p.namespace}/{b}" for p in guarded for b in order.of(p).budgets}
        return (
            f"{timed_out} Check why the operator has not relaxed PodDisruptionBudget "
            f"{abbreviate(sorted(budgets))}, then run `pawl run`."
        )
    if pods and all(order.runs_to_completion(p) and not p.terminating for p in pods):
        return f"{timed_out} Run `pawl run` to wait again. Delete any pod that will not exit."
    if pods:
        return f"{timed_out} Fix the cause, then run `pawl run`."
    return (
        f"{node} is drained, but the replacement pods are not Ready after {timeout:.0f} s: "
        f"{reasons}. Check these pods, then run `pawl run`."
    )


def termination_reason(pod: Pod) -> str:
    """Explain why a terminating pod still exists."""
    if pod.finalizers:
        return f"pod {pod.namespace}/{pod.name} is blocked by finalizer {pod.finalizers[0]}"
    return f"pod {pod.namespace}/{pod.name} is terminating (grace period {pod.grace_seconds:.0f} s)"


def pod_names(pods: list[Pod]) -> str:
    return "pod " + abbreviate([f"{p.namespace}/{p.name}" for p in pods])


def format_readiness(status: ReplicaStatus) -> str:
    """Describe a workload's readiness, such as "2 of 3 are Ready", and why a pod is not Ready."""
    starting = f"pod {status.starting[0]} is not Ready" if status.starting else ""
    cause = status.failure or status.pending or starting
    return f"{status.ready} of {status.desired} are Ready" + (f"; {cause}" if cause else "")
