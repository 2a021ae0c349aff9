"""Groups the workloads on nodes that are drained together into tiers, and predicts the duration."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from pawl.core.drain.planning import predicted_times
from pawl.core.drain.planning.methods import MethodChoice
from pawl.core.drain.planning.move_plan import Wave
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.settings.pace import Pace


def plan_waves(
    scope: MoveScope,
    decisions: Mapping[str, MethodChoice],
    placed: Collection[str],
    times: Mapping[str, predicted_times.MoveTimes],
    pace: Pace,
) -> Iterator[Wave]:
    """Yield each wave of the scenario. `placed` has the keys of the pods that can move.

    Tiers move one after another. A tier takes as long as its slowest workload, or as long as all
    its pods need under the limit on concurrent pod starts.
    """
    existing, cap = {n.name for n in scope.facts.nodes}, pace.starts(len(placed))
    for (a, b), wave in zip(scope.scenario.waves(), scope.waves, strict=True):
        counts = {key: n for key in wave if (n := sum(p.key in placed for p in wave[key]))}
        tiers = _tiers(scope, counts)
        ready_at: dict[str, float] = {}
        clock = end = 0.0
        for tier in tiers:
            needed = (d for key in tier for d in scope.dependencies[key] if d in ready_at)
            clock = max([clock, *(ready_at[d] + pace.settle for d in needed)])
            for key in tier:
                clients = (pace.clients(scope.clients[d]) for d in scope.dependencies[key])
                limit = min(cap, decisions[key].max_concurrent, *clients)
                ready_at[key] = clock + math.ceil(counts[key] / limit) * times[key].seconds
            throttled = clock + sum(counts[key] * times[key].seconds for key in tier) / cap
            clock = max(throttled, *(ready_at[key] for key in tier))
            end = max(end, clock, *(clock + times[key].gone - times[key].seconds for key in tier))
        # A node attaches its volumes one at a time.
        volumes = sum(len(p.claims) for key in counts for p in wave[key])
        per_node = math.ceil(volumes / max(1, len(scope.remaining_nodes) + b))
        end = max(end, per_node * predicted_times.ATTACH_SECONDS)
        new = tuple(n.name for n in scope.scenario.new[a:b])
        boot = 0.0 if existing.issuperset(new) else predicted_times.BOOT_SECONDS
        yield Wave(
            old=scope.scenario.old[a:b],
            new=new,
            moves=sum(counts.values()),
            move_seconds=end,
            seconds=boot + predicted_times.MACHINE_REMOVAL_SECONDS + end,
            tiers=tiers,
        )


def _tiers(scope: MoveScope, moving: Collection[str]) -> tuple[tuple[str, ...], ...]:
    """Put each workload after all earlier categories and after its dependencies that also move.

    `moving` must be in move order. Dependencies are followed through workloads that do not move,
    iteratively because chains can be long. Workloads in one cycle do not wait for each other.
    """
    tiers: dict[int, list[str]] = defaultdict(list)
    next_tier: dict[str, int] = {}  # the first tier in which a workload's clients may move
    first_of_rank: dict[int, int] = {}
    for key in moving:
        first, stack = first_of_rank.setdefault(scope.positions[key].rank, len(tiers)), [key]
        while stack:
            position = scope.positions[stack[-1]]
            after = [a for a in position.after if a not in position.group]
            if unknown := [a for a in after if a not in next_tier]:
                stack += unknown
            else:
                next_tier[stack.pop()] = max((next_tier[a] for a in after), default=0)
        tier = max(first, next_tier[key])
        tiers[tier].append(key)
        next_tier[key] = tier + 1
    return tuple(tuple(tiers[i]) for i in sorted(tiers))
