"""Measures over how many nodes and zones the pods of each workload are spread.

The node that is drained last returns empty, and Kubernetes never moves a pod back.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence

from pawl.core.model.actions.spread import Spread
from pawl.core.model.kube.facts import ZONE, Pod, Workloads

ENOUGH_DOMAINS = 5
"""The number of nodes or zones beyond which another one adds no relevant redundancy."""


def current_spread(facts: Workloads, workloads: Collection[str]) -> tuple[Spread, ...]:
    """Return the spread of those `workloads` that have Ready pods on several nodes."""
    zones, pods = _zones(facts), _ready_pods(facts)
    found = (_measure(key, [p.node for p in pods[key]], zones) for key in sorted(workloads))
    return tuple(spread for spread in found if spread.nodes > 1)


def less_spread(facts: Workloads, before: Sequence[Spread]) -> list[str]:
    """Return the workloads that are less spread than `before`."""
    zones, pods = _zones(facts), _ready_pods(facts)
    return [
        old.workload
        for old in before
        if _has_shrunk(old, _measure(old.workload, [p.node for p in pods[old.workload]], zones))
    ]


def _has_shrunk(before: Spread, now: Spread) -> bool:
    """Compare two spreads, allowing for a changed number of pods. A crowded node counts only if it
    has the majority of the pods."""
    possible = min(now.pods, ENOUGH_DOMAINS)
    tolerated = max(math.ceil(before.most * now.pods / max(before.pods, 1)), now.pods // 2)
    return (
        now.nodes < min(before.nodes, possible)
        or now.zones < min(before.zones, possible)
        or now.most > tolerated
    )


def _measure(workload: str, nodes: Sequence[str], zones: Mapping[str, str]) -> Spread:
    counts = Counter(nodes)
    return Spread(
        workload=workload,
        pods=len(nodes),
        nodes=len(counts),
        zones=len({zones[node] for node in counts}),
        most=max(counts.values(), default=0),
    )


def _zones(facts: Workloads) -> dict[str, str]:
    return defaultdict(str, {node.name: node.labels.get(ZONE, "") for node in facts.nodes})


def _ready_pods(facts: Workloads) -> dict[str, list[Pod]]:
    found: dict[str, list[Pod]] = defaultdict(list)
    for pod in facts.pods:
        if pod.ready and not pod.terminating:
            found[pod.owner].append(pod)
    return found
