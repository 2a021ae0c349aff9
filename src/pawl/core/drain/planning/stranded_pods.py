"""Finds the PDBs that would stall an in-place drain because evicted pods stay Pending."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from pawl.core.drain.inventory.constraints import MoveConstraints
from pawl.core.drain.inventory.facts import Node, Pod
from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.find_obstacles import budget_operator, claims_of
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scenario import replacement_node
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.facts.markers import CORDON
from pawl.core.model.findings import Subject
from pawl.core.model.plural import counted


def with_stalling_pdbs(
    obstacles: Sequence[Obstacle], scope: MoveScope, constraints: MoveConstraints
) -> list[Obstacle]:
    """Return `obstacles` with a blocker for each PDB that allows fewer disruptions than it has pods
    that can only run on one drained node. The blocker replaces its other findings."""
    settled = {
        o.subject
        for o in obstacles
        if o.code == "PAWL-W101" and o.resolution in ("", "operator", "retry")
    }
    stalls = {o.subject: o for o in _stalls(scope, constraints) if o.subject not in settled}
    return [*(o for o in obstacles if o.subject not in stalls), *stalls.values()]


def _stalls(scope: MoveScope, constraints: MoveConstraints) -> Iterator[Obstacle]:
    nodes = [
        replacement_node(n, n.name)
        for n in scope.facts.nodes
        if n.name not in scope.scenario.unavailable
    ]
    stranded: dict[tuple[str, str], list[Pod]] = defaultdict(list)
    for pod in (p for pods in scope.moving.values() for p in pods if p.ready and not p.terminating):
        for budget in constraints.budgets.by_pod.get(pod.key, ()):
            if _stays_pending(pod, nodes, scope, constraints):
                stranded[budget, pod.node].append(pod)
    for (budget, node), pods in stranded.items():
        pdb, owner = constraints.budgets.analyses[budget], pods[0].owner
        # Rook, for example, replaces its PDB when it detects a drain.
        operator = budget_operator(
            scope.controllers[owner], pdb, scope.all_pods[owner], constraints
        )
        if len(pods) > pdb.max_allowed and not operator:
            yield Obstacle(
                code="PAWL-W101",
                about=Subject.of("PodDisruptionBudget", budget),
                workload=owner,
                blocks_forever=True,
                message=f"allows {counted(pdb.max_allowed, 'disruption')}, but selects "
                f"{counted(len(pods), 'pod')} on {node} that cannot run on any other node.",
                remedy="Make another node available to these pods, or relax the PDB.",
            )


def _stays_pending(
    pod: Pod, nodes: Sequence[Node], scope: MoveScope, constraints: MoveConstraints
) -> bool:
    """Return whether a drain evicts the pod, and labels, taints or volumes exclude its replacement
    from all other nodes. Capacity is ignored, because preemption or an autoscaler can add it."""
    controller = scope.controllers[pod.owner]
    returns = controller.pinned or any(t.tolerates(CORDON) for t in pod.shape.tolerations)
    if returns or pod.mirror or controller.kind in ("DaemonSet", "Job", "CronJob"):
        return False
    volumes = (constraints.volumes.get(c.volume) for c in claims_of(controller, [pod], constraints))
    affinities = [v.node_terms for v in volumes if v and v.node_terms]
    return not any(
        n.name != pod.node
        and all(any(t.matches(n) for t in terms) for terms in affinities)
        and not node_mismatch(n, pod.shape)
        for n in nodes
    )
