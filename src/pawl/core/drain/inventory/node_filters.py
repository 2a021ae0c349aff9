"""Checks a pod's node selector, node affinity and tolerations against a node."""

from collections.abc import Sequence

from pawl.core.model.kube.facts import Node, PodShape, Toleration

DAEMON_TOLERATIONS = tuple(
    Toleration(key=f"node.kubernetes.io/{k}", operator="Exists", effect=e)
    for k, e in (
        ("not-ready", "NoExecute"),
        ("unreachable", "NoExecute"),
        ("disk-pressure", "NoSchedule"),
        ("memory-pressure", "NoSchedule"),
        ("pid-pressure", "NoSchedule"),
        ("unschedulable", "NoSchedule"),
        ("network-unavailable", "NoSchedule"),
    )
)
"""The tolerations that the DaemonSet controller adds to its pods."""


def node_mismatch(
    node: Node,
    shape: PodShape,
    extra_tolerations: Sequence[Toleration] = (),
    *,
    taints: bool = True,
) -> str | None:
    """Return why a node's labels or taints exclude a pod, or None if the pod may run there.

    The reason is phrased to follow a number of nodes, as in "3 have the taint X".

    Args:
        node: The node to check.
        shape: The pod's scheduling properties.
        extra_tolerations: Additional tolerations, such as those of DaemonSet pods.
        taints: Whether to check taints.
    """
    for key, value in shape.node_selector:
        if node.labels.get(key) != value:
            return f"lack {key}={value}"
    if shape.node_terms and not any(t.matches(node) for t in shape.node_terms):
        return "do not match its node affinity"
    if taints:
        for taint in node.taints:
            if taint.effect == "PreferNoSchedule":
                continue
            if not any(t.tolerates(taint) for t in (*shape.tolerations, *extra_tolerations)):
                return f"have the taint {taint.key}"
    return None
