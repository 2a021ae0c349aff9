"""An index of the simulated pods by owner, node and readiness."""

import heapq
from collections import defaultdict

from pawl.simulator.kubernetes.objects import SimPod
from pawl.simulator.tracking import LogReader, Table

Owner = tuple[str, str]
"""The namespace and the "Kind/name" of a pod's controller."""


class PodIndex:
    """Groups pods by UID. The groups are valid for the time of the last `update`.

    Attributes:
        live: The pods that are not terminating.
        serving: The live pods that are Ready.
        changed_owners: The owners whose pods have changed. The reader clears this set.
    """

    def __init__(self, pods: Table[SimPod]) -> None:
        self.by_owner: dict[Owner, dict[str, SimPod]] = defaultdict(dict)
        self.by_node: dict[str, dict[str, SimPod]] = defaultdict(dict)
        self.live: dict[Owner, set[str]] = defaultdict(set)
        self.serving: dict[Owner, set[str]] = defaultdict(set)
        self.ends_at: dict[str, float] = {}
        self.changed_owners: set[Owner] = set()
        self._pods, self._changes = pods, LogReader(pods.log)
        self._places: dict[str, tuple[Owner, str]] = {}
        self._ready_times: list[tuple[float, str]] = []
        self._updated_at = 0.0

    def update(self, now: float) -> None:
        """Apply the changes to the pods. A pod that has become Ready is logged as changed."""
        if now < self._updated_at:  # An overdue event runs at the time for which it was scheduled.
            self._pods.log.extend(self._pods)
        self._updated_at = now
        while self._ready_times and self._ready_times[0][0] <= now:
            self._pods.log.append(heapq.heappop(self._ready_times)[1])
        for uid in self._changes.changed_keys():
            pod = self._pods.get(uid)
            if uid in self._places:
                self._remove(uid, pod)
            if pod is not None:
                self._add(uid, pod, now)

    def _remove(self, uid: str, current: SimPod | None) -> None:
        owner, node = self._places.pop(uid)
        self.changed_owners.add(owner)
        self.live[owner].discard(uid)
        self.serving[owner].discard(uid)
        self.ends_at.pop(uid, None)
        # A pod that stays in a group keeps its position, which is the order of creation.
        if current is None or (current.namespace, current.owner) != owner:
            del self.by_owner[owner][uid]
        if current is None or current.node != node:
            del self.by_node[node][uid]

    def _add(self, uid: str, pod: SimPod, now: float) -> None:
        owner = (pod.namespace, pod.owner)
        self.changed_owners.add(owner)
        self._places[uid] = (owner, pod.node)
        self.by_owner[owner][uid] = self.by_node[pod.node][uid] = pod
        if pod.ends_at is None:
            self.live[owner].add(uid)
        else:
            self.ends_at[uid] = pod.ends_at
        if pod.ready_at > now:
            heapq.heappush(self._ready_times, (pod.ready_at, uid))
        elif pod.ends_at is None:
            self.serving[owner].add(uid)
