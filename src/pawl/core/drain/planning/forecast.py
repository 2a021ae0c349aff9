"""Predicts the obstacles and durations of the node drains in an upgrade, before it is planned.

An obstacle that pawl can resolve produces a warning and possibly a temporary change. Any other
obstacle blocks the plan until an operator acts.

The prediction drains one node at a time. When nodes are replaced, each new node is
added first and all old nodes are cordoned. In an in-place upgrade each node is uncordoned
afterward, so pods that fit nowhere else wait for it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence

import msgspec

from pawl.core.drain.inventory.constraints import PASSIVE_METHODS
from pawl.core.drain.planning.denied_evictions import denied_evictions, stalled_operators
from pawl.core.drain.planning.local_data import unknown_storage
from pawl.core.drain.planning.lost_daemonsets import lost_daemonsets
from pawl.core.drain.planning.move_plan import MovePlan, WorkloadPlan
from pawl.core.drain.planning.node_groups import NodeGroup, node_groups
from pawl.core.drain.planning.obstacles import Obstacle
from pawl.core.drain.planning.planner import plan_pod_moves
from pawl.core.drain.planning.predicted_times import (
    ELECTION_SECONDS,
    SWITCHOVER_SECONDS,
    predict_move_times,
)
from pawl.core.drain.planning.restart_rules import update_stops_all_pods
from pawl.core.drain.planning.scenario import (
    Scenario,
    is_only_node,
    replace_all,
    upgrade_in_place,
)
from pawl.core.drain.planning.service_endpoints import excluded_node_obstacles, service_endpoints
from pawl.core.drain.planning.shared_limits import drain_intervals, spare_nodes
from pawl.core.drain.planning.spread import current_spread
from pawl.core.drain.planning.stationary import Stationary, find_stationary
from pawl.core.model.actions.spread import Spread
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.facts import machines
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState, Unread
from pawl.core.model.facts.markers import CORDON, is_cordoned_by_pawl
from pawl.core.model.findings import Code, Severity, Subject
from pawl.core.model.kube.facts import ZONE, Workloads
from pawl.core.model.planned_change import PlannedChange
from pawl.core.model.settings.hooks import HookConfig
from pawl.core.model.settings.pace import Pace
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.model.version_table import UNHEALTHY_EVICTION_SINCE, WIDE_NODE_SKEW_SINCE
lazy from pawl.core.model.plan import Target

NODE_PORT_CONTROLLER = "aws-load-balancer-controller"
"""The image of a controller that also sends the traffic of Ingresses to NodePort Services."""


class DrainForecast(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted obstacles and durations of the drains in an upgrade.

    Attributes:
        drain_seconds: By node, the time until its pods have terminated and their replacements are
            Ready.
        drain_intervals: By pool, the seconds between drains that the limits on pod moves allow.
        spare_nodes: By node, the concurrent drains that the capacity of its pool and zone allows.
        unhealthy: The workloads with pods that are not Ready, each with the Services that select
            it.
        downtime: The expected outages, without the time for which a pod waits for its node.
        undrained: The outages if a node that is not drained reboots, restarts containerd or gets a
            new kubelet.
        stationary: The outages if a drained node reboots, restarts containerd or is deleted.
        unbalanced: The outages if a drained node leaves the Service load balancers.
        spread: The current spread of the workloads that the drains move.
        add_on_downtime: The outages if an add-on gets another version.
        node_groups: The groups of nodes that must not all be drained at once.
        obstacles: The obstacles that become findings of the plan.
        unread: The resource lists that could not be read. If there are any, all other fields are
            empty.
        unread_objects: Individual objects that could not be read and were ignored.
    """

    drain_seconds: dict[str, float] = {}
    drain_intervals: dict[str, float] = {}
    spare_nodes: dict[str, int] = {}
    unhealthy: dict[str, tuple[str, ...]] = {}
    downtime: tuple[AnnouncedDowntime, ...] = ()
    undrained: tuple[AnnouncedDowntime, ...] = ()
    stationary: tuple[AnnouncedDowntime, ...] = ()
    unbalanced: tuple[AnnouncedDowntime, ...] = ()
    spread: tuple[Spread, ...] = ()
    add_on_downtime: tuple[AnnouncedDowntime, ...] = ()
    has_load_balancers: bool = False
    rolling_restarts: tuple[str, ...] = ()
    node_groups: tuple[NodeGroup, ...] = ()
    obstacles: tuple[Obstacle, ...] = ()
    temporary_changes: tuple[PlannedChange, ...] = ()
    unread: tuple[Unread, ...] = ()
    unread_objects: tuple[Unread, ...] = ()

    @property
    def is_available(self) -> bool:
        return not self.unread


def has_load_balancers(facts: Workloads) -> bool:
    """Return whether Service load balancers send traffic to the cluster's nodes."""
    types = {s.type for s in facts.services}
    images = (image for c in facts.controllers for image in c.shape.images)
    uses_node_ports = "NodePort" in types and any(NODE_PORT_CONTROLLER in i for i in images)
    return "LoadBalancer" in types or uses_node_ports


def nodes_to_drain(
    state: ClusterState, target: Target, hooks: Sequence[HookConfig] = ()
) -> tuple[str, ...]:
    """Return the nodes that are upgraded, are replaced or need requested maintenance.

    `hooks` must define the target's hooks, which can be limited to some pools.
    """
    in_place = (*nodes_to_upgrade(state, target), *_maintained(state, target, hooks))
    grouped = {n.name for n in state.nodes if machines.is_in_group(state, n)}
    return (*(n for n in dict.fromkeys(in_place) if n not in grouped), *_replaced(state, target))


def _replaced(state: ClusterState, target: Target) -> dict[str, bool]:
    """Return the nodes whose machines are replaced, and whether each successor is added first."""
    found = {}
    for group in state.groups if target.kubernetes else ():
        part = "nodes" if group.role == "worker" else group.role
        if part not in (target.only or ("nodes", "control-plane")):
            continue
        for machine in group.active:
            node = state.node_on(machine.name)
            if node is None or (part == "nodes" and not target.selects(group.name, node.name)):
                continue
            if machine.outdated or not machines.is_release(node.kubelet or "", target.kubernetes):
                found[node.name] = group.surges
    return found


def _maintained(state: ClusterState, target: Target, hooks: Sequence[HookConfig]) -> Iterator[str]:
    for node in state.nodes if target.maintains_nodes else ():
        host = state.host(node.host or node.name)
        changes_runtime = target.containerd and node.containerd not in ("", target.containerd)
        pool = host.maintenance_pool if host else "default"
        has_hook = any(hook.name in target.hooks and hook.applies_to(pool) for hook in hooks)
        is_due = has_hook or changes_runtime or (host is not None and target.reboots(host))
        if is_due and target.selects_node(node, state):
            yield node.name


def nodes_to_upgrade(state: ClusterState, target: Target) -> tuple[str, ...]:
    """Return the nodes whose kubelet version the upgrade changes."""
    if not target.kubernetes or (target.only and "nodes" not in target.only):
        return ()
    goal = Version.parse(target.kubernetes)
    versions = {n.name: Version.parse(n.kubelet) for n in state.nodes if n.kubelet}
    return tuple(
        n.name
        for n in state.nodes
        if versions.get(n.name) != goal and target.selects_node(n, state)
    )


def forecast_drains(
    facts: Workloads,
    state: ClusterState,
    target: Target,
    *,
    pace: Pace | None = None,
    eviction_timeout: float,
    hooks: Sequence[HookConfig] = (),
) -> DrainForecast:
    """Predict the obstacles and durations of draining the nodes that the upgrade changes.

    `eviction_timeout` is the number of seconds that a drain waits for one pod
    (policy.timeouts.eviction). See `nodes_to_drain` for `hooks`.
    """
    if facts.gaps:
        return DrainForecast(unread=facts.gaps)
    scenarios = list(_scenarios(facts, state, target, hooks))
    first, *others = (
        _forecast(
            facts,
            state,
            target,
            scenario,
            plan_pod_moves(facts, scenario, pace=pace, eviction_timeout=eviction_timeout),
            pace or Pace(),
        )
        for scenario in scenarios
    )
    forecast = _merged(first, others[0]) if others else first
    excluded = excluded_node_obstacles(
        facts,
        drained={name for scenario in scenarios for name in scenario.old},
        cordoned={n.name for n in state.nodes if n.unschedulable and not is_cordoned_by_pawl(n)},
        node_bound={o.workload for o in forecast.obstacles if o.code == Code.NODE_BOUND_POD},
    )
    # pawl cannot see the replicas of these systems, so any two nodes may have the only ones.
    unknown = unknown_storage(facts, facts.nodes)
    serial = (NodeGroup(f"storage system {d}", frozenset(nodes), 1) for d, nodes in unknown.items())
    return msgspec.structs.replace(
        forecast,
        obstacles=(*forecast.obstacles, *excluded),
        node_groups=(*forecast.node_groups, *serial),
    )


def _merged(in_place: DrainForecast, surged: DrainForecast) -> DrainForecast:
    """Combine the forecasts of a cluster in which only some nodes get a successor first."""
    downtime = {d.workload: d for d in surged.downtime}
    for d in in_place.downtime:
        nodes = (*d.nodes, *downtime[d.workload].nodes) if d.workload in downtime else d.nodes
        downtime[d.workload] = msgspec.structs.replace(d, nodes=nodes)
    return msgspec.structs.replace(
        in_place,
        drain_seconds=in_place.drain_seconds | surged.drain_seconds,
        drain_intervals=in_place.drain_intervals | surged.drain_intervals,
        spread=tuple(dict.fromkeys((*in_place.spread, *surged.spread))),
        unhealthy=in_place.unhealthy | surged.unhealthy,
        downtime=tuple(sorted(downtime.values())),
        rolling_restarts=tuple(sorted({*in_place.rolling_restarts, *surged.rolling_restarts})),
        obstacles=tuple(dict.fromkeys((*in_place.obstacles, *surged.obstacles))),
        temporary_changes=tuple(sorted({*in_place.temporary_changes, *surged.temporary_changes})),
    )


def _forecast(
    facts: Workloads,
    state: ClusterState,
    target: Target,
    scenario: Scenario,
    move_plan: MovePlan,
    pace: Pace,
) -> DrainForecast:
    nodes, replaced = scenario.old, not scenario.in_place
    moving = [w for w in move_plan.workloads if w.moving]
    unhealthy: dict[str, tuple[str, ...]] = {}
    others = []
    # An unfinished drain degrades workloads, until the run uncordons its node.
    is_draining = any(map(is_cordoned_by_pawl, state.nodes))
    waiting = {pod.owner for pod in facts.pods if is_draining and not pod.node}
    for o in _relevant_obstacles(move_plan):
        if o.code == Code.WORKLOAD_DEGRADED:
            backends = move_plan.graph.backends
            unhealthy[o.workload] = tuple(s for s in backends if o.workload in backends[s])
            others.append(o)
        elif o.resolution == "always-allow" and not _can_evict_unhealthy_pods(state, target):
            remedy = "Fix the pods, or relax the PDB for the upgrade."
            blocker = {"resolution": "", "severity": Severity.BLOCKER, "remedy": remedy}
            others.append(msgspec.structs.replace(o, **blocker))
        elif o.code != Code.STATEFULSET_STUCK or o.workload not in waiting:
            others.append(o)
    bound = {o.workload: o.nodes for o in others if o.code == Code.NODE_BOUND_POD}
    services = list(single_endpoint_obstacles(facts, set(nodes), moving, bound))
    others += lost_daemonsets(facts, scenario.deleted, surge=replaced)
    if replaced:
        others += _zone_obstacles(facts, state, nodes, moving)
    others += denied_evictions(facts, move_plan)
    if not is_draining:
        others += stalled_operators(facts, move_plan)
    stationary = find_stationary(facts)
    local = [each for each in stationary if each.needs_local_endpoint]
    return DrainForecast(
        drain_seconds={node: round(w.move_seconds, 1) for w in move_plan.waves for node in w.old},
        drain_intervals=drain_intervals(move_plan, state, pace),
        spare_nodes={} if replaced else spare_nodes(facts, state),
        unhealthy=unhealthy,
        has_load_balancers=has_load_balancers(facts),
        downtime=_downtime(move_plan, (*move_plan.obstacles, *services)),
        undrained=_downtime(move_plan, _undrained_workloads(facts, state)),
        stationary=_downtime(move_plan, _on_one_node(stationary)),
        unbalanced=_downtime(move_plan, _on_one_node(local)),
        spread=current_spread(facts, [w.key for w in moving if w.method not in PASSIVE_METHODS]),
        add_on_downtime=_with_clients(move_plan, _add_on_downtime(facts, state)),
        rolling_restarts=tuple(sorted(w.key for w in moving if w.method == "restart")),
        node_groups=() if replaced else node_groups(facts, moving, bound, stationary),
        obstacles=(*others, *services, *_returning_pods(facts, nodes, moving)),
        temporary_changes=tuple(sorted(_changes_for(moving))),
        unread_objects=facts.unread,
    )


def _undrained_workloads(facts: Workloads, state: ClusterState) -> list[Obstacle]:
    """Return an obstacle for each workload on the cluster's only node, if there is such a node."""
    only = tuple(n.name for n in state.nodes if is_only_node(n.name, state.nodes))
    return [
        Obstacle(
            code=Code.NODE_BOUND_POD,
            workload=key,
            message="",
            remedy="",
            downtime="node-bound",
            nodes=only,
        )
        for key in {p.owner for p in facts.pods if p.node in only and p.ready and not p.mirror}
    ]


def _on_one_node(stationary: Sequence[Stationary]) -> list[Obstacle]:
    return [
        Obstacle(
            code=Code.NODE_BOUND_POD,
            subject=each.subject,
            workload=each.workload,
            message="",
            downtime="node-bound",
            nodes=tuple(each.nodes),
        )
        for each in stationary
        if len(each.nodes) == 1
    ]


def _add_on_downtime(facts: Workloads, state: ClusterState) -> Iterator[AnnouncedDowntime]:
    """Yield an announcement for each workload of an add-on that an update takes down."""
    add_ons = {key: add_on.workload for add_on in state.add_ons for key in add_on.workloads}
    for c in (c for c in facts.controllers if c.key in add_ons):
        pods = [p for p in facts.pods if p.owner == c.key]
        if update_stops_all_pods(c, len(pods)):
            times = predict_move_times(c, "evict", pods, len(pods[0].claims) if pods else 0)
            yield AnnouncedDowntime(
                workload=c.key, cause="add-on", seconds=times.seconds, add_on=add_ons[c.key]
            )


def _downtime(move_plan: MovePlan, obstacles: Sequence[Obstacle]) -> tuple[AnnouncedDowntime, ...]:
    """Return one announcement for each workload or Service that the drains take down."""
    seconds = {w.key: w.seconds for w in move_plan.workloads}
    found = {}
    handovers = {"switchover": SWITCHOVER_SECONDS, "leader-election": ELECTION_SECONDS}
    # Waiting for a node takes longest, so that cause replaces any other.
    for o in sorted(obstacles, key=lambda o: o.downtime == "node-bound"):
        if not o.downtime or not o.nodes:
            continue
        found[o.subject] = AnnouncedDowntime(
            workload=o.subject,
            cause=o.downtime,
            seconds=handovers.get(o.downtime, seconds[o.workload]),
            nodes=o.nodes,
        )
    return _with_clients(move_plan, found.values())


def _with_clients(
    move_plan: MovePlan, announcements: Iterable[AnnouncedDowntime]
) -> tuple[AnnouncedDowntime, ...]:
    """Add the Services and the dependent workloads to each announcement, and sort them."""
    clients: dict[str, set[str]] = defaultdict(set)
    for edge in (e for e in move_plan.graph.edges if e.requires_health):
        clients[edge.dependency].add(edge.client)
    found = []
    for d in announcements:
        affected, queue = {d.workload}, [d.workload]
        while queue:
            queue += (new := clients[queue.pop()] - affected)
            affected |= new
        selecting = (s for s, keys in move_plan.graph.backends.items() if d.workload in keys)
        services = tuple(sorted(s.replace("/", "/Service/") for s in selecting))
        dependents = tuple(sorted(affected - {d.workload}))
        found.append(msgspec.structs.replace(d, services=services, dependents=dependents))
    return tuple(sorted(found))


def _relevant_obstacles(move_plan: MovePlan) -> Iterator[Obstacle]:
    """Yield the obstacles that affect the run. A loss of capacity counts only if it is downtime
    that no other finding reports."""
    moving = {w.key for w in move_plan.workloads if w.moving}
    bound = (o for o in move_plan.obstacles if o.code == Code.NODE_BOUND_POD)
    down = {o.workload for o in bound if o.needs_attention}
    down |= {w.key for w in move_plan.workloads if not w.ready}
    for o in move_plan.obstacles:
        if o.code == Code.EVICTION_DOWNTIME and (o.severity is Severity.INFO or o.workload in down):
            continue
        is_general = o.severity is Severity.BLOCKER or o.code in (
            Code.WEBHOOK_NOT_REDUNDANT,
            Code.WORKLOAD_DEGRADED,
        )
        if is_general or o.workload in moving:
            yield o


def _can_evict_unhealthy_pods(state: ClusterState, target: Target) -> bool:
    """Return whether the API supports `unhealthyPodEvictionPolicy` when the first node is drained.

    Nodes are drained after the control plane has reached the target. Kubelets with the narrow
    version skew are the exception: they must be upgraded before the API servers reach 1.27.
    """
    kubelets = [minor for node in state.nodes if (minor := minor_of(node.kubelet or ""))]
    if any(minor < WIDE_NODE_SKEW_SINCE for minor in kubelets):
        return False
    if not target.kubernetes:  # No API server is older than a kubelet.
        return any(minor >= UNHEALTHY_EVICTION_SINCE for minor in kubelets)
    return Minor.parse(target.kubernetes) >= UNHEALTHY_EVICTION_SINCE


def _returning_pods(
    facts: Workloads, nodes: Sequence[str], moving: Sequence[WorkloadPlan]
) -> Iterator[Obstacle]:
    """Yield an obstacle for each workload whose evicted pods tolerate the cordon."""
    evicted, drained = {w.key for w in moving if w.method not in PASSIVE_METHODS}, set(nodes)
    pods = (p for p in facts.pods if p.owner in evicted and p.node in drained)
    for key in sorted(
        {p.owner for p in pods if any(t.tolerates(CORDON) for t in p.shape.tolerations)}
    ):
        yield Obstacle(
            code=Code.POD_CAN_RETURN,
            workload=key,
            message="tolerates the cordon, so its pod can return to a drained node. A reboot, a "
            "runtime upgrade or the machine's deletion then stops that pod without an eviction.",
            remedy=f"To prevent that, do not tolerate the taint {CORDON.key}.",
        )


def _zone_obstacles(
    facts: Workloads, state: ClusterState, nodes: Sequence[str], moving: Sequence[WorkloadPlan]
) -> Iterator[Obstacle]:
    """Yield an obstacle for each workload with zonal volumes in a node pool that spans zones.

    The group chooses the zone of each new machine.
    """
    pools = {n.name: state.pool_of(n) for n in state.nodes if n.name in nodes}
    zones: dict[str, set[str]] = defaultdict(set)
    for node in facts.nodes:
        if pools.get(node.name, CONTROL_PLANE_POOL) != CONTROL_PLANE_POOL and ZONE in node.labels:
            zones[pools[node.name]].add(node.labels[ZONE])
    multi_zone_workloads = {p.owner for p in facts.pods if len(zones[pools.get(p.node, "")]) > 1}
    for w in moving:
        if w.zones and w.key in multi_zone_workloads:
            yield Obstacle(
                code=Code.POD_UNSCHEDULABLE,
                workload=w.key,
                message=f"has volumes in {' and '.join(w.zones)}, but a new node of its pool may "
                "be created in another zone.",
            )


def unplanned_changes(
    planned: Sequence[PlannedChange], forecast: DrainForecast
) -> tuple[PlannedChange, ...]:
    """Return the temporary changes to workloads and PDBs that the drains would need now, but that
    the upgrade plan does not contain."""
    return tuple(x for x in forecast.temporary_changes if x not in planned)


def _scenarios(
    facts: Workloads, state: ClusterState, target: Target, hooks: Sequence[HookConfig]
) -> Iterator[Scenario]:
    """Yield the scenario for the nodes that are drained without a successor, and then the one for
    the other nodes. At least one is yielded."""
    only = {n.name for n in facts.nodes}.intersection(nodes_to_drain(state, target, hooks))
    replaced = _replaced(state, target)
    surged = {name for name in only if replaced.get(name)}
    if (rest := only - surged) or not surged:
        usable = {n.name for n in state.nodes if not n.unschedulable or is_cordoned_by_pawl(n)}
        yield msgspec.structs.replace(
            upgrade_in_place(
                facts, {n for n in rest if n in replaced or not is_only_node(n, state.nodes)}
            ),
            deleted=tuple(sorted(rest & replaced.keys())),
            unavailable=frozenset(n.name for n in facts.nodes) - usable,
            replaces_pods=bool(only or target.kubernetes),
        )
    if surged:
        scenario = replace_all(facts, only=surged, surge=1)
        yield msgspec.structs.replace(scenario, deleted=scenario.old)


def _changes_for(moving: Sequence[WorkloadPlan]) -> Iterator[PlannedChange]:
    for w in moving:
        if "always-allow" in w.resolutions:
            yield PlannedChange(kind="always-allow", workload=w.key)


def single_endpoint_obstacles(
    facts: Workloads,
    nodes: Collection[str],
    moving: Sequence[WorkloadPlan],
    node_bound: Collection[str],
) -> Iterator[Obstacle]:
    """Yield a warning for each such Service. PAWL-W114 covers the Services of a primary.

    Examples are the Service of one StatefulSet pod, and the read-only Service of a database with
    one replica.

    Args:
        nodes: The nodes to drain.
        moving: The workloads with pods on those nodes.
        node_bound: The workloads whose pods must wait for their own node.
    """
    evicted = {w.key for w in moving if w.ready > 1 and w.method in ("evict", "operator")}
    primary_nodes = {p.owner: p.node for p in facts.pods if p.primary}
    for service, ready, usable in service_endpoints(facts):
        if len(serving := usable or ready) != 1:
            continue
        pod = serving[0]
        limit = " on a node that its load balancer uses" if len(ready) > 1 else ""
        if pod.primary or pod.owner not in evicted:
            continue
        # A switchover promotes the replica, which also removes it from the Service.
        affecting = {pod.node, primary_nodes.get(pod.owner, pod.node)}
        if drained := sorted(node for node in affecting if node in nodes):
            waits = pod.owner in node_bound
            yield Obstacle(
                code=Code.NODE_BOUND_POD if waits else Code.EVICTION_DOWNTIME,
                subject=f"{service.namespace}/Service/{service.name}",
                about=Subject("Service", service.name, service.namespace),
                workload=pod.owner,
                message=f"selects only one Ready pod of {pod.owner}{limit}, and has no endpoint "
                f"while that pod {'waits for its node' if waits else 'moves'}.",
                remedy="Notify its users, or run another replica on such a node."
                if limit
                else "Notify its users, or point them to a Service that selects several pods.",
                severity=Severity.WARNING,
                nodes=tuple(drained),
                downtime="node-bound" if waits else "eviction",
            )
