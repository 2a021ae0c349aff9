"""Combines the static pod upgrades on a kubeadm control plane node with its kubelet upgrade.

Upgrading the kubelet to another minor version restarts every static pod on its host. After the
point of no return, the API server's finalization, the controller upgrades and the kubelet upgrade
need no separate rollback paths. They therefore share one restart, and the host leaves the load
balancer only once.

This requires the kubelet and the controllers to connect only to their local API server, as kubeadm
configures them, so that they are never newer than the server they use. Components that connect
through the load balancer must wait until every API server serves the new minor version. If only the
kubelet must wait, or skips a minor version, the controllers still share the API server's step.
"""

from pawl.core.model.actions import FinalizeApiServer, UpgradeControlPlaneNode
from pawl.core.model.facts import stacked
from pawl.core.model.facts.cluster import ClusterState, Controller, Node
from pawl.core.model.plan import Target
from pawl.core.model.settings.layout import CLOUD_CONTROLLER
from pawl.core.model.version import Minor, Version
from pawl.core.planning import maintenance
from pawl.core.planning.control_plane_steps import (
    controller_change,
    finalize_api_server,
    member_change,
)
from pawl.core.planning.draft import Draft
from pawl.core.planning.nodes import disruption
from pawl.core.rules import skew
from pawl.core.rules.versions import version_of


def emulates(goal: Target, hop: Version) -> bool:
    """Return whether the API servers first emulate the previous minor version when they are
    upgraded to the given version."""
    return goal.two_step and skew.can_emulate(hop, Minor(hop.major, hop.minor - 1))


def combined_restart_node(draft: Draft, host: str, target: Version) -> Node | None:
    """Return the node on `host` if its kubelet and static pods are upgraded in a single restart.

    Return None if the kubelet is upgraded in separate steps.
    """
    state, goal = draft.state, draft.target
    node = state.node_on(host)
    current = version_of("kubelet", node, state) if node else None
    last_hop = emulates(goal, target) and target == Version.parse(goal.kubernetes)
    is_selected = node is not None and goal.selects_node(node, state)
    in_scope = draft.includes("nodes") and is_selected and last_hop
    clients = ("kubelet", *(c.component for c in _controllers(host, state)))
    return (
        node
        if in_scope
        and current is not None
        and current.minor_line < target.minor_line
        and {"kube-apiserver", *clients[1:]} <= set(stacked.static_pods_of(host, state))
        and all(skew.uses_local_api_server(host, c, state) for c in clients)
        else None
    )


def finalize_with_kubelet(
    draft: Draft, server: FinalizeApiServer, node: Node, target: Version, etcd: Version | None
) -> None:
    """Add one step that restarts an API server without `--emulated-version` and also upgrades the
    kubelet and controllers on the same host.

    The step also upgrades the local etcd member to `etcd`, if that is set.
    """
    state, host = draft.state, server.host
    restarts = stacked.static_pods_of(host, state)
    controllers = [controller_change(state, c, target) for c in _older(host, target, state)]
    members = [member_change(state, host, etcd)] if etcd and state.member(host) else []
    members = [change for change in members if change.source != change.target]
    work = maintenance.for_node(draft, node)
    when = "in a second restart after its maintenance" if work.components else "in a single restart"
    draft.add(
        f"control-plane/{target}/finalize/{host}",
        UpgradeControlPlaneNode(
            node=node.name,
            host=host,
            source=str(version_of("kubelet", node, state) or ""),
            target=str(target),
            restarts=restarts,
            kubeadm="node" if draft.config.layout.supports.kubeadm_phases else "",
            maintenance=work,
            drain=draft.drains(node.name),
            changes=(server, *controllers, *members),
        ),
        phase="control-plane",
        why=f"{draft.drain_verb(node.name)} the node and, {when}, upgrades the kubelet and the "
        f"controllers{f', upgrades etcd to {etcd}' if members else ''} and ends the "
        f"API server's emulation, so it serves {target.minor_line}.",
        disruption=disruption(draft, node, restarts),
    )


def finalize_without_kubelet(
    draft: Draft, server: FinalizeApiServer, target: Version, etcd: Version | None
) -> None:
    """Add one step that ends an API server's emulation, and upgrades the controller pods that
    connect only to that server. It also upgrades the local member to `etcd`, if that is set."""
    state, host = draft.state, server.host
    members = [member_change(state, host, etcd)] if etcd else []
    controllers = [
        controller_change(state, c, target)
        for c in _older(host, target, state)
        if c.healthy
        and state.installed(host, c.component).pod
        and skew.uses_local_api_server(host, c.component, state)
    ]
    finalize_api_server(draft, server, [*members, *controllers])


def _older(host: str, target: Version, state: ClusterState) -> list[Controller]:
    """Return the host's controllers that are older than `target`, or whose version is unknown."""
    return [
        c
        for c in _controllers(host, state)
        if (current := version_of(c.component, c, state)) is None or current < target
    ]


def _controllers(host: str, state: ClusterState) -> list[Controller]:
    return [c for c in state.controllers if c.host == host and c.component != CLOUD_CONTROLLER]
