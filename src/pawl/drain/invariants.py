"""Checks safety invariants on every watch event during drains, and pauses the run on a violation.

- No pod is scheduled on a cordoned node, unless it tolerates the cordon or sets `nodeName`.
- A surging workload never has fewer Ready pods than when its surge began.
- A Ready node stays Ready, unless pawl is working on it.
- The remaining nodes have enough capacity for the pods that still have to move.

A node that becomes NotReady may recover. No pods move in the meantime, and the run pauses after
`recovers` seconds.

A pause lets operations in progress reach a safe point and starts no new ones. The run pauses even
if pawl did not cause the violation, to avoid adding a second disruption.
"""

from __future__ import annotations

from collections.abc import Callable

import anyio
from anyio.abc import TaskGroup

from pawl.drain.capacity import Capacity
from pawl.drain.watch_cache import WatchCache
from pawl.model.errors import PawlError
from pawl.ports.kube import Kube, Pod
from pawl.ports.watch import Change, Gone, Listed, Put, WatchedNode

APART = 2.0
"""The maximum lag between two watches. A watch reconnects periodically, and the TLS handshake can
take a second on a busy API server."""
GRACE = 2.0
"""Seconds after a cordon during which a pod that was bound earlier may still appear on the node."""
Key = tuple[str, str]
"""(namespace, "ReplicaSet/name")."""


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
        kube: Kube,
        group: TaskGroup,
        *,
        busy: Callable[[], frozenset[str]],
        leaving: Callable[[], set[str]],
        behind: Callable[[], set[str]],
        pause: Callable[[str], None],
        recovers: float,
    ) -> None:
        self._cache, self._kube, self._group = cache, kube, group
        self._recovers = recovers
        self._busy, self._leaving, self._behind = busy, leaving, behind
        self._pause = pause
        self._capacity = Capacity()
        self._looking = False
        """Whether a capacity shortage is being confirmed."""
        self._surging: dict[Key, int] = {}
        self._closed: dict[str, float] = {}
        """Cordoned node -> the time at which the cordon was first observed."""
        self._old: set[str] = set()
        """The UIDs of the pods whose placement has already been seen."""
        self.pinned: set[Key] = set()
        """Controllers whose pod template sets `nodeName`. Their pods bypass a cordon."""
        self._ready: set[str] = set()
        self._lost: dict[str, float] = {}
        """Node that stopped being Ready -> the time at which that was observed."""
        cache.add_listener(self.apply)

    def surge_began(self, namespace: str, owner: str) -> None:
        """Start checking that the workload keeps at least its current number of Ready pods."""
        self._surging.setdefault((namespace, owner), self._serving((namespace, owner)))

    def surge_ended(self, namespace: str, owner: str) -> None:
        """Stop checking the Ready pods of a workload whose surge has finished."""
        self._surging.pop((namespace, owner), None)

    def why_not_move(self) -> str:
        """Return a message if a node is unexpectedly NotReady, or "" if pods may move."""
        lost = sorted(self._lost.keys() - self._busy())
        return f"node {', '.join(lost)} is not Ready" if lost else ""

    def apply(self, change: Change) -> None:
        """Check the invariants against one watch event."""
        if self._capacity.apply(change) and not self._looking and not self._cache.incomplete:
            self._looking = bool(self._capacity.shortage(self._leaving()))
            if self._looking:
                self._group.start_soon(self._confirm_short)
        match change:
            case Listed(what="pods", items=items):
                self._old = {i.uid for i in items if isinstance(i, Pod)}
            case Listed(what="nodes", items=items):
                existing = {i.name for i in items if isinstance(i, WatchedNode)}
                for name in self._lost.keys() - existing:
                    del self._lost[name]
                for i in items:
                    if isinstance(i, WatchedNode):
                        self._node(i)
            case Put(item=WatchedNode() as node):
                self._node(node)
            case Gone(item=WatchedNode() as node):
                self._lost.pop(node.name, None)
            case Gone(item=Pod() as gone):
                self._old.discard(gone.uid)
                self._thinned(gone)
            case _ if isinstance(pod := getattr(change, "item", None), Pod):
                self._landed(pod)
                self._thinned(pod)

    def _node(self, node: WatchedNode) -> None:
        if node.closed or node.unschedulable:
            self._closed.setdefault(node.name, anyio.current_time())
        else:
            self._closed.pop(node.name, None)
        if node.ready:
            self._ready.add(node.name)
            self._lost.pop(node.name, None)
        elif node.name in self._ready and node.name not in self._busy():
            self._ready.discard(node.name)
            self._lost[node.name] = since = anyio.current_time()
            self._group.start_soon(self._confirm_lost, node.name, since)

    async def _confirm_lost(self, node: str, since: float) -> None:
        """Pause the run unless the node recovers in time, for example after a reboot, or is
        deleted."""
        await anyio.sleep(self._recovers)
        if self._lost.get(node) == since:
            del self._lost[node]  # The operator checks the node before resuming.
            self._pause(f"Node {node} is no longer Ready. Check the node, then run `pawl resume`.")

    def _landed(self, pod: Pod) -> None:
        bypasses = pod.tolerant or (pod.namespace, pod.controller) in self.pinned
        if not pod.node or pod.uid in self._old or bypasses:
            return
        since = self._closed.get(pod.node)
        self._old.add(pod.uid)
        if since is not None and not pod.stays_on_node and anyio.current_time() - since > GRACE:
            self._group.start_soon(self._confirm_landed, pod, since)

    async def _confirm_landed(self, pod: Pod, since: float) -> None:
        """Pause the run if the pod's node is still cordoned after a short delay.

        Pods and nodes have separate watches, so the uncordon event may arrive after the pod event.
        """
        await anyio.sleep(APART)
        if self._closed.get(pod.node) == since:
            self._pause(
                f"Pod {pod.namespace}/{pod.name} was scheduled on cordoned node {pod.node} and "
                "would have to move twice. Check its tolerations and its scheduler."
            )

    async def _confirm_short(self) -> None:
        """Pause the run if capacity is still insufficient after a short delay.

        Pods and nodes have separate watches, so a new node may be reported after its pods.
        """
        await anyio.sleep(APART)
        self._looking = False
        if short := self._capacity.shortage(self._leaving() - self._behind()):
            self._pause(f"{short} Free up capacity or add a node, then run `pawl resume`.")

    def _thinned(self, pod: Pod) -> None:
        key = (pod.namespace, pod.controller)
        floor = self._surging.get(key)
        if floor is not None and self._serving(key) < floor:
            self._group.start_soon(self._confirm, key, floor)

    async def _confirm(self, key: Key, floor: int) -> None:
        """Pause the run if a surging workload has lost a Ready pod.

        A scale-down by an autoscaler or a user is not a violation.
        """
        try:
            desired = (await self._kube.replica_status(*key)).wanted
        except PawlError:
            return  # The next watch event repeats the check.
        serving = self._serving(key)
        if key not in self._surging or serving >= floor:
            return
        if serving >= desired:
            self._surging[key] = desired
            return
        self._surging[key] = serving
        self._pause(
            f"Only {serving} of {desired} pods of {key[0]}/{key[1]} are Ready during its surge: a "
            "pod that pawl was not moving has been lost. Check the workload's pods."
        )

    def _serving(self, key: Key) -> int:
        return sum(
            p.ready and not p.terminating and (p.namespace, p.controller) == key
            for p in self._cache.pods.values()
        )
