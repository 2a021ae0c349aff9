"""Evaluate metric checks for an upgrade performed by another tool, without pausing it."""

from __future__ import annotations

import math
from collections.abc import Sequence

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.verification import MetricEvaluation
from pawl.core.verify.analysis.results import summarize_results
from pawl.core.verify.analysis.rules import ALERT_GRACE_SECONDS
from pawl.core.verify.checks.collector import ComparisonScope
from pawl.core.verify.checks.monitor import MetricCheckSetup, alert_grace_deadlines


def upgraded_nodes(states: Sequence[ClusterState]) -> dict[str, float]:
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


async def evaluate_external_upgrade(
    setup: MetricCheckSetup, states: Sequence[ClusterState], now: float
) -> MetricEvaluation:
    """Compare the metrics of upgraded nodes with those of all other nodes.

    Args:
        states: Observed cluster states, oldest first. Nodes that changed since the first state
            count as upgraded.
        now: The current Unix time.
    """
    first, last = states[0], states[-1]
    upgraded_at = upgraded_nodes(states)
    new = frozenset(upgraded_at)
    until = {name: at + ALERT_GRACE_SECONDS for name, at in upgraded_at.items()}
    until |= {n.name: math.inf for n in last.nodes if n.unschedulable or not n.ready}
    scope = ComparisonScope(
        new=new,
        old=frozenset(n.name for n in first.nodes) - new,
        since=min(upgraded_at.values(), default=first.taken_at),
        begun=first.taken_at,
        now=now,
        alerts_expected_until=alert_grace_deadlines(last, until),
        upgraded_at=upgraded_at,
    )
    data = await setup.collector.collect(scope)
    results = await setup.evaluator(data.comparisons)
    return summarize_results([*results, *data.rules], at=now, since=scope.since, errors=data.errors)
