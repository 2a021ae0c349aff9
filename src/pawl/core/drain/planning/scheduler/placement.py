"""Simulates the default Kubernetes scheduler.

The simulation applies these filters: taints, node selectors and affinity, resource requests, pods
per node, host ports, inter-pod affinity and anti-affinity in both directions, topology spread with
DoNotSchedule, volume topology, and volume attach limits. Like the scheduler, it chooses the least
loaded of the feasible nodes. Preemption and scheduler extenders are not simulated.

Existing pods count toward all topology rules. A cordoned node remains a domain of a spread
constraint, unless the constraint sets `nodeTaintsPolicy: Honor`.
"""

from bisect import bisect_left, insort
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence

from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning.scheduler.topology import PodProfile, Topology
from pawl.core.model.kube.facts import (
    Claim,
    Node,
    NodeTerm,
    Pod,
    PodShape,
    StorageClass,
    Volume,
)
from pawl.core.model.kube.quantity import format_bytes, format_cpu

_NO_CPU, _NO_MEMORY = "have too little CPU", "have too little memory"


class Unschedulable(Exception):
    """No node is feasible for the pod. `why` summarizes the reasons."""

    def __init__(self, why: str) -> None:
        self.why = why
        super().__init__(why)


class SchedulerSimulation:
    """The simulated nodes, their free resources, and the pods on them.

    `schedulable` names the schedulable nodes. The other nodes only count toward topology rules.
    """

    def __init__(
        self,
        nodes: Sequence[Node],
        schedulable: Iterable[str],
        *,
        claims: Mapping[str, Claim],
        volumes: Mapping[str, Volume],
        classes: Mapping[str, StorageClass],
        unattached: Iterable[str] = (),
    ) -> None:
        self.nodes = list(nodes)
        self._index = {n.name: i for i, n in enumerate(self.nodes)}
        self._claims, self._volumes, self._classes = claims, volumes, classes
        self._unattached = frozenset(unattached)
        n = len(self.nodes)
        self._schedulable = [False] * n
        self._cpu, self._memory, self._disk, self._count = [0] * n, [0] * n, [0] * n, [0] * n
        self._extended: list[dict[str, int]] = [{} for _ in range(n)]
        self._ports: list[set[tuple[str, int]]] = [set() for _ in range(n)]
        self._attached: list[dict[str, Counter[str]]] = [{} for _ in range(n)]
        self._limits = [dict(node.attachable) for node in self.nodes]
        self._order: list[tuple[float, int]] = []
        self._load = [0.0] * n
        self._topology = Topology(self.nodes)
        self._node_of: dict[str, int] = {}
        self._pods: dict[str, Pod] = {}
        for name in schedulable:
            self.make_schedulable(name)

    # -- nodes -------------------------------------------------------------------------------

    def make_schedulable(self, name: str) -> None:
        i = self._index[name]
        if not self._schedulable[i]:
            self._schedulable[i] = True
            self._load[i] = self._utilization(i)
            insort(self._order, (self._load[i], i))

    def cordon(self, name: str) -> None:
        i = self._index[name]
        if self._schedulable[i]:
            self._schedulable[i] = False
            self._order.remove((self._load[i], i))

    def remove_node(self, name: str) -> None:
        """Remove a node from the simulation and from its topology domains."""
        self.cordon(name)
        self._topology.remove_node(self._index[name])

    def _utilization(self, i: int) -> float:
        node = self.nodes[i]
        return max(
            self._cpu[i] / node.cpu if node.cpu else 1.0,
            self._memory[i] / node.memory if node.memory else 1.0,
            self._count[i] / node.pods if node.pods else 1.0,
        )

    def _allocate(self, i: int, s: PodShape, sign: int = 1) -> None:
        self._cpu[i] += sign * s.cpu
        self._memory[i] += sign * s.memory
        self._disk[i] += sign * s.disk
        self._count[i] += sign
        for name, amount in s.extended:
            self._extended[i][name] = self._extended[i].get(name, 0) + sign * amount
        if s.host_ports:
            if sign > 0:
                self._ports[i].update(s.host_ports)
            else:
                self._ports[i].difference_update(s.host_ports)
        if self._schedulable[i]:
            at = bisect_left(self._order, (self._load[i], i))
            del self._order[at]
            self._load[i] = self._utilization(i)
            insort(self._order, (self._load[i], i))

    # -- existing pods -----------------------------------------------------------------------

    def register_rules(self, pods: Iterable[Pod]) -> None:
        """Register the affinity and spread rules of all pods. Call this once, before adding
        pods."""
        self._topology.register_rules(pods)

    def count(self, key: str, pod: Pod, node: str) -> None:
        """Add a pod that already runs on `node`. Pods on unknown nodes are ignored."""
        i = self._index.get(node)
        if i is not None:
            self._bind(key, pod, i)

    def _bind(self, key: str, pod: Pod, i: int) -> None:
        profile = self._topology.profile(pod)
        self._node_of[key], self._pods[key] = i, pod
        self._allocate(i, pod.shape)
        self._topology.count(profile, i, 1)
        for driver, volume in self._to_attach(pod):
            self._attached[i].setdefault(driver, Counter())[volume] += 1

    def remove(self, key: str) -> None:
        """Remove a pod from its node."""
        i, pod = self._node_of.pop(key), self._pods.pop(key)
        self._allocate(i, pod.shape, -1)
        self._topology.count(self._topology.profile(pod), i, -1)
        for driver, volume in self._to_attach(pod):
            held = self._attached[i][driver]
            held[volume] -= 1
            if not held[volume]:
                del held[volume]

    # -- volumes -----------------------------------------------------------------------------

    def _to_attach(self, pod: Pod) -> list[tuple[str, str]]:
        found = []
        for name in pod.claims:
            claim = self._claims.get(f"{pod.namespace}/{name}")
            volume = self._volumes.get(claim.volume) if claim else None
            if volume is not None and volume.driver and volume.driver not in self._unattached:
                found.append((volume.driver, volume.name))
        return found

    def _volume_topologies(self, pod: Pod) -> list[tuple[str, tuple[NodeTerm, ...]]]:
        """Return each PersistentVolumeClaim that restricts the pod to certain nodes, with its node
        selector terms."""
        found = []
        for name in pod.claims:
            claim = self._claims.get(f"{pod.namespace}/{name}")
            if claim is None:
                continue
            if claim.volume:
                volume = self._volumes.get(claim.volume)
                if volume is not None and volume.node_terms:
                    found.append((name, volume.node_terms))
            elif (
                storage_class := self._classes.get(claim.storage_class)
            ) and storage_class.topologies:
                found.append((name, storage_class.topologies))
        return found

    # -- placing -----------------------------------------------------------------------------

    def place(self, key: str, pod: Pod) -> str:
        """Bind the pod to the least loaded feasible node, and return the node's name.

        Raises:
            Unschedulable: No node is feasible. The message counts the nodes for each reason.
        """
        profile = self._topology.profile(pod)
        volume_terms = self._volume_topologies(pod)
        attach = self._to_attach(pod)
        eligible = profile.eligible
        for _, i in self._order:
            if eligible[i] and not self._filter_reason(profile, i, volume_terms, attach):
                self._bind(key, pod, i)
                return self.nodes[i].name
        raise Unschedulable(self._unschedulable_message(pod, profile, volume_terms, attach))

    def candidates(self, pod: Pod) -> list[str]:
        """Return the feasible nodes for the replacement of a counted pod, least loaded first.
        Nodes with a PreferNoSchedule taint are returned only if there are no others."""
        if pod.key not in self._pods:
            return []
        self.remove(pod.key)
        profile = self._topology.profile(pod)
        volumes = self._volume_topologies(pod), self._to_attach(pod)
        nodes = [
            self.nodes[i]
            for _, i in self._order
            if profile.eligible[i] and not self._filter_reason(profile, i, *volumes)
        ]
        self.count(pod.key, pod, pod.node)
        preferred = [n for n in nodes if all(t.effect != "PreferNoSchedule" for t in n.taints)]
        return [n.name for n in preferred or nodes]

    def _filter_reason(
        self,
        profile: PodProfile,
        i: int,
        volume_terms: Sequence[tuple[str, tuple[NodeTerm, ...]]],
        attach: Sequence[tuple[str, str]],
    ) -> str | None:
        s, node = profile.shape, self.nodes[i]
        if self._count[i] >= node.pods:
            return "have no free pod slots"
        if s.cpu and self._cpu[i] + s.cpu > node.cpu:
            return _NO_CPU
        if s.memory and self._memory[i] + s.memory > node.memory:
            return _NO_MEMORY
        if s.disk and self._disk[i] + s.disk > node.disk:
            return "have too little ephemeral storage"
        for name, amount in s.extended:
            if self._extended[i].get(name, 0) + amount > dict(node.extended).get(name, 0):
                return f"have too little {name}"
        if s.host_ports and not self._ports[i].isdisjoint(s.host_ports):
            return "already use its host port"
        for claim, terms in volume_terms:
            if not any(t.matches(node) for t in terms):
                return f"cannot reach the volume of claim {claim}"
        for driver, volume in attach:
            limit = self._limits[i].get(driver)
            held = self._attached[i].get(driver, ())
            if limit is not None and volume not in held and len(held) >= limit:
                return f"have reached the volume attach limit of {driver}"
        return self._topology.filter_reason(profile, i)

    def _unschedulable_message(
        self,
        pod: Pod,
        profile: PodProfile,
        volume_terms: Sequence[tuple[str, tuple[NodeTerm, ...]]],
        attach: Sequence[tuple[str, str]],
    ) -> str:
        counts: Counter[str] = Counter()
        for _, i in self._order:
            reason = node_mismatch(self.nodes[i], pod.shape) or self._filter_reason(
                profile, i, volume_terms, attach
            )
            if reason:
                counts[reason] += 1
        reason = "; ".join(
            f"{count} {self._detail(what, pod.shape)}"
            for what, count in sorted(counts.items(), key=lambda x: (-x[1], x[0]))
        )
        return f"0 of {len(self._order)} schedulable nodes fit: {reason or 'no such node exists'}."

    def _detail(self, reason: str, s: PodShape) -> str:
        if reason == _NO_CPU:
            most_free = max(self.nodes[i].cpu - self._cpu[i] for _, i in self._order)
            return (
                f"{reason} (requested: {format_cpu(s.cpu)}, most free on one node: "
                f"{format_cpu(most_free)})"
            )
        if reason == _NO_MEMORY:
            most_free = max(self.nodes[i].memory - self._memory[i] for _, i in self._order)
            return (
                f"{reason} (requested: {format_bytes(s.memory)}, most free on one node: "
                f"{format_bytes(most_free)})"
            )
        return reason
