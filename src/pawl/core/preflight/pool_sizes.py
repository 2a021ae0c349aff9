"""The number of machines in each pool, before and after a run."""

from __future__ import annotations

from collections import Counter

from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState
from pawl.core.model.plan import Plan


def pool_sizes(state: ClusterState) -> dict[str, int]:
    """Return the number of machines in each node pool. A machine and its unfinished replacement
    count as one."""
    pools = {n.host or n.name: state.pool_of(n) for n in state.nodes}
    pools = {host: pool for host, pool in pools.items() if pool != CONTROL_PLANE_POOL}
    pools |= {a.host: CONTROL_PLANE_POOL for a in state.api_servers}
    replaced = markers.predecessors(state)
    counted = (pool for host, pool in pools.items() if replaced.get(host) not in pools)
    return dict(sorted(Counter(counted).items()))


def shrunken_pools(plan: Plan, state: ClusterState) -> list[str]:
    """Return a message for each node pool that has fewer machines than it had when the plan was
    made."""
    current = pool_sizes(state)
    return [
        f"Pool {pool} has shrunk from {size} to {current.get(pool, 0)}."
        for pool, size in plan.source.pool_sizes.items()
        if current.get(pool, 0) < size and plan.target.pool in ("", pool)
    ]


def shrinkage_blocker(plan: Plan, state: ClusterState) -> str | None:
    """Return an error message if the run removed machines and left a node pool smaller than before,
    which means that the run has not succeeded.

    A run that removes no machine cannot be the cause, so an autoscaler does not fail it.
    """
    removes = any(s.action.REMOVES_MACHINE for s in plan.steps)
    if not removes or not (shrunken := shrunken_pools(plan, state)):
        return None
    return (
        f"{' '.join(shrunken)} Add the missing machines and run `pawl resume`. If the smaller size "
        "is intended, end the run with `pawl abort`, which keeps the new versions."
    )
