"""Evaluates inter-pod affinity, anti-affinity and topology spread for the scheduler simulation.

Each rule is compiled once for all nodes. After that, adding or removing a pod updates a few
counters, and checking a node takes a few lookups. Pods that all rules treat alike share a
`PodProfile`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.model.kube.facts import Node, Pod, PodShape, PodTerm, Selector, SpreadConstraint


class DomainCounts:
    """The number of matching pods in each topology domain, with fast access to the minimum."""

    __slots__ = ("_levels", "_low", "counts")

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}
        self._levels: Counter[int] = Counter()
        self._low = 0

    def add_domain(self, value: str) -> None:
        if value not in self.counts:
            self.counts[value] = 0
            self._levels[0] += 1
            self._low = 0

    def add(self, value: str, by: int) -> None:
        before = self.counts.get(value)
        if before is None:
            self.counts[value] = by
            self._levels[by] += 1
            self._low = min(self._low, by)
            return
        self.counts[value] = after = before + by
        self._levels[before] -= 1
        self._levels[after] += 1
        self._low = min(self._low, after)

    def drop(self, value: str) -> None:
        count = self.counts.pop(value, None)
        if count is not None:
            self._levels[count] -= 1

    @property
    def minimum(self) -> int:
        """The pod count of the emptiest domain, or 0 if there are no domains."""
        if not self.counts:
            return 0
        while not self._levels[self._low]:
            self._low += 1
        return self._low


@dataclass(slots=True, eq=False)
class AffinityTerm:
    """An affinity or anti-affinity term, with pod counts by topology domain.

    `values` is the domain of each node. `matching` counts the pods that the term selects, and
    `declaring` counts the pods that declare it as an anti-affinity.
    """

    term: PodTerm
    values: list[str | None]
    matching: dict[str, int] = field(default_factory=dict)
    declaring: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class SpreadState:
    spread: SpreadConstraint
    selector: Selector
    values: list[str | None]
    """The topology domain of each node under a topology spread constraint, or None if the
    constraint ignores the node."""
    tally: DomainCounts
    members: Counter[str]
    """The number of nodes in each topology domain."""


@dataclass(slots=True, eq=False)
class PodProfile:
    """The scheduling properties shared by pods that differ only in their volume claims."""

    shape: PodShape
    matched: list[AffinityTerm]
    """The affinity and anti-affinity terms, declared by any pod, that select this group of similar
    pods."""
    affinity: list[AffinityTerm]
    anti_affinity: list[AffinityTerm]
    repelled_by: list[AffinityTerm]
    """The anti-affinity terms, declared by any pod, that select this group of similar pods."""
    spreads: list[tuple[SpreadState, bool]]
    """The topology spread constraints that this group of similar pods declares, each paired with
    whether it selects those pods themselves."""
    counted_by: list[SpreadState]
    """The topology spread constraints, declared by any pod, that count this group of similar
    pods."""
    eligible: bytes


class Topology:
    """The topology domains of all nodes, and the number of pods in each domain that match each
    affinity or topology spread rule."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._exists = [True] * len(nodes)
        self._terms: dict[PodTerm, AffinityTerm] = {}
        self._repelling: dict[str, list[AffinityTerm]] = defaultdict(list)
        self._matchable: dict[str, list[AffinityTerm]] = defaultdict(list)
        self._spread: dict[tuple[object, ...], SpreadState] = {}
        self._spread_in: dict[str, list[SpreadState]] = defaultdict(list)
        self._profiles: dict[tuple[str, int, PodShape], PodProfile] = {}
        self._eligible: dict[object, bytes] = {}

    def register_rules(self, pods: Iterable[Pod]) -> None:
        """Register the affinity and spread rules of all pods. Call this once, before adding
        pods."""
        for p in pods:
            for term in (*p.shape.affinity, *p.shape.anti_affinity):
                self._term(term)
            for term in p.shape.anti_affinity:
                self._register_anti_affinity(term)
            for s in p.shape.spread:
                self._spread_state(p, s)

    def remove_node(self, i: int) -> None:
        """Remove the node with index `i` from all topology domains."""
        self._exists[i] = False
        for s in self._spread.values():
            value, s.values[i] = s.values[i], None
            if value is not None:
                s.members[value] -= 1
                if not s.members[value]:
                    s.tally.drop(value)
        for t in self._terms.values():
            t.values[i] = None

    def count(self, profile: PodProfile, i: int, by: int) -> None:
        """Update the pod counts of the topology domains for `by` similar pods that are added to the
        node with index `i`. A negative number removes pods."""
        for t in profile.matched:
            if (value := t.values[i]) is not None:
                t.matching[value] = t.matching.get(value, 0) + by
        for t in profile.anti_affinity:
            if (value := t.values[i]) is not None:
                t.declaring[value] = t.declaring.get(value, 0) + by
        for s in profile.counted_by:
            if (value := s.values[i]) is not None:
                s.tally.add(value, by)

    def filter_reason(self, profile: PodProfile, i: int) -> str | None:
        """Return why affinity or topology spread rules keep a pod off the node with index `i`, or
        None if it can run there."""
        for t in profile.anti_affinity:
            value = t.values[i]
            if value is not None and t.matching.get(value, 0) > 0:
                return f"violate its pod anti-affinity on {t.term.key}"
        for t in profile.repelled_by:
            value = t.values[i]
            if value is not None and t.declaring.get(value, 0) > 0:
                return f"violate the anti-affinity of an existing pod on {t.term.key}"
        if profile.affinity:
            first = all(not any(t.matching.values()) for t in profile.affinity) and all(
                t in profile.matched for t in profile.affinity
            )
            for t in profile.affinity:
                value = t.values[i]
                if value is None or (not first and t.matching.get(value, 0) <= 0):
                    return f"do not satisfy its pod affinity on {t.term.key}"
        for s, itself in profile.spreads:
            value = s.values[i]
            if value is None:
                return f"lack the topology spread label {s.spread.key}"
            low = s.tally.minimum if len(s.tally.counts) >= s.spread.min_domains else 0
            if s.tally.counts.get(value, 0) + itself - low > s.spread.max_skew:
                return f"would violate its topology spread constraint on {s.spread.key}"
        return None

    def _values(self, key: str) -> list[str | None]:
        return [
            n.labels.get(key) if here else None
            for n, here in zip(self._nodes, self._exists, strict=True)
        ]

    def _term(self, term: PodTerm) -> AffinityTerm:
        found = self._terms.get(term)
        if found is None:
            found = self._terms[term] = AffinityTerm(term, self._values(term.key))
            for namespace in ("*",) if term.all_namespaces else term.namespaces:
                self._matchable[namespace].append(found)
        return found

    def _register_anti_affinity(self, term: PodTerm) -> None:
        found = self._term(term)
        for namespace in ("*",) if term.all_namespaces else term.namespaces:
            if found not in self._repelling[namespace]:
                self._repelling[namespace].append(found)

    def _spread_state(self, pod: Pod, spread: SpreadConstraint) -> SpreadState:
        keys = tuple((k, pod.labels[k]) for k in spread.label_keys if k in pod.labels)
        limits = (pod.shape.node_selector, pod.shape.node_terms) if spread.honors_affinity else ()
        tolerated = pod.shape.tolerations if spread.honors_taints else ()
        identity = (spread, pod.namespace, keys, limits, tolerated)
        found = self._spread.get(identity)
        if found is None:
            selector = spread.selector
            if keys:
                selector = Selector(
                    labels=(*selector.labels, *keys), expressions=selector.expressions
                )
            probe = pod.shape if spread.honors_affinity else PodShape(tolerations=tolerated)
            values = [
                value
                if value is not None and not node_mismatch(n, probe, taints=spread.honors_taints)
                else None
                for value, n in zip(self._values(spread.key), self._nodes, strict=True)
            ]
            members = Counter(v for v in values if v is not None)
            found = SpreadState(spread, selector, values, DomainCounts(), members)
            for value in values:
                if value is not None:
                    found.tally.add_domain(value)
            self._spread[identity] = found
            self._spread_in[pod.namespace].append(found)
        return found

    def profile(self, pod: Pod) -> PodProfile:
        """Return the cached scheduling properties that a pod shares with similar pods."""
        identity = (pod.namespace, id(pod.labels), pod.shape)
        found = self._profiles.get(identity)
        if found is not None:
            return found
        namespace, labels, shape = pod.namespace, pod.labels, pod.shape
        spreads = [
            (s, s.selector.matches(labels))
            for s in (self._spread_state(pod, spread) for spread in shape.spread)
        ]
        found = self._profiles[identity] = PodProfile(
            shape=shape,
            matched=[
                t
                for t in (*self._matchable[namespace], *self._matchable["*"])
                if t.term.selector.matches(labels)
            ],
            affinity=[self._term(t) for t in shape.affinity],
            anti_affinity=[self._term(t) for t in shape.anti_affinity],
            repelled_by=[
                t
                for t in (*self._repelling[namespace], *self._repelling["*"])
                if t.term.selector.matches(labels)
            ],
            spreads=spreads,
            counted_by=[s for s in self._spread_in[namespace] if s.selector.matches(labels)],
            eligible=self._eligible_nodes(shape),
        )
        return found

    def _eligible_nodes(self, shape: PodShape) -> bytes:
        key = (shape.node_selector, shape.node_terms, shape.tolerations)
        found = self._eligible.get(key)
        if found is None:
            found = bytes(not node_mismatch(n, shape) for n in self._nodes)
            self._eligible[key] = found
        return found
