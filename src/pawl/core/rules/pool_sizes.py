"""The number of machines in each pool, before and after a run."""

from collections import Counter

from pawl.core.model.actions.groups import GroupAction
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState
from pawl.core.model.facts.groups import Group
from pawl.core.model.plan import Plan

_GROUP = " (group)"
"""Distinguishes a group from a pool of the same name that is upgraded in place."""


def pool_sizes(state: ClusterState) -> dict[str, int]:
    """Return the number of machines in each node pool and in each machine group."""
    pools = {n.host or n.name: state.pool_of(n) for n in state.nodes}
    pools = {host: pool for host, pool in pools.items() if pool != CONTROL_PLANE_POOL}
    pools |= {a.host: CONTROL_PLANE_POOL for a in state.api_servers}
    sizes = Counter(p for h, p in pools.items() if not machines.group_of(state, h))
    return dict(sorted((dict(sizes) | {_key(g): _joined(state, g) for g in state.groups}).items()))


def planned_size(plan: Plan, group: Group) -> int:
    """Return the number of machines that a group had when the plan was made."""
    return plan.source.pool_sizes.get(_key(group), group.size)


def _key(group: Group) -> str:
    return group.name + _GROUP


def _joined(state: ClusterState, group: Group) -> int:
    """Return how many of a group's machines have joined the cluster, without pawl's surges."""
    sizes = (p.size for p in state.progress if p.group == group.name and p.replacements)
    joined = sum(bool(machines.running_version(state, group.role, m.name)) for m in group.active)
    return min(joined, next(sizes, group.size))


def missing_machines_blocker(plan: Plan, state: ClusterState) -> str | None:
    """Return an error message if a group that the plan replaces has lost machines, or None. An
    autoscaler may lower the desired size of a worker group."""
    replaced = {s.action.group for s in plan.steps if isinstance(s.action, GroupAction)}
    for group in (g for g in state.groups if g.name in replaced):
        planned = plan.source.pool_sizes.get(_key(group), 0)
        expected = min(planned, group.size) if group.role == "worker" else planned
        if (joined := _joined(state, group)) < expected:
            return f"group {group.name} has only {joined} of {expected} machines in the cluster."
    return None


def shrunken_pools(plan: Plan, state: ClusterState) -> list[str]:
    """Return a message for each node pool that has fewer machines than it had when the plan was
    made."""
    current = pool_sizes(state)
    return [
        f"Pool {pool} has shrunk from {size} to {current.get(pool, 0)}."
        for pool, size in plan.source.pool_sizes.items()
        if current.get(pool, 0) < size and plan.target.pool in ("", pool.removesuffix(_GROUP))
    ]
