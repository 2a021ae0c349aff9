"""Finds the pods that cannot run on another node while their node is upgraded in place."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from pawl.core.drain.inventory.constraints import PASSIVE_METHODS, MoveConstraints
from pawl.core.drain.inventory.facts import Controller, Node, Pod
from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.find_obstacles import claims_of
from pawl.core.drain.planning.methods import MethodChoice
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.findings import Severity
from pawl.core.model.plural import abbreviate


def node_bound_obstacles(
    scope: MoveScope,
    decisions: Mapping[str, MethodChoice],
    constraints: MoveConstraints,
    unschedulable: Mapping[str, str],
) -> Iterator[Obstacle]:
    """Yield a warning for each workload with Ready pods that can only run on their current node.
    `unschedulable` maps the pods that fit on no other node to the reason."""
    for key, pods in scope.moving.items():
        controller = scope.controllers[key]
        if not pods or decisions[key].method in PASSIVE_METHODS:
            continue
        if controller.pinned:
            yield Obstacle(
                code="PAWL-W104",
                workload=key,
                message=f"sets nodeName: {controller.pinned} in its pod template, so its "
                "replacement pod starts on the cordoned node and runs during the kubelet upgrade.",
                remedy="To keep it off the node during the upgrade, use a nodeSelector instead.",
                severity=Severity.WARNING,
            )
            continue
        causes = {
            p.node: cause
            for p in pods
            if p.ready
            and p.key in unschedulable
            and (cause := _node_binding(controller, p, scope.facts.nodes, constraints))
        }
        ready = [p for p in scope.all_pods[key] if p.ready and not p.terminating]
        is_down = len({p.node for p in ready}) == 1 and all(p.key in unschedulable for p in ready)
        if is_down and not causes:
            causes = {
                ready[
                    0
                ].node: f"its scheduling requirements ({unschedulable[ready[0].key].rstrip('.')})"
            }
        if causes:
            nodes = sorted(causes)
            yield Obstacle(
                code="PAWL-W121",
                workload=key,
                message=(
                    f"has a pod on {abbreviate(nodes)} that cannot run on any other node because "
                    "of "
                    f"{causes[nodes[0]]}. The pod is down until its node is "
                    "upgraded "
                    "and "
                    "uncordoned."
                ),
                remedy="Notify its users, or run a replica on another node."
                if is_down
                else "No action is needed: its pods on other nodes keep serving.",
                downtime="node-bound" if is_down else None,
                severity=Severity.WARNING,
                nodes=tuple(nodes),
            )


def _node_binding(
    controller: Controller, pod: Pod, nodes: Sequence[Node], constraints: MoveConstraints
) -> str | None:
    """Return the constraint that binds the pod to its node, or None if another node matches."""
    for claim in claims_of(controller, [pod], constraints):
        volume = constraints.volumes.get(claim.volume)
        terms = volume.node_terms if volume else ()
        if terms and not any(t.matches(n) for n in nodes if n.name != pod.node for t in terms):
            return f"its local volume (claim {claim.name})"
    restricted = pod.shape.node_selector or pod.shape.node_terms
    if restricted and all(
        node_mismatch(n, pod.shape, taints=False) for n in nodes if n.name != pod.node
    ):
        return "its node selector or node affinity"
    return None
