"""Finds the cycles in a dependency graph, and the depth of each node in it.

Workloads in a cycle form one group (a strongly connected component), and the graph of groups is
acyclic. A group's level is the length of its longest chain of dependencies, so every dependency has
a lower level than its clients.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping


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
    first."""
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
