"""Control planes of kubeadm whose static pods change in the restart that their new kubelet costs.

A kubelet of another minor starts every static pod of its machine anew. After the point of no
return nothing between the API server's finish, the controllers' new versions and the kubelet needs
a way back of its own, so they share one restart: the machine leaves the load balancer once.

That holds where the kubelet and the controllers ask the API server beside them and no other, as
kubeadm writes it: none of them is newer than that one at any moment. Where they ask through the
load balancer they wait until every API server serves the new minor.
"""

from __future__ import annotations

from pawl.model.actions import (
    FinishEmulation,
    SwapController,
    SwapControlPlaneNode,
    SwapEtcdMember,
)
from pawl.model.facts import stacked
from pawl.model.facts.cluster import (
    CONTROL_PLANE_POOL,
    ApiServer,
    ClusterState,
    Controller,
    Node,
)
from pawl.model.plan import Target
from pawl.model.version import Minor, Version
from pawl.planning.draft import Draft
from pawl.planning.nodes import disruption, kubeadm_writes
from pawl.rules import skew
from pawl.rules.versions import version_of


def emulates(wish: Target, hop: Version) -> bool:
    """Return whether the API servers emulate their predecessor first in the upgrade to `hop`."""
    return wish.two_step and skew.can_emulate(hop, Minor(hop.major, hop.minor - 1))


def shares_restart(draft: Draft, host: str, target: Version) -> Node | None:
    """Return the node of a control plane whose kubelet changes together with its static pods; None
    where it has steps of its own."""
    state, wish = draft.state, draft.target
    node = next((n for n in state.nodes if (n.host or n.name) == host), None)
    now = version_of("kubelet", node, state) if node else None
    last_hop = emulates(wish, target) and target == Version.parse(wish.kubernetes)
    wanted = draft.wants("nodes") and wish.pool in ("", CONTROL_PLANE_POOL) and last_hop
    asking = ("kubelet", *(c.component for c in _controllers(host, state)))
    return (
        node
        if wanted
        and now is not None
        and now.minor_line < target.minor_line
        and {"kube-apiserver", *asking[1:]} <= set(stacked.pods_of(host, state))
        and all(skew.asks_beside(host, c, state) for c in asking)
        else None
    )


def finish_with_kubelet(draft: Draft, server: ApiServer, node: Node, target: Version) -> None:
    """Add the step that ends the emulation of an API server, and brings the controllers and the
    kubelet beside it to `target`, and the etcd member to the release that has waited for that."""
    state, host, etcd = draft.state, server.host, draft.etcd_with_kubelets
    member = state.member(host) if etcd else None
    runs = version_of("etcd", member, state) if member else None
    restarts = stacked.pods_of(host, state)
    behind = [
        (c.component, now)
        for c in _controllers(host, state)
        if (now := version_of(c.component, c, state)) is None or now < target
    ]
    draft.add(
        f"control-plane/{target}/finish/{host}",
        SwapControlPlaneNode(
            node=node.name,
            host=host,
            source=str(version_of("kubelet", node, state) or ""),
            target=str(target),
            restarts=restarts,
            kubeadm=kubeadm_writes(draft, node, target),
            changes=(
                FinishEmulation(host=host, target=str(target)),
                *(
                    SwapController(
                        component=component, host=host, source=str(now or ""), target=str(target)
                    )
                    for component, now in behind
                ),
                *(
                    (SwapEtcdMember(host=host, source=str(runs or ""), target=str(etcd)),)
                    if member and runs != etcd
                    else ()
                ),
            ),
        ),
        why="Drains the node and restarts all at once: the new kubelet, new controllers"
        f"{f', etcd {etcd}' if member else ''}, and the API server without emulation, which serves "
        f"{target.minor_line} now.",
        disruption=disruption(draft, host, restarts),
    )


def _controllers(host: str, state: ClusterState) -> list[Controller]:
    return [c for c in state.controllers if c.host == host]
