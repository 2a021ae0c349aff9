"""Predicts the effect of the limits that concurrent drains share, for the plan's estimate."""

from collections import Counter, defaultdict

from pawl.core.drain.planning.move_plan import MovePlan
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.settings.pace import Pace


def drain_intervals(plan: MovePlan, state: ClusterState, pace: Pace) -> dict[str, float]:
    """Return, by pool, the shortest sustainable interval in seconds between two drains.

    Each move occupies a slot of the cluster, of its workload and of each dependency. The busiest of
    these limits determines the interval, regardless of the number of concurrent drains.
    """
    workloads = {w.key: w for w in plan.workloads}
    drained = (state.node(name) for wave in plan.waves for name in wave.old)
    pools = {node.name: state.pool_of(node) for node in drained if node}
    busy: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    for move in (m for m in plan.moves if m.source in pools):
        workload = workloads[move.workload]
        limits = {"cluster": plan.max_concurrent_starts, workload.key: workload.max_concurrent}
        limits |= {f"clients of {d}": pace.clients(plan.clients[d]) for d in workload.dependencies}
        for name, limit in limits.items():
            busy[pools[move.source]][name] += workload.seconds / max(1, limit)
    sizes = Counter(pools.values())
    return {pool: max(seconds.values()) / sizes[pool] for pool, seconds in busy.items()}


def spare_nodes(facts: Workloads, state: ClusterState) -> dict[str, int]:
    """Return, by node, how many average nodes its pool and zone have the capacity to drain at once.
    This approximates `DrainState.capacity_blocker`."""
    groups = {n.name: (state.pool_of(n), n.zone) for n in state.nodes}
    total: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    used: dict[tuple[str, str], Counter[str]] = defaultdict(Counter)
    for node in (n for n in facts.nodes if n.name in groups):
        total[groups[node.name]].update(cpu=node.cpu, memory=node.memory, pods=node.pods)
    for pod in (p for p in facts.pods if p.node in groups and not p.finished):
        used[groups[pod.node]].update(cpu=pod.shape.cpu, memory=pod.shape.memory, pods=1)
    spare = {}
    for group, size in Counter(groups.values()).items():
        shares = [used[group][name] / amount for name, amount in total[group].items() if amount]
        spare[group] = max(1, int(size * (1 - max(shares, default=0.0))))
    return {name: spare[group] for name, group in groups.items()}
