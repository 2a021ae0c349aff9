"""Finds the pods that serve each Service, and the drains that can leave a Service without any."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.scenario import replacement_node
from pawl.core.model.facts.markers import LOAD_BALANCER_EXCLUSION
from pawl.core.model.findings import Code, Severity, Subject
from pawl.core.model.kube import external_traffic
from pawl.core.model.kube.facts import Node, Pod, Selector, Service, Workloads
from pawl.core.model.plural import abbreviate


class Endpoints(NamedTuple):
    """The Ready pods of a Service. `usable` omits those that its load balancer cannot reach."""

    service: Service
    ready: list[Pod]
    usable: list[Pod]


def service_endpoints(facts: Workloads) -> Iterator[Endpoints]:
    """Yield the endpoints of each Service that has a selector."""
    by_label: dict[tuple[str, tuple[str, str]], list[Pod]] = defaultdict(list)
    for pod in (p for p in facts.pods if p.ready and not p.terminating):
        for label in pod.labels.items():
            by_label[pod.namespace, label].append(pod)
    unused = _unused_nodes(facts)
    for service in (s for s in facts.services if s.selector):
        candidates = min((by_label[service.namespace, pair] for pair in service.selector), key=len)
        selector = Selector(labels=service.selector)
        ready = [p for p in candidates if selector.matches(p.labels)]
        usable = [p for p in ready if not (service.needs_local_endpoint and p.node in unused)]
        yield Endpoints(service, ready, usable)


def _unused_nodes(facts: Workloads) -> set[str]:
    """Return the nodes that load balancers will not use, even after their maintenance."""
    exclusions = {n.name: external_traffic.exclusion_of(n.labels, n.taints) for n in facts.nodes}
    is_ignored = any(
        external_traffic.ignores_exclusion(c.kind, c.name, (v.value for v in c.template_values))
        for c in facts.controllers
    )
    unused = external_traffic.unused_nodes(exclusions, is_ignored=is_ignored)
    return {name for name in unused if exclusions[name] == "permanent"}


def excluded_node_obstacles(
    facts: Workloads,
    drained: Collection[str],
    cordoned: Collection[str],
    node_bound: Collection[str],
) -> Iterator[Obstacle]:
    """Yield an obstacle for each Service whose pods can all move to nodes that its load balancer
    does not use. It is a blocker if a single drain can cause that.

    Args:
        facts: The workloads and nodes of the cluster.
        drained: The nodes to drain.
        cordoned: The nodes that accept no pods during the whole run.
        node_bound: The workloads whose pods must wait for their own node.
    """
    if not drained or not any(s.needs_local_endpoint for s in facts.services):
        return
    schedulable = _unused_nodes(facts).difference(cordoned)
    nodes = [replacement_node(n, n.name) for n in facts.nodes if n.name in schedulable]
    staying = {c.key for c in facts.controllers if c.kind == "DaemonSet" or c.pinned}
    staying.update(node_bound)
    for service, ready, usable in service_endpoints(facts):
        if not service.needs_local_endpoint or not ready:
            continue
        if any(p.node not in drained or p.mirror or p.owner in staying for p in usable):
            continue
        if not usable:
            problem = f"all its Ready pods are on {abbreviate(sorted({p.node for p in ready}))}"
        elif destinations := _destinations(usable, ready, nodes):
            problem = f"the drains can move all its Ready pods to {abbreviate(destinations)}"
        else:
            continue
        yield Obstacle(
            code=Code.ENDPOINTS_LOST,
            subject=f"{service.namespace}/Service/{service.name}",
            about=Subject("Service", service.name, service.namespace),
            workload=ready[0].owner,
            message=f"has externalTrafficPolicy: Local, and {problem}. Its load balancer cannot "
            f"reach them there, because of the node label {LOAD_BALANCER_EXCLUSION}.",
            severity=Severity.BLOCKER if len({p.node for p in usable}) == 1 else Severity.WARNING,
        )


def _destinations(moving: Sequence[Pod], ready: Sequence[Pod], nodes: Sequence[Node]) -> list[str]:
    """Return the nodes that can run the moving pods, or [] if they cannot run all of them.
    Capacity is ignored, because it changes as other pods move."""
    found: set[str] = set()
    occupied = {p.node for p in ready}
    for pod in moving:
        eligible = {n.name for n in nodes if not node_mismatch(n, pod.shape)}
        avoids_peers = any(term.selector.matches(pod.labels) for term in pod.shape.anti_affinity)
        if avoids_peers or pod.shape.host_ports:
            eligible -= occupied
            occupied.update(sorted(eligible)[:1])
        if not eligible:
            return []
        found |= eligible
    return sorted(found)
