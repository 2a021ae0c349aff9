"""The taints, labels and annotations with which pawl marks its temporary changes.

pawl removes each marker when the run completes, fails or is aborted. It never changes markers that
belong to other tools.
"""

from pawl.core.model.facts.cluster import Node, Taint

OWNER_PREFIX = "pawl:"
"""For a node that pawl cordoned, `Node.cordoned_by` is this prefix followed by the run ID."""

CORDON = Taint(key="node.kubernetes.io/unschedulable", effect="NoSchedule")
"""The taint that Kubernetes adds to a cordoned node."""

UPGRADE_TAINT = Taint(key="pawl/outdated", value="upgrade", effect="PreferNoSchedule")
"""The taint that pawl adds to every old node of a pool that is being replaced, so that an evicted
pod prefers a new node. It is not NoSchedule, because a killed process cannot remove it."""

DELETION_TAINT = Taint(key="ToBeDeletedByClusterAutoscaler", value="pawl", effect="NoSchedule")
"""The taint that pawl adds to a node whose machine is about to be deleted. kube-proxy's health
check returns 503 on a node with this taint key (KEP-3836), so load balancers stop sending traffic
to it. The value distinguishes it from the Cluster Autoscaler's taint, whose value is a
timestamp."""

SCALE_DOWN_DISABLED = "cluster-autoscaler.kubernetes.io/scale-down-disabled"
"""The node annotation that, if "true", keeps the Cluster Autoscaler from deleting an empty node
(Cluster Autoscaler FAQ). pawl sets it on the nodes in progress."""
SCALE_DOWN_PREVIOUS = "pawl.dev/scale-down-disabled-previous"
"""The node annotation that stores the previous value of `SCALE_DOWN_DISABLED`, or "" for none."""

TEMPORARY_CHANGE = "pawl.dev/temporary-change"
"""The label on a PDB that temporarily allows evicting unhealthy pods, with the value
"always-allow"."""
TEMPORARY_CHANGE_BY = "pawl.dev/temporary-change-by"
TEMPORARY_CHANGE_PREVIOUS = "pawl.dev/temporary-change-previous"
"""The labels on a temporarily changed object that record which run made the change and the value
before the change."""

NETWORK_CHECK = "pawl.dev/network-check"
"""The label on the short-lived pods and Services with which pawl tests the pod network."""
IMAGE_CHECK = "pawl.dev/image-check"
"""The label on the short-lived pods with which pawl tests image pulls."""

LOAD_BALANCER_EXCLUSION = "node.kubernetes.io/exclude-from-external-load-balancers"
"""The standard label that removes a node from Service load balancers, whatever its value. pawl
identifies its own label by the value "pawl"."""


def is_cordoned_by_pawl(node: Node) -> bool:
    """Return whether the node was cordoned by pawl."""
    return node.unschedulable and node.cordoned_by.startswith(OWNER_PREFIX)


def has_upgrade_taint(node: Node) -> bool:
    return any(t.key == UPGRADE_TAINT.key for t in node.taints)


def has_deletion_taint(node: Node) -> bool:
    """Return whether pawl has tainted the node to remove it from Service load balancers."""
    return any(t.key == DELETION_TAINT.key and t.value == DELETION_TAINT.value for t in node.taints)


def has_pawl_taint(node: Node) -> bool:
    """Return whether the node has any of pawl's taints."""
    return has_upgrade_taint(node) or has_deletion_taint(node)


def is_tainted_or_cordoned(node: Node) -> bool:
    """Return whether pawl has tainted or cordoned the node."""
    return has_pawl_taint(node) or is_cordoned_by_pawl(node)


def fields_without_markers(node: Node) -> dict[str, object]:
    """Return the field values of the node after pawl's taints and cordon are removed."""
    uncordoned: dict[str, object] = {"unschedulable": False, "cordoned_by": ""}
    rest = tuple(t for t in node.taints if t.key != UPGRADE_TAINT.key and t != DELETION_TAINT)
    return {"taints": rest, **(uncordoned if is_cordoned_by_pawl(node) else {})}
