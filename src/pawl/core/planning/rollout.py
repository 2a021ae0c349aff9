"""Plans the order and concurrency of the steps that change the nodes of a pool.

    nodes = rollout_order(draft, nodes)
    add_steps(nodes[0])  # the canary, followed by its soak
    roll_out(draft, "nodes/1.37.0/default", nodes[1:], add_steps)

The first node of each zone depends on all nodes of the previous zone, and the other nodes of the
zone depend only on that first node. The number of dependencies is therefore linear in the number of
nodes. Within a zone, each step's `Slot` limits the concurrency at run time.
"""

from collections.abc import Callable, Sequence
from itertools import groupby

from msgspec import UNSET

from pawl.core.drain.planning.forecast import DrainForecast
from pawl.core.model.facts import edits, markers, stacked
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, Node
from pawl.core.model.rollout import LimitSetting, PoolConcurrency, Slot
from pawl.core.model.settings.policy import resolve_node_count
from pawl.core.planning.draft import Draft


def rollout_order(draft: Draft, nodes: Sequence[Node]) -> list[Node]:
    """Return the nodes in the order in which to change them. Workers are grouped by zone.

    Nodes that an interrupted step left cordoned come first. Nodes that an operator cordoned come
    last, because they receive no pods and would be useless as canaries. The etcd leader comes late,
    and a node whose restart releases the virtual IP comes last, so that leadership and the address
    each move only once.
    """
    state = draft.state

    def priority(node: Node) -> tuple[bool, ...]:
        if markers.is_cordoned_by_pawl(node):
            return (False,)
        holds = state.holds_address(node.host) and bool(stacked.static_pods_of(node.host, state))
        return True, holds, edits.is_leader(state, node.host), node.unschedulable

    ordered = sorted(nodes, key=lambda n: (priority(n), n.name))
    if any(state.api_server(n.host) for n in nodes):
        return ordered
    zones = dict.fromkeys(n.zone for n in sorted(nodes, key=lambda n: (priority(n), n.zone)))
    position = {zone: index for index, zone in enumerate(zones)}
    return sorted(ordered, key=lambda n: position[n.zone])


def roll_out(
    draft: Draft,
    name: str,
    nodes: Sequence[Node],
    add_steps: Callable[[Node], None],
    setting: LimitSetting = "max_unavailable",
) -> None:
    """Add the steps that change these nodes, one zone at a time and several nodes at once.

    Later steps of the plan wait for all of the nodes. Control plane nodes, and the nodes of a pool
    whose limit is 1, are changed strictly in order.

    Args:
        draft: The plan under construction.
        name: A name for the rollout that is unique within the plan.
        nodes: Nodes of one pool, as returned by `rollout_order`, without the canary.
        add_steps: Adds the steps for one node to the draft. These steps run in sequence.
        setting: The setting in `policy.limits` that limits the concurrency.
    """
    limit = _record_limit(draft, nodes, setting) if nodes else 1
    if limit == 1:
        for node in nodes:
            add_steps(node)
        return
    moves = draft.moves or DrainForecast()
    groups = [g for g in moves.node_groups if g.limit < limit]
    interval = moves.drain_intervals.get(draft.state.pool_of(nodes[0]), 0.0)
    positions = {node.name: position for position, node in enumerate(nodes, 1)}

    def add_node(node: Node, after: tuple[str, ...], peers: int) -> tuple[str, ...]:
        workloads = {g.workload: g.limit for g in groups if node.name in g.nodes}
        spare = moves.spare_nodes.get(node.name, limit)
        draft.slot = Slot(
            rollout=name,
            node=node.name,
            limit=limit,
            workloads=workloads,
            spare=spare if spare < limit else UNSET,
        )
        # Concurrent drains take turns. The position bounds their number during the ramp-up.
        concurrent = min(peers, limit, spare, positions[node.name], *workloads.values())
        draft.min_drain_seconds = round(concurrent * interval) if concurrent > 1 else 0.0
        draft.frontier = after
        add_steps(node)
        draft.slot, draft.min_drain_seconds = None, 0.0
        return draft.frontier

    for _, (first, *others) in groupby(nodes, key=lambda n: n.zone):
        after_first = add_node(first, draft.frontier, 1)
        last_steps = [step for node in others for step in add_node(node, after_first, len(others))]
        draft.frontier = tuple(dict.fromkeys(last_steps)) or after_first


def roll_back_pools(
    draft: Draft, name: str, nodes: Sequence[Node], add_steps: Callable[[Node], None]
) -> None:
    """Add the steps of a rollback for nodes of any pool, with the concurrency of an upgrade.

    There is no canary, because the cluster ran the version before. Nodes that are NotReady or that
    pawl left cordoned go first, then the workers, and then the control plane.
    """
    pools: dict[str, list[Node]] = {}
    for node in rollout_order(draft, nodes):
        if markers.is_cordoned_by_pawl(node) or not node.ready:
            add_steps(node)
        else:
            pools.setdefault(draft.state.pool_of(node), []).append(node)
    for pool in sorted(pools, key=lambda p: (p == CONTROL_PLANE_POOL, p)):
        roll_out(draft, f"{name}/{pool}", rollout_order(draft, pools[pool]), add_steps)


def _record_limit(draft: Draft, nodes: Sequence[Node], setting: LimitSetting) -> int:
    """Return the concurrency limit of the nodes' pool, and record it for the plan's summary."""
    pool = draft.state.pool_of(nodes[0])
    if pool == CONTROL_PLANE_POOL or draft.target.confirm_nodes:
        return 1
    size = sum(draft.state.pool_of(n) == pool for n in draft.state.nodes)
    value = draft.config.policy.limits.for_pool(pool, setting)
    limit = resolve_node_count(value, size)
    zones = tuple(dict.fromkeys(n.zone for n in nodes)) if any(n.zone for n in nodes) else ()
    concurrency = PoolConcurrency(
        pool=pool, size=size, setting=setting, value=str(value), limit=limit, zones=zones
    )
    draft.concurrency.setdefault(pool, concurrency)
    return limit
