"""Invariants of moving pods, looked at on every change; a breach pauses the run within that event.

    no pod lands on a node that is closed, unless it tolerates that or its template names the node
    Ready pods of a workload that surges are never fewer than when its surge began
    a node that was Ready stays Ready, unless pawl works on it
    the nodes that stay have room for what still has to move there

A node that is lost may be back soon: until then no pod moves, and the run pauses after `recovers`
seconds.

A pause lets what is half done come to a safe point and begins nothing more. That is right even
where somebody else is the cause: two causes of disruption at once are one too many.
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
"""Seconds by which two watches may be apart: each is begun anew now and then, over a connection and
a TLS handshake of its own, which a busy API server takes a second for."""
GRACE = 2.0
"""Seconds for which a pod may still appear on a node that was just closed: it was bound before."""
Key = tuple[str, str]
"""(namespace, "ReplicaSet/name")."""


class DrainInvariants:
    """`busy`: the nodes that are worked on. `leaving`: those whose pods must find room elsewhere
    now, and `behind` those that stay behind. `pause`: what a breach does."""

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
        """Whether a lack of room is being confirmed."""
        self._surging: dict[Key, int] = {}
        self._closed: dict[str, float] = {}
        """Closed nodes, and since when that is known."""
        self._old: set[str] = set()
        """UIDs that are no news on a closed node."""
        self.pinned: set[Key] = set()
        """Controllers whose pod template sets `nodeName`. Their pods bypass a cordon."""
        self._ready: set[str] = set()
        self._lost: dict[str, float] = {}
        """Nodes that were Ready and are not any more, and since when."""
        cache.add_listener(self.apply)

    def surge_began(self, namespace: str, owner: str) -> None:
        """Watch a workload's Ready pods from now on: there must not be fewer than now."""
        self._surging.setdefault((namespace, owner), self._serving((namespace, owner)))

    def surge_ended(self, namespace: str, owner: str) -> None:
        """Stop watching a workload whose surge is over."""
        self._surging.pop((namespace, owner), None)

    def why_not_move(self) -> str:
        """Return which node is lost, so that no pod may move; "" if none is."""
        lost = sorted(self._lost.keys() - self._busy())
        return f"node {', '.join(lost)} is not Ready" if lost else ""

    def apply(self, change: Change) -> None:
        if self._capacity.apply(change) and not self._looking and not self._cache.incomplete:
            self._looking = bool(self._capacity.shortage(self._leaving()))
            if self._looking:
                self._group.start_soon(self._confirm_short)
        match change:
            case Listed(what="pods", items=items):
                self._old = {i.uid for i in items if isinstance(i, Pod)}
            case Listed(what="nodes", items=items):
                there = {i.name for i in items if isinstance(i, WatchedNode)}
                for name in self._lost.keys() - there:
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
        """Pause the run unless the node comes back, as after a reboot, or is removed."""
        await anyio.sleep(self._recovers)
        if self._lost.get(node) == since:
            del self._lost[node]  # whoever resumes has looked at it
            self._pause(f"Node {node} was Ready and is not any more. Look at it.")

    def _landed(self, pod: Pod) -> None:
        bypasses = pod.tolerant or (pod.namespace, pod.controller) in self.pinned
        if not pod.node or pod.uid in self._old or bypasses:
            return
        since = self._closed.get(pod.node)
        self._old.add(pod.uid)
        if since is not None and not pod.stays_on_node and anyio.current_time() - since > GRACE:
            self._group.start_soon(self._confirm_landed, pod, since)

    async def _confirm_landed(self, pod: Pod, since: float) -> None:
        """Pause the run if the node is still closed a moment later.

        Pods and nodes come by two watches, so the news that the node is open again may be late.
        """
        await anyio.sleep(APART)
        if self._closed.get(pod.node) == since:
            self._pause(
                f"Pod {pod.namespace}/{pod.name} landed on {pod.node}, which is closed: it would "
                "have to move twice. Look at what it tolerates, and who has placed it there."
            )

    async def _confirm_short(self) -> None:
        """Pause the run if room is still missing a moment later.

        A new node and the pods bound to it come by two watches.
        """
        await anyio.sleep(APART)
        self._looking = False
        if short := self._capacity.shortage(self._leaving() - self._behind()):
            self._pause(f"{short} Make room or add a node, then: pawl resume.")

    def _thinned(self, pod: Pod) -> None:
        key = (pod.namespace, pod.controller)
        floor = self._surging.get(key)
        if floor is not None and self._serving(key) < floor:
            self._group.start_soon(self._confirm, key, floor)

    async def _confirm(self, key: Key, floor: int) -> None:
        """Pause the run if the workload really lost a pod.

        An autoscaler or a person may want fewer pods by now, which breaks nothing.
        """
        try:
            wanted = (await self._kube.replica_status(*key)).wanted
        except PawlError:
            return  # the next change asks again
        serving = self._serving(key)
        if key not in self._surging or serving >= floor:
            return
        if serving >= wanted:
            self._surging[key] = wanted
            return
        self._surging[key] = serving
        self._pause(
            f"{serving} of {wanted} pods of {key[0]}/{key[1]} are Ready while it surges: one was "
            "lost beside the move. Look at its pods."
        )

    def _serving(self, key: Key) -> int:
        return sum(
            p.ready and not p.terminating and (p.namespace, p.controller) == key
            for p in self._cache.pods.values()
        )
