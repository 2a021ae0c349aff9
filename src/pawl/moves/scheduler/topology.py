"""Evaluates inter-pod affinity, anti-affinity and topology spread for the scheduler simulation.

Each rule is compiled once for all nodes. After that, adding or removing a pod updates a few
counters, and checking a node takes a few lookups. Pods that all rules treat alike share a
`Profile`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from pawl.workloads.admission import admits
from pawl.workloads.facts import Node, Pod, PodTerm, Selector, Shape, Spread


class Tally:
    """The number of matching pods in each topology domain, with fast access to the minimum."""

    __slots__ = ("_levels", "_low", "counts")

    def __init__(self) -> None:
        self.counts: dict[str, int] = {}
        self._levels: Counter[int] = Counter()
        self._low = 0

    def domain(self, value: str) -> None:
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
    def low(self) -> int:
        """The pod count of the emptiest domain, or 0 if there are no domains."""
        if not self.counts:
            return 0
        while not self._levels[self._low]:
            self._low += 1
        return self._low


@dataclass(slots=True, eq=False)
class Term:
    """An affinity or anti-affinity term, with pod counts by topology domain.

    `values` is the domain of each node. `match` counts the pods that the term selects, and `bear`
    counts the pods that declare it as an anti-affinity.
    """

    term: PodTerm
    values: list[str | None]
    match: dict[str, int] = field(default_factory=dict)
    bear: dict[str, int] = field(default_factory=dict)


@dataclass(slots=True, eq=False)
class Spreading:
    spread: Spread
    selector: Selector
    values: list[str | None]
    """The topology domain of each node, or None if the constraint ignores the node."""
    tally: Tally
    members: Counter[str]
    """The number of nodes in each domain."""


@dataclass(slots=True, eq=False)
class Profile:
    """The scheduling properties shared by pods that differ only in their volume claims."""

    shape: Shape
    matched: list[Term]
    """The terms of any pod that select these pods."""
    near: list[Term]
    apart: list[Term]
    repels: list[Term]
    """The anti-affinity terms of any pod that select these pods."""
    spreads: list[tuple[Spreading, bool]]
    """The spread constraints of these pods, each with whether it selects the pods themselves."""
    counted: list[Spreading]
    """The spread constraints of any pod that count these pods."""
    eligible: bytes


class Topology:
    """The topology domains of all nodes, and the pod counts of every rule in each domain."""

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._here = [True] * len(nodes)
        self._terms: dict[PodTerm, Term] = {}
        self._repelling: dict[str, list[Term]] = defaultdict(list)
        self._matchable: dict[str, list[Term]] = defaultdict(list)
        self._spread: dict[tuple[object, ...], Spreading] = {}
        self._spread_in: dict[str, list[Spreading]] = defaultdict(list)
        self._profiles: dict[tuple[str, int, Shape], Profile] = {}
        self._eligible: dict[object, bytes] = {}

    def learn(self, pods: Iterable[Pod]) -> None:
        """Register the affinity and spread rules of all pods. Call this once, before adding
        pods."""
        for p in pods:
            for term in (*p.shape.affinity, *p.shape.anti_affinity):
                self._term(term)
            for term in p.shape.anti_affinity:
                self._repels(term)
            for s in p.shape.spread:
                self._spreading(p, s)

    def retire(self, i: int) -> None:
        """Remove the node with index `i` from all topology domains."""
        self._here[i] = False
        for s in self._spread.values():
            value, s.values[i] = s.values[i], None
            if value is not None:
                s.members[value] -= 1
                if not s.members[value]:
                    s.tally.drop(value)
        for t in self._terms.values():
            t.values[i] = None

    def count(self, profile: Profile, i: int, by: int) -> None:
        """Add `by` pods with this profile to node `i`. A negative number removes pods."""
        for t in profile.matched:
            if (value := t.values[i]) is not None:
                t.match[value] = t.match.get(value, 0) + by
        for t in profile.apart:
            if (value := t.values[i]) is not None:
                t.bear[value] = t.bear.get(value, 0) + by
        for s in profile.counted:
            if (value := s.values[i]) is not None:
                s.tally.add(value, by)

    def objection(self, profile: Profile, i: int) -> str:
        """Return why a pod with this profile cannot run on node `i`, or "" if it can."""
        for t in profile.apart:
            value = t.values[i]
            if value is not None and t.match.get(value, 0) > 0:
                return f"violate its pod anti-affinity on {t.term.key}"
        for t in profile.repels:
            value = t.values[i]
            if value is not None and t.bear.get(value, 0) > 0:
                return f"violate the anti-affinity of an existing pod on {t.term.key}"
        if profile.near:
            first = all(not any(t.match.values()) for t in profile.near) and all(
                t in profile.matched for t in profile.near
            )
            for t in profile.near:
                value = t.values[i]
                if value is None or (not first and t.match.get(value, 0) <= 0):
                    return f"do not satisfy its pod affinity on {t.term.key}"
        for s, itself in profile.spreads:
            value = s.values[i]
            if value is None:
                return f"lack the topology spread label {s.spread.key}"
            low = s.tally.low if len(s.tally.counts) >= s.spread.min_domains else 0
            if s.tally.counts.get(value, 0) + itself - low > s.spread.max_skew:
                return f"would violate its topology spread constraint on {s.spread.key}"
        return ""

    def _values(self, key: str) -> list[str | None]:
        return [
            n.labels.get(key) if here else None
            for n, here in zip(self._nodes, self._here, strict=True)
        ]

    def _term(self, term: PodTerm) -> Term:
        found = self._terms.get(term)
        if found is None:
            found = self._terms[term] = Term(term, self._values(term.key))
            for namespace in ("*",) if term.everywhere else term.namespaces:
                self._matchable[namespace].append(found)
        return found

    def _repels(self, term: PodTerm) -> None:
        found = self._term(term)
        for namespace in ("*",) if term.everywhere else term.namespaces:
            if found not in self._repelling[namespace]:
                self._repelling[namespace].append(found)

    def _spreading(self, pod: Pod, spread: Spread) -> Spreading:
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
            probe = pod.shape if spread.honors_affinity else Shape(tolerations=tolerated)
            values = [
                value
                if value is not None and not admits(n, probe, taints=spread.honors_taints)
                else None
                for value, n in zip(self._values(spread.key), self._nodes, strict=True)
            ]
            members = Counter(v for v in values if v is not None)
            found = Spreading(spread, selector, values, Tally(), members)
            for value in values:
                if value is not None:
                    found.tally.domain(value)
            self._spread[identity] = found
            self._spread_in[pod.namespace].append(found)
        return found

    def profile(self, pod: Pod) -> Profile:
        """Return the cached scheduling profile of a pod."""
        identity = (pod.namespace, id(pod.labels), pod.shape)
        found = self._profiles.get(identity)
        if found is not None:
            return found
        namespace, labels, shape = pod.namespace, pod.labels, pod.shape
        spreads = [
            (s, s.selector.matches(labels))
            for s in (self._spreading(pod, spread) for spread in shape.spread)
        ]
        found = self._profiles[identity] = Profile(
            shape=shape,
            matched=[
                t
                for t in (*self._matchable[namespace], *self._matchable["*"])
                if t.term.selector.matches(labels)
            ],
            near=[self._term(t) for t in shape.affinity],
            apart=[self._term(t) for t in shape.anti_affinity],
            repels=[
                t
                for t in (*self._repelling[namespace], *self._repelling["*"])
                if t.term.selector.matches(labels)
            ],
            spreads=spreads,
            counted=[s for s in self._spread_in[namespace] if s.selector.matches(labels)],
            eligible=self._admitting(shape),
        )
        return found

    def _admitting(self, shape: Shape) -> bytes:
        key = (shape.node_selector, shape.node_terms, shape.tolerations)
        found = self._eligible.get(key)
        if found is None:
            found = bytes(not admits(n, shape) for n in self._nodes)
            self._eligible[key] = found
        return found
