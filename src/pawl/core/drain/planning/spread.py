"""Chooses the pods to move so that workloads are spread as they were before the drains.

The node that is drained last returns empty, and Kubernetes never moves a pod back.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from pawl.core.drain.planning.methods import choose_method
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.drain.planning.scheduler.place_pods import simulate_cluster
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.drain.planning.service_endpoints import service_endpoints
from pawl.core.model.actions.spread import Spread
from pawl.core.model.findings import Code
from pawl.core.model.kube.facts import ZONE, Pod, Workloads

ENOUGH_DOMAINS = 5
"""The number of nodes or zones beyond which another one is not worth an eviction."""


class SpreadMove(NamedTuple):
    """A pod to evict, or whose Deployment gets a rolling restart.

    `tier` is its position in the drain order, and `ready` has the UIDs of its workload's pods.
    """

    pod: Pod
    restarts: bool
    tier: int
    ready: frozenset[str]


def current_spread(facts: Workloads, workloads: Collection[str]) -> tuple[Spread, ...]:
    """Return the spread of those `workloads` that have Ready pods on several nodes."""
    zones, pods = _zones(facts), _ready_pods(facts)
    found = (_measure(key, [p.node for p in pods[key]], zones) for key in sorted(workloads))
    return tuple(spread for spread in found if spread.nodes > 1)


def shortfalls(facts: Workloads, before: Sequence[Spread]) -> dict[str, int]:
    """Return a positive number for each workload that is less spread than `before`. Each useful
    move lowers that number."""
    zones, pods = _zones(facts), _ready_pods(facts)
    found = {s.workload: _shortfall(s, [p.node for p in pods[s.workload]], zones) for s in before}
    return {key: value for key, value in found.items() if value}


def next_moves(
    facts: Workloads, before: Sequence[Spread], eviction_timeout: float
) -> dict[str, SpreadMove | str]:
    """Return the next move of each workload in `before`, or why it has no harmless one."""
    scope = MoveScope(facts, Scenario(old=(), new=()))
    constraints, zones = scope.constraints(eviction_timeout), _zones(facts)
    scheduler, ready = simulate_cluster(scope, constraints), _ready_pods(facts)
    indispensable, balanced = _service_pods(facts)

    def move(spread: Spread, pod: Pod) -> SpreadMove | str:
        pods, controller = ready[pod.owner], scope.controllers[pod.owner]
        others = [p.node for p in pods if p is not pod]
        now = _shortfall(spread, [*others, pod.node], zones)
        targets = scheduler.candidates(pod)
        if not any(_shortfall(spread, [*others, node], zones) < now for node in targets):
            return "no other suitable node has room for a pod"
        choice = choose_method(controller, [pod], scope.all_pods[pod.owner], constraints)
        for obstacle in choice.obstacles:
            needs_drain = obstacle.resolution not in ("", "restart")
            is_harmful = obstacle.downtime or obstacle.code == Code.LOCAL_DATA
            if obstacle.is_blocking or needs_drain or is_harmful:
                return f"{obstacle.subject} {obstacle.message.rstrip('.')}"
        restarts = choice.method == "restart"
        if not restarts and (pod.primary or pod.uid in indispensable):
            return f"pod {pod.name} is a primary or the only endpoint of a Service"
        # A load balancer needs several health checks to notice that a node has lost its pods.
        if pod.uid in balanced and (restarts or pod.node not in others):
            return f"a load balancer sends traffic directly to the node of pod {pod.name}"
        uids = frozenset(p.uid for p in pods)
        return SpreadMove(pod, restarts, scope.positions[pod.owner].tier, uids)

    def best_move(spread: Spread) -> SpreadMove | str:
        key, pods = spread.workload, ready[spread.workload]
        live = [p for p in scope.all_pods[key] if not p.terminating]
        if len(pods) < max(len(live), scope.controllers[key].replicas):
            return "some of its pods are not Ready"
        on_node, in_zone = Counter(p.node for p in pods), Counter(zones[p.node] for p in pods)
        crowded = sorted(pods, key=lambda p: (-on_node[p.node], -in_zone[zones[p.node]], p.key))
        reasons = []
        for pod in crowded:
            if isinstance(result := move(spread, pod), SpreadMove):
                return result
            reasons.append(result)
        return reasons[0]

    return {spread.workload: best_move(spread) for spread in before}


def _service_pods(facts: Workloads) -> tuple[set[str], set[str]]:
    """Return the UIDs of the only endpoints of Services, and of all endpoints of Services with
    `externalTrafficPolicy: Local`."""
    only, local = set[str](), set[str]()
    for service, ready, usable in service_endpoints(facts):
        if len(serving := usable or ready) == 1:
            only.add(serving[0].uid)
        if service.needs_local_endpoint:
            local.update(pod.uid for pod in usable)
    return only, local


def _shortfall(before: Spread, nodes: Sequence[str], zones: Mapping[str, str]) -> int:
    """Return how far pods on these nodes are from an earlier spread, given their current number.
    A crowded node counts only if it has the majority of the pods."""
    now = _measure(before.workload, nodes, zones)
    possible = min(now.pods, ENOUGH_DOMAINS)
    tolerated = max(math.ceil(before.most * now.pods / max(before.pods, 1)), now.pods // 2)
    gaps = (
        min(before.nodes, possible) - now.nodes,
        min(before.zones, possible) - now.zones,
        now.most - tolerated,
    )
    return sum(gap for gap in gaps if gap > 0)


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
