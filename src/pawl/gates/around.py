"""Evaluate metric checks for an upgrade performed by another tool, without pausing it."""

from __future__ import annotations

import math
from collections.abc import Sequence

from pawl.gates.gate_watch import LATELY, Gating, excused
from pawl.gates.measurements import Situation
from pawl.measure.reading import Judgement, sum_up
from pawl.model.facts.cluster import ClusterState


def turned(states: Sequence[ClusterState]) -> dict[str, float]:
    """Return the nodes that were added or changed kubelet version since the first cluster state.

    Each node name maps to the Unix time at which the change was first observed.
    """
    initial = {n.name: n.kubelet for n in states[0].nodes}
    found: dict[str, float] = {}
    for state in states[1:]:
        for node in state.nodes:
            if node.kubelet and node.kubelet != initial.get(node.name):
                found.setdefault(node.name, state.taken_at)
    return found


async def judge_around(gating: Gating, states: Sequence[ClusterState], now: float) -> Judgement:
    """Compare the metrics of upgraded nodes with those of all other nodes.

    Args:
        states: Observed cluster states, oldest first. Nodes that changed since the first state
            count as upgraded.
        now: The current Unix time.
    """
    first, last = states[0], states[-1]
    upgraded_at = turned(states)
    new = frozenset(upgraded_at)
    until = {name: at + LATELY for name, at in upgraded_at.items()}
    until |= {n.name: math.inf for n in last.nodes if n.unschedulable or not n.ready}
    scope = Situation(
        new=new,
        old=frozenset(n.name for n in first.nodes) - new,
        since=min(upgraded_at.values(), default=first.taken_at),
        begun=first.taken_at,
        now=now,
        excused=excused(last, until),
        turned=upgraded_at,
    )
    data = await gating.measurer.measure(scope)
    results = await gating.judge(data.sides)
    return sum_up([*results, *data.rules], at=now, since=scope.since, errors=data.errors)
