"""Finds Services that a drain takes down although their workload keeps other Ready pods.

Examples are the Service of one StatefulSet pod, and the read-only Service of a database with one
replica.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence

from pawl.core.drain.inventory.facts import Pod, Selector, Service, Workloads
from pawl.core.drain.planning.move_plan import WorkloadPlan
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.model.findings import Severity


def single_endpoint_obstacles(
    facts: Workloads,
    nodes: Collection[str],
    moving: Sequence[WorkloadPlan],
    node_bound: Collection[str],
) -> Iterator[Obstacle]:
    """Yield a warning for each such Service. PAWL-W114 covers the Services of a primary.

    Args:
        nodes: The nodes to drain.
        moving: The workloads with pods on those nodes.
        node_bound: The workloads whose pods must wait for their own node.
    """
    evicted = {w.key for w in moving if w.ready > 1 and w.method in ("evict", "operator")}
    primary_nodes = {p.owner: p.node for p in facts.pods if p.primary}
    for service, pod in _services_with_one_ready_pod(facts):
        if pod.primary or pod.owner not in evicted:
            continue
        # A switchover promotes the replica, which also removes it from the Service.
        affecting = {pod.node, primary_nodes.get(pod.owner, pod.node)}
        if drained := sorted(node for node in affecting if node in nodes):
            waits = pod.owner in node_bound
            yield Obstacle(
                code="PAWL-W121" if waits else "PAWL-W113",
                subject=f"{service.namespace}/Service/{service.name}",
                workload=pod.owner,
                message=f"selects only one Ready pod of {pod.owner}, and has no endpoint while "
                f"that pod {'waits for its node' if waits else 'moves'}.",
                remedy="Notify its users, or point them to a Service that selects several pods.",
                severity=Severity.WARNING,
                nodes=tuple(drained),
                downtime="node-bound" if waits else "eviction",
            )


def _services_with_one_ready_pod(facts: Workloads) -> Iterator[tuple[Service, Pod]]:
    by_label: dict[tuple[str, tuple[str, str]], list[Pod]] = defaultdict(list)
    for pod in (p for p in facts.pods if p.ready and not p.terminating):
        for label in pod.labels.items():
            by_label[pod.namespace, label].append(pod)
    for service in (s for s in facts.services if s.selector):
        candidates = min((by_label[service.namespace, pair] for pair in service.selector), key=len)
        selector = Selector(labels=service.selector)
        if len(pods := [p for p in candidates if selector.matches(p.labels)]) == 1:
            yield service, pods[0]
