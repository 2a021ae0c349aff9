"""Checks safety invariants on every watch event during drains, and pauses the run on a violation.

- No pod is scheduled on a cordoned node, unless it tolerates the cordon or sets `nodeName`.
- A Ready node stays Ready, unless pawl is working on it.
- The remaining nodes have enough capacity for the pods that still have to move.

A node that becomes NotReady may recover. No pods move in the meantime, and the run pauses after
`recovery_seconds` seconds.

A pause lets operations in progress reach a safe point and starts no new ones. The run pauses even
if pawl did not cause the violation, to avoid adding a second disruption.
"""

from __future__ import annotations

from collections.abc import Callable

import anyio
from anyio.abc import TaskGroup

from pawl.core.drain.state.capacity import CapacityTracker
from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.ports.kube import Pod
from pawl.core.ports.watch import Deleted, Listed, Upserted, WatchedNode, WatchEvent

WATCH_SKEW_SECONDS = 2.0
"""The maximum seconds by which one Kubernetes watch is assumed to lag behind another. A watch
reconnects periodically, and the TLS handshake can take a second on a busy API server."""
CORDON_GRACE_SECONDS = 2.0
"""Seconds after a cordon during which a pod that was bound earlier may still appear on the node."""


class DrainInvariants:
    """Monitors the cluster during drains and pauses the run when an invariant is violated.

    Args:
        busy: Returns the nodes that running steps are working on.
        leaving: Returns the nodes whose pods must fit on other nodes now.
        behind: Returns the nodes that the run skips without draining them.
        pause: Pauses the run with the given reason.
        recovers: Seconds that a NotReady node has to recover.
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
        if node.closed or node.unschedulable:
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
