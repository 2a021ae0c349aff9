"""Determine which of kubeadm's one-time migrations an upgrade needs. Only one kubeadm release
performs each migration, so a plan could otherwise miss it."""

from pawl.core.model.facts.cluster import Node, Taint
from pawl.core.model.version import Minor
from pawl.core.model.version_table import KUBEADM_MASTER_TAINT_REMOVED

MASTER_TAINT = Taint(key="node-role.kubernetes.io/master")
CONTROL_PLANE_TAINT = Taint(key="node-role.kubernetes.io/control-plane")


def has_obsolete_master_taint(node: Node | None, version: str) -> bool:
    """Return whether the upgrade of a node to `version` removes its master taint.

    The taint stays if the node lacks its successor, because the node would accept all workloads.
    """
    return (
        node is not None
        and Minor.parse(version) >= KUBEADM_MASTER_TAINT_REMOVED
        and MASTER_TAINT in node.taints
        and CONTROL_PLANE_TAINT in node.taints
    )
