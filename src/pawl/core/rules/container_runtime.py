"""Selects the nodes whose containerd a plan changes."""

from msgspec.structs import replace

from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import CONTAINERD


def is_selected(node: Node, state: ClusterState, target: Target) -> bool:
    """Return whether `target` requests a containerd version for this node."""
    has_nodes = not target.only or "nodes" in target.only
    return bool(target.containerd) and has_nodes and target.selects_node(node, state)


def skip_reason(node: Node, state: ClusterState) -> str | None:
    """Return why pawl cannot change the container runtime of a selected node, or None."""
    host = state.host(node.host or node.name)
    if not node.containerd:
        return "does not use containerd as its container runtime"
    if host and host.group:
        return "gets containerd from the template of its machine group"
    if host is None or not host.reachable:
        return "cannot be inspected over SSH"
    if not host.component(CONTAINERD).selected_version:
        return "has no containerd.service that starts the containerd binary directly"
    return None


def planned_version(node: Node, state: ClusterState, target: Target) -> str:
    """Return the containerd version that the plan installs on a node, or "" if it installs none."""
    if not is_selected(node, state, target) or skip_reason(node, state):
        return ""
    running = state.installed(node.host or node.name, CONTAINERD).running_version
    return "" if running == target.containerd else target.containerd


def with_planned_runtimes(state: ClusterState, target: Target) -> ClusterState:
    """Return the cluster state in which each node reports the runtime that its new kubelet will
    use. Requirements of the target Kubernetes version apply to that runtime."""
    nodes = tuple(
        replace(node, runtime=f"containerd://{version}")
        if (version := planned_version(node, state, target))
        else node
        for node in state.nodes
    )
    return replace(state, nodes=nodes)
