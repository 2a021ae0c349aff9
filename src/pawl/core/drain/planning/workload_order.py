"""Orders workloads for moving: infrastructure first, and dependencies before their clients.

Workloads in a dependency cycle share a tier. Within a cycle, the weakest dependencies are dropped
until the rest can be sorted, so that order is best effort.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from pawl.core.drain.inventory.dependency_graph import Edge
from pawl.core.model.kube.facts import FrozenStruct

PRUNE_DIVISOR = 10
"""To break dependency cycles, each round drops the weakest 1/N of the edges in cycles, where N is
this value. Dropping one at a time would be slow: each round searches the whole graph, and 100 fully
connected workloads have 9,900 edges."""


class Position(FrozenStruct, frozen=True, kw_only=True):
    """The position of a workload in the order in which drains move workloads.

    Attributes:
        rank: Its category, from network infrastructure (0) to monitoring.
        tier: Its position in the overall order, from 0.
        inner: Its position within its dependency cycle.
        group: The workloads in that cycle, or only this workload if there is no cycle.
        after: The workloads that must move first.
    """

    rank: int
    tier: int
    inner: int
    group: tuple[str, ...]
    after: tuple[str, ...]


def order_workloads(
    workloads: Iterable[str], edges: Iterable[Edge], ranks: Mapping[str, int]
) -> dict[str, Position]:
    """Return every workload's position in the order in which drains move workloads, sorted by that
    position.

    `ranks` is the category of each workload, and `edges` are the dependencies.
    """
    keys = sorted(workloads)
    known = set(keys)
    known_edges = [e for e in edges if e.client in known and e.dependency in known]
    providers: dict[str, list[str]] = defaultdict(list)
    for e in known_edges:
        providers[e.client].append(e.dependency)
    groups = strongly_connected_components(keys, providers)
    level = levels(groups, providers)
    rank = propagate_ranks(ranks, groups, providers)
    group_of = {m: g for g in groups for m in g}
    inner: dict[str, int] = dict.fromkeys(keys, 0)
    after: dict[str, list[str]] = defaultdict(list)
    inside: dict[tuple[str, ...], list[Edge]] = defaultdict(list)
    for e in known_edges:
        if group_of[e.client] is group_of[e.dependency]:
            inside[group_of[e.client]].append(e)
        else:
            after[e.client].append(e.dependency)
    for group, cycle_edges in inside.items():
        kept = _break_cycles(group, cycle_edges)
        for e in kept:
            after[e.client].append(e.dependency)
        below: dict[str, list[str]] = defaultdict(list)
        for e in kept:
            below[e.client].append(e.dependency)
        inner.update(levels(strongly_connected_components(group, below), below))
    steps = sorted({(rank[k], level[k]) for k in keys})
    tier = {step: i for i, step in enumerate(steps)}
    placed = {
        k: Position(
            rank=rank[k],
            tier=tier[rank[k], level[k]],
            inner=inner[k],
            group=group_of[k],
            after=tuple(sorted(after[k])),
        )
        for k in keys
    }
    return dict(sorted(placed.items(), key=lambda x: (x[1].tier, x[1].group, x[1].inner, x[0])))


def _break_cycles(group: tuple[str, ...], edges: list[Edge]) -> list[Edge]:
    """Break the cycles in the workload dependency graph by removing their weakest edges, and return
    the remaining edges."""
    kept = sorted(edges, key=lambda e: (-e.strength, e.client, e.dependency))
    while True:
        providers: dict[str, list[str]] = defaultdict(list)
        for e in kept:
            providers[e.client].append(e.dependency)
        cycle = {
            m: i for i, g in enumerate(strongly_connected_components(group, providers)) for m in g
        }
        cyclic = [i for i, e in enumerate(kept) if cycle[e.client] == cycle[e.dependency]]
        if not cyclic:
            return kept
        worst = set(cyclic[-1 - len(cyclic) // PRUNE_DIVISOR :])
        kept = [e for i, e in enumerate(kept) if i not in worst]


def strongly_connected_components(
    nodes: Iterable[str], dependencies: Mapping[str, Iterable[str]]
) -> list[tuple[str, ...]]:
    """Return the strongly connected components of a dependency graph, with dependencies before
    their dependents (Tarjan's algorithm)."""
    index: dict[str, int] = {}
    low: dict[str, int] = {}
    stack: list[str] = []
    on_stack: set[str] = set()
    found: list[tuple[str, ...]] = []
    for root in nodes:
        if root in index:
            continue
        work = [(root, iter(sorted(dependencies.get(root, ()))))]
        index[root] = low[root] = len(index)
        stack.append(root)
        on_stack.add(root)
        while work:
            node, rest = work[-1]
            for nxt in rest:
                if nxt not in index:
                    index[nxt] = low[nxt] = len(index)
                    stack.append(nxt)
                    on_stack.add(nxt)
                    work.append((nxt, iter(sorted(dependencies.get(nxt, ())))))
                    break
                if nxt in on_stack:
                    low[node] = min(low[node], index[nxt])
            else:
                work.pop()
                if work:
                    low[work[-1][0]] = min(low[work[-1][0]], low[node])
                if low[node] == index[node]:
                    group: list[str] = []
                    while True:
                        member = stack.pop()
                        on_stack.discard(member)
                        group.append(member)
                        if member == node:
                            break
                    found.append(tuple(sorted(group)))
    return found


def levels(
    groups: list[tuple[str, ...]], dependencies: Mapping[str, Iterable[str]]
) -> dict[str, int]:
    """Return the level of every node in a dependency graph: 0 without dependencies, otherwise one
    more than its highest dependency. `groups` are the strongly connected components, dependencies
    first.

    Workloads in a cycle form one group (a strongly connected component), and the graph of groups is
    acyclic. A group's level is the length of its longest chain of dependencies, so every dependency
    has a lower level than its clients.
    """
    group_of = {member: i for i, group in enumerate(groups) for member in group}
    level: list[int] = []
    for i, group in enumerate(groups):
        below = {group_of[p] for member in group for p in dependencies.get(member, ())} - {i}
        level.append(1 + max((level[b] for b in below), default=-1))
    return {member: level[i] for i, group in enumerate(groups) for member in group}


def propagate_ranks(
    ranks: Mapping[str, int],
    groups: list[tuple[str, ...]],
    dependencies: Mapping[str, Iterable[str]],
) -> dict[str, int]:
    """Adjust the drain order so that a dependency never moves later than the workloads that use it.

    Each group gets the lowest rank among its members and its dependents. Sorting by (rank, level)
    then puts dependencies first.
    """
    group_of = {member: i for i, group in enumerate(groups) for member in group}
    rank = [min(ranks[m] for m in group) for group in groups]
    for i in range(len(groups) - 1, -1, -1):
        for member in groups[i]:
            for p in dependencies.get(member, ()):
                below = group_of[p]
                rank[below] = min(rank[below], rank[i])
    return {member: rank[i] for i, group in enumerate(groups) for member in group}
