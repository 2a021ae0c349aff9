"""Checks that the remaining nodes have enough free resources for the pods that still have to move.

The totals are updated from watch events, so a check stays cheap with 20,000 pods. Only a shortage
of the cluster-wide total is reported. Whether an individual pod fits on a node is left to the
scheduler.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection

from pawl.core.drain.inventory import quantity
from pawl.core.model.plural import counted
from pawl.core.ports.kube import Pod
from pawl.core.ports.watch import Deleted, Listed, Upserted, WatchedNode, WatchEvent

RESOURCE_FORMATTERS: dict[str, Callable[[int], str]] = {
    "cpu": quantity.format_cpu,
    "memory": quantity.format_bytes,
    "pods": lambda count: counted(count, "pod slot"),
}
Resources = Counter[str]


class CapacityTracker:
    """Running totals of the resource requests on each node, maintained from watch events."""

    def __init__(self) -> None:
        self._nodes: dict[str, WatchedNode] = {}
        self._pods: dict[str, Pod] = {}
        self._requests: dict[str, Resources] = defaultdict(Counter)
        """The total requests of all pods, by node."""
        self._requests_to_move: dict[str, Resources] = defaultdict(Counter)
        """The total resource requests of the pods that must move and have no replacement pod yet,
        by node."""
        self._owners: dict[str, Counter[tuple[str, str]]] = defaultdict(Counter)
        """The number of pods that each controller must move, by node. Includes pods that already
        have a replacement."""
        self._unschedulable: set[str] = set()
        """UIDs of pods without a node."""

    def apply(self, change: WatchEvent) -> bool:
        """Update the per-node totals of resource requests from a watch event, and return whether
        any total changed."""
        match change:
            case Listed(what="nodes", items=items):
                self._nodes = {i.name: i for i in items if isinstance(i, WatchedNode)}
            case Listed(what="pods", items=items):
                for known in list(self._pods.values()):
                    self._remove_pod(known)
                for i in items:
                    if isinstance(i, Pod):
                        self._add_pod(i)
            case Upserted(item=WatchedNode() as node):
                if self._nodes.get(node.name) == node:
                    return False
                self._nodes[node.name] = node
            case Deleted(item=WatchedNode() as node):
                self._nodes.pop(node.name, None)
            case Upserted(item=Pod() as pod):
                before = self._pods.get(pod.uid)
                if before is not None and _tracked_fields(before) == _tracked_fields(pod):
                    return False
                self._remove_pod(pod)
                self._add_pod(pod)
            case Deleted(item=Pod() as pod):
                self._remove_pod(pod)
            case _:
                return False
        return True

    def shortage(self, leaving: set[str], among: Collection[str] | None = None) -> str | None:
        """Describe the resource, such as CPU or memory, that the schedulable nodes lack to take
        over the pods on the `leaving` nodes. If `among` is given, only those nodes can take pods.

        Return None if there is enough capacity, or if a node does not report its allocatable
        resources.
        """
        leaving = {name for name in leaving if name in self._nodes}
        if not leaving:
            return None
        remaining = [
            n
            for n in self._nodes.values()
            if _is_schedulable(n) and n.name not in leaving and (among is None or n.name in among)
        ]
        if not all(n.pods for n in remaining):
            return None
        required: Resources = Counter()
        for name in leaving:
            required.update(self._requests_to_move[name])
        for uid in self._unschedulable:
            pod = self._pods[uid]
            if any(self._owners[name][_owner(pod)] for name in leaving):
                required.update(_requests_of(pod))
        for resource, formatted in RESOURCE_FORMATTERS.items():
            free = sum(
                max(0, getattr(n, resource) - self._requests[n.name][resource]) for n in remaining
            )
            if required[resource] > free:
                return (
                    f"Not enough capacity: {counted(len(remaining), 'schedulable node', 'have')} "
                    f"{formatted(free)} free in total, but the pods that still have to leave "
                    f"{', '.join(sorted(leaving))} request {formatted(required[resource])}."
                )
        return None

    def _add_pod(self, pod: Pod) -> None:
        self._pods[pod.uid] = pod
        if pod.finished:
            return
        if not pod.node:
            self._unschedulable.add(pod.uid)
            return
        self._requests[pod.node].update(_requests_of(pod))
        self._owners[pod.node][_owner(pod)] += not pod.stays_on_node
        if _must_move(pod):
            self._requests_to_move[pod.node].update(_requests_of(pod))

    def _remove_pod(self, pod: Pod) -> None:
        known = self._pods.pop(pod.uid, None)
        if known is None or known.finished:
            return
        self._unschedulable.discard(known.uid)
        if known.node:
            self._requests[known.node].subtract(_requests_of(known))
            self._owners[known.node][_owner(known)] -= not known.stays_on_node
            if _must_move(known):
                self._requests_to_move[known.node].subtract(_requests_of(known))


def _is_schedulable(node: WatchedNode) -> bool:
    return node.ready and not node.unschedulable and not node.closed


def _must_move(pod: Pod) -> bool:
    """Return whether the pod would still have to move to another node when its node is drained.

    A pod that is already being replaced does not count, because its replacement is counted instead.
    """
    return not (pod.stays_on_node or pod.terminating)


def _tracked_fields(pod: Pod) -> object:
    """Return the fields of a pod that affect the per-node totals of resource requests."""
    return (
        pod.node,
        pod.finished,
        pod.stays_on_node,
        _must_move(pod),
        _owner(pod),
        pod.cpu,
        pod.memory,
    )


def _owner(pod: Pod) -> tuple[str, str]:
    return pod.namespace, pod.owner


def _requests_of(pod: Pod) -> dict[str, int]:
    return {"cpu": pod.cpu, "memory": pod.memory, "pods": 1}
