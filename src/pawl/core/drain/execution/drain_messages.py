"""Messages that explain why a drain is waiting or has timed out."""

from __future__ import annotations

from pawl.core.drain.execution.drain_order import DrainOrder
from pawl.core.model.plural import abbreviate
from pawl.core.ports.kube import Pod


def timeout_message(
    node: str, order: DrainOrder, pods: list[Pod], timeout: float, reasons: str
) -> str:
    """Describe a drain that made no progress for `timeout` seconds. `pods` remain on the node."""
    timed_out = f"The drain of {node} timed out after {timeout:.0f} s: {reasons}."
    if guarded := [p for p in pods if order.waits_for_operator(p) and not p.terminating]:
        budgets = {f"{p.namespace}/{b}" for p in guarded for b in order.of(p).budgets}
        return (
            f"{timed_out} Check why the operator has not relaxed PodDisruptionBudget "
            f"{abbreviate(sorted(budgets))}, then run `pawl resume`."
        )
    if pods:
        return (
            f"{timed_out} Add capacity for these pods or relax their PodDisruptionBudget, then run "
            "`pawl resume`."
        )
    return (
        f"{node} is drained, but the replacement pods are not Ready after {timeout:.0f} s: "
        f"{reasons}. Check these pods, then run `pawl resume`."
    )


def termination_reason(pod: Pod) -> str:
    """Explain why a terminating pod still exists."""
    if pod.finalizers:
        return f"pod {pod.namespace}/{pod.name} is blocked by finalizer {pod.finalizers[0]}"
    return f"pod {pod.namespace}/{pod.name} is terminating (grace period {pod.grace_seconds:.0f} s)"


def pod_names(pods: list[Pod]) -> str:
    return "pod " + abbreviate([f"{p.namespace}/{p.name}" for p in pods])
