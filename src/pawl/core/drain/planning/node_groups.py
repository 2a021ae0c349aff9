"""Finds groups of nodes that must not all be drained at once, because a workload needs them.

An evicted pod that fits on no other node stays Pending until its own node returns. Draining several
such nodes at once would take down several replicas. It could also deadlock, with each drain waiting
for a PodDisruptionBudget (PDB) that a Pending pod from the other node has exhausted.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from typing import NamedTuple

from pawl.core.drain.inventory.constraints import PASSIVE_METHODS
from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.move_plan import WorkloadPlan
from pawl.core.drain.planning.stationary import Stationary
from pawl.core.model.kube.facts import HOSTNAME, PodShape, Workloads


class NodeGroup(NamedTuple):
    """The nodes that a workload can run on, and how many of them may be drained at once."""

    workload: str
    nodes: frozenset[str]
    limit: int


def node_groups(
    facts: Workloads,
    moving: Sequence[WorkloadPlan],
    bound: Mapping[str, Collection[str]],
    stationary: Sequence[Stationary],
) -> tuple[NodeGroup, ...]:
    """Return a group for each workload whose pods cannot run on every node.

    The limit is half of the nodes that the workload could use but does not need, and at least 1.
    Workloads that share a PDB, such as Ceph OSDs, form one group. Of several groups with the same
    nodes, only the one with the lowest limit is returned.

    Args:
        facts: The workloads and nodes of the cluster.
        moving: The workloads that have pods on the nodes to drain.
        bound: For each workload whose pods cannot leave their nodes, the names of those nodes.
        stationary: The workloads and Services that a reboot stops. Each keeps one node.
    """

    @cache
    def eligible(shape: PodShape) -> frozenset[str]:
        resources = {name for name, amount in shape.extended if amount}
        return frozenset(
            n.name
            for n in facts.nodes
            if resources <= {name for name, amount in n.extended if amount}
            and not node_mismatch(n, shape)
        )

    shapes = {p.owner: p.shape for p in facts.pods}
    nodes: defaultdict[str, set[str]] = defaultdict(set)
    needed: Counter[str] = Counter()
    for w in (w for w in moving if w.method not in PASSIVE_METHODS):
        shape, name = shapes[w.key], min(w.budgets, default=w.key)
        spreads = any(s.key == HOSTNAME and not s.honors_taints for s in shape.spread)
        one_per_node = spreads or shape.anti_affinity or shape.host_ports or shape.extended
        if w.key in bound:
            nodes[name].update(bound[w.key])
            needed[name] += len(bound[w.key])
        elif one_per_node or shape.node_selector or shape.node_terms:
            # Omitting the other fields lets similar workloads share one cache entry.
            filters = PodShape(
                node_selector=shape.node_selector,
                node_terms=shape.node_terms,
                tolerations=shape.tolerations,
                extended=shape.extended,
            )
            nodes[name].update(eligible(filters))
            needed[name] += w.replicas if one_per_node else 1
    groups = [
        NodeGroup(name, frozenset(members), max(1, (len(members) - needed[name]) // 2))
        for name, members in nodes.items()
    ]
    groups += [
        NodeGroup(each.subject, each.nodes, len(each.nodes) - 1)
        for each in stationary
        if 1 < len(each.nodes) < len(facts.nodes)
    ]
    strictest = {g.nodes: g for g in sorted(groups, key=lambda g: (g.limit, g.workload))[::-1]}
    return tuple(g for g in strictest.values() if len(g.nodes) > g.limit)
