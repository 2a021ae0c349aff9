"""Orders workloads for moving: infrastructure first, and dependencies before their clients.

Workloads in a dependency cycle share a tier. Within a cycle, the weakest dependencies are dropped
until the rest can be sorted, so that order is best effort.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from pawl.core.drain.inventory.dependency_graph import Edge
from pawl.core.drain.inventory.facts import FrozenStruct
from pawl.core.drain.planning.graph_algorithms import (
    levels,
    propagate_ranks,
    strongly_connected_components,
)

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
