"""Checks safety invariants on every watch event during drains, and pauses the run on a violation.

- No pod is scheduled on a cordoned node, unless it tolerates the cordon or sets `nodeName`.
- A Ready node stays Ready, unless pawl is working on it.
- The remaining nodes have enough capacity for the pods that still have to move.

A node that becomes NotReady may recover. No pods move in the meantime, and the run pauses after
`recovery_seconds` seconds.

A pause lets operations in progress reach a safe point and starts no new ones. The run pauses even
if pawl did not cause the violation, to avoid adding a second disruption.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection

import anyio
from anyio.abc import TaskGroup

from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.model.kube import quantity
from pawl.core.model.plural import counted
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import Deleted, Listed, Upserted, WatchedNode, WatchEvent

WATCH_SKEW_SECONDS = 2.0
"""The maximum seconds by which one Kubernetes watch is assumed to lag behind another. A watch
reconnects periodically, and the TLS handshake can take a second on a busy API server."""
CORDON_GRACE_SECONDS = 2.0
"""Seconds after a cordon during which a pod that was bound earlier may still appear on the node."""
RESOURCE_FORMATTERS: dict[str, Callable[[int], str]] = {
    "cpu": quantity.format_cpu,
    "memory": quantity.format_bytes,
    "pods": lambda count: counted(count, "pod slot"),
}
Resources = Counter[str]


class DrainInvariants:
    """Monitors the cluster during drains and pauses the run when an invariant is violated.

    Args:
        busy_nodes: Returns the nodes that running steps are working on.
        leaving_nodes: Returns the nodes whose pods must fit on other nodes now.
        skipped_nodes: Returns the nodes that the run skips without draining them.
        pause: Pauses the run with the given reason.
        recovery_seconds: Seconds that a NotReady node has to recover.
    """

    def __init__(
        self,
        cache: WatchCache,
        group: TaskGroup,
        *,
        busy_nodes: Callable[[], frozenset[str]],
        leaving_nodes: Callable[[], set[str]],
        skipped_nodes: Callable[[], set[str]],
        pause: Callable[[str], None],
        recovery_seconds: float,
    ) -> None:
        self._cache, self._group = cache, group
        self._recovery_seconds = recovery_seconds
        self._busy_nodes, self._leaving_nodes, self._skipped_nodes = (
            busy_nodes,
            leaving_nodes,
            skipped_nodes,
        )
        self._pause = pause
        self.capacity = CapacityTracker()
        self._confirming_shortage = False
        """Whether pawl has seen a shortage of cluster capacity and is waiting briefly to check that
        it persists."""
        self._cordoned_at: dict[str, float] = {}
        """Cordoned node -> the time at which the cordon was first observed."""
        self._known_uids: set[str] = set()
        """The UIDs of the pods whose assignment to a node has already been observed."""
        self.pinned: set[str] = set()
        """Workloads whose pod template sets `nodeName`. Their pods bypass a cordon."""
        self._ready: set[str] = set()
        self._not_ready_since: dict[str, float] = {}
        """Node that stopped being Ready -> the time at which that was observed."""
        cache.add_listener(self.apply)

    def move_blocker(self) -> str | None:
        """Return a message if a node is unexpectedly NotReady, or None if pods may move."""
        not_ready = self._not_ready_since.keys()
        lost = sorted(not_ready - self._busy_nodes()) if not_ready else []
        return f"node {', '.join(lost)} is not Ready" if lost else None

    def apply(self, change: WatchEvent) -> None:
        """Check one Kubernetes watch event against the safety conditions that must hold during
        drains."""
        if (
            self.capacity.apply(change)
            and not self._confirming_shortage
            and not self._cache.incomplete_reason
        ):
            self._confirming_shortage = bool(self.capacity.shortage(self._leaving_nodes()))
            if self._confirming_shortage:
                self._group.start_soon(self._confirm_shortage)
        match change:
            case Listed(what="pods", items=items):
                self._known_uids = {i.uid for i in items if isinstance(i, Pod)}
            case Listed(what="nodes", items=items):
                existing = {i.name for i in items if isinstance(i, WatchedNode)}
                for name in self._not_ready_since.keys() - existing:
                    del self._not_ready_since[name]
                for i in items:
                    if isinstance(i, WatchedNode):
                        self._track_node(i)
            case Upserted(item=WatchedNode() as node):
                self._track_node(node)
            case Deleted(item=WatchedNode() as node):
                self._not_ready_since.pop(node.name, None)
            case Deleted(item=Pod() as gone):
                self._known_uids.discard(gone.uid)
            case _ if isinstance(pod := getattr(change, "item", None), Pod):
                self._check_placement(pod)

    def _track_node(self, node: WatchedNode) -> None:
        if node.unschedulable:
            self._cordoned_at.setdefault(node.name, anyio.current_time())
        else:
            self._cordoned_at.pop(node.name, None)
        if node.ready:
            self._ready.add(node.name)
            self._not_ready_since.pop(node.name, None)
        elif node.name in self._ready and node.name not in self._busy_nodes():
            self._ready.discard(node.name)
            self._not_ready_since[node.name] = since = anyio.current_time()
            self._group.start_soon(self._confirm_not_ready, node.name, since)

    async def _confirm_not_ready(self, node: str, since: float) -> None:
        """Pause the run because a node became NotReady, unless the node is deleted, recovers in
        time, or is one that the run can continue without."""
        await anyio.sleep(self._recovery_seconds)
        if self._not_ready_since.get(node) == since:
            del self._not_ready_since[node]  # The operator checks the node before resuming.
            if node in self._skipped_nodes():
                return
            self._pause(f"Node {node} is no longer Ready. Check the node, then run `pawl run`.")

    def _check_placement(self, pod: Pod) -> None:
        bypasses = pod.tolerates_cordon or pod.workload in self.pinned
        if not pod.node or pod.uid in self._known_uids or bypasses:
            return
        since = self._cordoned_at.get(pod.node)
        self._known_uids.add(pod.uid)
        if (
            since is not None
            and not pod.stays_on_node
            and anyio.current_time() - since > CORDON_GRACE_SECONDS
        ):
            self._group.start_soon(self._confirm_placement, pod, since)

    async def _confirm_placement(self, pod: Pod, since: float) -> None:
        """Pause the run because a pod was scheduled on a cordoned node, if the node is still
        cordoned after a short delay.

        Pods and nodes have separate watches, so the uncordon event may arrive after the pod event.
        """
        await anyio.sleep(WATCH_SKEW_SECONDS)
        if self._cordoned_at.get(pod.node) == since:
            self._pause(
                f"Pod {pod.namespace}/{pod.name} was scheduled on cordoned node {pod.node} and "
                "would have to move twice. Check its tolerations and its scheduler."
            )

    async def _confirm_shortage(self) -> None:
        """Pause the run if the remaining nodes still lack capacity for the pods to be drained after
        a short delay.

        Pods and nodes have separate watches, so a new node may be reported after its pods.
        """
        await anyio.sleep(WATCH_SKEW_SECONDS)
        self._confirming_shortage = False
        if short := self.capacity.shortage(self._leaving_nodes() - self._skipped_nodes()):
            self._pause(f"{short} Free up capacity or add a node, then run `pawl run`.")


class CapacityTracker:
    """Running totals of the resource requests on each node, maintained from watch events.

    The totals are updated from watch events, so a check stays cheap with 20,000 pods. Only a
    shortage of the cluster-wide total is reported. Whether an individual pod fits on a node is left
    to the scheduler.
    """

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
    return node.ready and not node.unschedulable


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
