"""The number of machines in each pool, before and after a run."""

from __future__ import annotations

from collections import Counter

from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState
from pawl.core.model.plan import Plan


def pool_sizes(state: ClusterState) -> dict[str, int]:
    """Return the number of machines in each node pool. Groups maintain their own size, so their
    machines do not count."""
    pools = {n.host or n.name: state.pool_of(n) for n in state.nodes}
    pools = {host: pool for host, pool in pools.items() if pool != CONTROL_PLANE_POOL}
    pools |= {a.host: CONTROL_PLANE_POOL for a in state.api_servers}
    return dict(
        sorted(Counter(p for h, p in pools.items() if not machines.group_of(state, h)).items())
    )


def shrunken_pools(plan: Plan, state: ClusterState) -> list[str]:
    """Return a message for each node pool that has fewer machines than it had when the plan was
    made."""
    current = pool_sizes(state)
    return [
        f"Pool {pool} has shrunk from {size} to {current.get(pool, 0)}."
        for pool, size in plan.source.pool_sizes.items()
        if current.get(pool, 0) < size and plan.target.pool in ("", pool)
    ]
