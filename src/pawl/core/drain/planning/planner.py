"""Plans pod moves for a set of nodes, deterministically and without side effects.

All old nodes are cordoned before the first move, so each pod moves exactly once. If only some nodes
are replaced at a time, pods move in waves, and the dependency order applies within each wave.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from pawl.core.drain.inventory.classify import (
    can_switch_over,
    class_of,
    operator_of,
    runs_to_completion,
)
from pawl.core.drain.inventory.constraints import PASSIVE_METHODS, MoveConstraints
from pawl.core.drain.inventory.node_filters import node_mismatch
from pawl.core.drain.planning import predicted_times
from pawl.core.drain.planning.find_obstacles import budget_operator, claims_of
from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.drain.planning.methods import MethodChoice, choose_method
from pawl.core.drain.planning.move_plan import Move, MovePlan, Wave, WorkloadPlan
from pawl.core.drain.planning.obstacles import DEGRADED_REMEDY, Obstacle, obstacle_sort_key
from pawl.core.drain.planning.pod_data import moved_data_obstacles
from pawl.core.drain.planning.predicted_times import MoveTimes, predict_move_times
from pawl.core.drain.planning.replicated_storage import health_obstacles
from pawl.core.drain.planning.restart_rules import max_unavailable_pods
from pawl.core.drain.planning.scenario import Scenario, replacement_node
from pawl.core.drain.planning.scheduler.place_pods import (
    place_pods,
    place_pods_in_place,
    revert_placements,
    simulate_cluster,
)
from pawl.core.drain.planning.scheduler.placement import SchedulerSimulation
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.drain.planning.webhooks import webhook_obstacles
from pawl.core.formats.workloads.collector import BARE, STATIC
from pawl.core.model.facts.markers import CORDON
from pawl.core.model.findings import Code, Severity, Subject
from pawl.core.model.kube.facts import Controller, Node, Pod, Workloads
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.settings.layout import STATIC_PODS
from pawl.core.model.settings.pace import Pace


def plan_pod_moves(
    facts: Workloads,
    scenario: Scenario,
    *,
    pace: Pace | None = None,
    eviction_timeout: float = 900.0,
) -> MovePlan:
    """Plan how and in which order each pod leaves the old nodes.

    Args:
        facts: The workloads and nodes of the cluster.
        scenario: The nodes to drain and their replacements.
        pace: Concurrency limits. None selects the defaults.
        eviction_timeout: Seconds that a drain waits for one pod (policy.timeouts.eviction).
    """
    scope = MoveScope(facts, scenario)
    constraints = scope.constraints(eviction_timeout)
    sim = simulate_cluster(scope, constraints)
    return _plan(scope, scope.positions, constraints, sim, pace or Pace())


class DrainPlanner:
    """Plans the drains of several cordoned nodes independently of each other, but analyzes the
    cluster only once. The arguments are those of `plan_pod_moves`.

    One plan for all the nodes would choose one method per workload. A workload would then be
    evicted from every node if it could not be restarted from one of them.
    """

    def __init__(
        self, facts: Workloads, nodes: Collection[str], *, pace: Pace, eviction_timeout: float
    ) -> None:
        old = tuple(n.name for n in facts.nodes if n.name in nodes)
        self._scope = scope = MoveScope(facts, Scenario(old=old, new=(), surge=1))
        self._constraints, self._pace = scope.constraints(eviction_timeout), pace
        self._sim = simulate_cluster(scope, self._constraints)
        self._unmoved = _plan(
            scope.restricted_to(None), scope.positions, self._constraints, self._sim, pace
        )

    def destinations(self, pod: Pod) -> list[str]:
        """Return the other nodes that could run a pod's replacement, with the likeliest first."""
        return [] if self._scope.controllers[pod.owner].pinned else self._sim.candidates(pod)

    def plan(self, node: str) -> MovePlan:
        """Return the plan for draining one of the nodes, without replacing it."""
        scope, unmoved = self._scope.restricted_to(node), self._unmoved
        plan = _plan(scope, list(scope.moving), self._constraints, self._sim, self._pace)
        placed = {m.pod for m in plan.moves}
        revert_placements(
            (p for pods in scope.moving.values() for p in pods if p.key in placed), self._sim
        )
        moved = {w.key: w for w in plan.workloads}
        others = (o for o in unmoved.obstacles if o.workload and o.workload not in moved)
        others = (o for o in others if o not in plan.obstacles)  # such as annotation errors
        return replace(
            plan,
            workloads=tuple(moved.get(w.key, w) for w in unmoved.workloads),
            obstacles=tuple(sorted((*plan.obstacles, *others), key=obstacle_sort_key)),
        )


def _plan(
    scope: MoveScope,
    workloads: Iterable[str],
    constraints: MoveConstraints,
    sim: SchedulerSimulation,
    pace: Pace,
) -> MovePlan:
    """Return a plan that lists the given workloads, which must include all that move."""

    def choose(key: str, no_place: str = "") -> MethodChoice:
        moving = scope.moving[key]
        all_pods = scope.all_pods[key]
        return choose_method(scope.controllers[key], moving, all_pods, constraints, no_place)

    decisions = {key: choose(key) for key in workloads}
    place = place_pods_in_place if scope.scenario.in_place else place_pods
    placements = place(scope, decisions, sim)
    for key, why in placements.cannot_surge.items():
        decisions[key] = choose(key, f"A second pod cannot be scheduled: {why}")
    times = {}
    for key, d in decisions.items():
        moving = scope.moving[key]
        claims = len(moving[0].claims) if moving else 0
        c, all_pods = scope.controllers[key], scope.all_pods[key]
        times[key] = predict_move_times(c, d.method, all_pods, claims)
    obstacles = [o for d in decisions.values() for o in d.obstacles]
    if scope.scenario.in_place:
        obstacles = with_stalling_pdbs(obstacles, scope, constraints)
        obstacles += node_bound_obstacles(scope, decisions, constraints, placements.node_bound)
    else:
        obstacles += placements.obstacles
    obstacles += moved_data_obstacles(scope, constraints)
    obstacles += local_data_obstacles(scope.facts, scope.scenario.deleted)
    obstacles += health_obstacles(scope.facts.storage if scope.scenario.old else ())
    obstacles += webhook_obstacles(scope, {o.workload for o in obstacles if o.downtime})
    obstacles += [
        *_degraded(scope, decisions),
        *_unknown_dependencies(scope.graph.annotation_errors),
    ]
    return MovePlan(
        workloads=tuple(
            summarize_workload(scope, d, constraints, times[k]) for k, d in decisions.items()
        ),
        moves=tuple(
            Move(pod=p.key, workload=key, source=p.node, target=placements.nodes[p.key])
            for wave in scope.waves
            for key in wave
            for p in wave[key]
            if p.key in placements.nodes
        ),
        waves=tuple(plan_waves(scope, decisions, placements.nodes, times, pace)),
        obstacles=tuple(sorted(dict.fromkeys(obstacles), key=obstacle_sort_key)),
        graph=scope.graph,
        max_concurrent_starts=pace.starts(len(placements.nodes)),
        clients=scope.clients,
    )


def _degraded(scope: MoveScope, workloads: Iterable[str]) -> Iterable[Obstacle]:
    """Yield a warning for each workload that has pods that are missing or not Ready.

    The pods of a Job need not be Ready, so a Job counts only if none of its pods can run. The
    control plane's mirror pods can be stale for a minute after a restart, and preflight checks
    these components directly.
    """
    for key in workloads:
        pods = scope.all_pods[key]
        unready = [p for p in pods if not p.ready and not p.terminating]
        kind, ready = scope.controllers[key].kind, sum(p.ready for p in pods)
        is_scaled = kind in ("Deployment", "StatefulSet", "DaemonSet")
        desired = max(ready + len(unready), scope.controllers[key].replicas if is_scaled else 0)
        if (
            ready == desired
            or kind == BARE
            or any(_is_control_plane_mirror(p) for p in pods)
            or (
                runs_to_completion(scope.controllers[key], pods)
                and not all(p.waiting for p in pods)
            )
        ):
            continue
        cause = "the pods do not exist"
        for pod in unready[:1]:
            cause = f"{pod.key}: {pod.waiting or ('not Ready' if pod.node else 'not scheduled')}"
        yield Obstacle(
            code=Code.WORKLOAD_DEGRADED,
            workload=key,
            message=f"{desired - ready} of {desired} pods are not Ready before the run ({cause}).",
            remedy=DEGRADED_REMEDY,
            severity=Severity.WARNING,
        )


def _is_control_plane_mirror(pod: Pod) -> bool:
    """Return whether a pod mirrors etcd or a control plane component.

    The kubelet appends the node's name to the name of a static pod.
    """
    return any(pod.owner == f"kube-system/{STATIC}/{name}-{pod.node}" for name in STATIC_PODS)


def _unknown_dependencies(annotations: Iterable[tuple[str, str]]) -> Iterable[Obstacle]:
    for workload, message in annotations:
        yield Obstacle(
            code=Code.ANNOTATION_UNUSABLE,
            workload=workload,
            message=message,
            remedy="Correct the annotation. Its format is namespace/Kind/name.",
        )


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


def summarize_workload(
    scope: MoveScope, decision: MethodChoice, constraints: MoveConstraints, times: MoveTimes
) -> WorkloadPlan:
    """Build a workload's entry in the plan for moving pods off drained nodes, from the method
    chosen for it and the predicted durations."""
    key = decision.workload
    c, position = scope.controllers[key], scope.positions[key]
    moving = len(scope.moving[key])
    is_moved = decision.method not in PASSIVE_METHODS
    seconds = times.seconds if is_moved and moving else 0.0
    claims = sorted({*c.claims, *(n for p in scope.all_pods[key] for n in p.claims)})
    return WorkloadPlan(
        key=key,
        kind=class_of(c),
        operator=operator_of(c),
        tier=position.tier,
        cycle=position.group if len(position.group) > 1 else (),
        replicas=c.replicas,
        ready=sum(p.ready and not p.terminating for p in scope.all_pods[key]),
        moving=moving,
        method=decision.method if moving or decision.method == "stay" else "stay",
        why=decision.why
        if moving or decision.method == "stay"
        else "No pod runs on a node that is drained.",
        max_concurrent=decision.max_concurrent,
        seconds=seconds,
        lost_pod_seconds=_lost_pod_seconds(c, decision, moving, seconds),
        pod_starts=moving if is_moved else 0,
        resolutions=decision.resolutions,
        budgets=tuple(r.budget for r in constraints.budgets.selecting(scope.all_pods[key])),
        zones=_zones(c, claims, constraints),
        readiness=c.shape.has_readiness_probe,
        dependencies=tuple(scope.dependencies[key]),
        prefers_restart=decision.prefers_restart,
        has_switchover=can_switch_over(c, scope.all_pods[key]),
        pinned=bool(c.pinned),
    )


def _lost_pod_seconds(c: Controller, d: MethodChoice, moving: int, seconds: float) -> float:
    """Return the capacity that a workload loses during its move, in pod-seconds."""
    if d.method in ("evict", "operator"):
        return moving * seconds
    if d.method == "restart" and (missing := max_unavailable_pods(c)):
        return min(missing, moving) * seconds * -(-moving // max(d.max_concurrent, 1))
    return 0.0


def _zones(c: Controller, claims: Sequence[str], constraints: MoveConstraints) -> tuple[str, ...]:
    """Return the zones to which the workload's volumes restrict its pods."""
    zones: set[str] = set()
    for name in claims:
        claim = constraints.claims.get(f"{c.namespace}/{name}")
        volume = constraints.volumes.get(claim.volume) if claim else None
        for term in volume.node_terms if volume else ():
            for e in term.expressions:
                if e.key.endswith("/zone"):
                    zones.update(e.values)
    return tuple(sorted(zones))


def node_bound_obstacles(
    scope: MoveScope,
    decisions: Mapping[str, MethodChoice],
    constraints: MoveConstraints,
    unschedulable: Mapping[str, str],
) -> Iterator[Obstacle]:
    """Yield a warning for each workload with Ready pods that can only run on their current node.
    `unschedulable` maps the pods that fit on no other node to the reason."""
    for key, pods in scope.moving.items():
        controller = scope.controllers[key]
        if not pods or decisions[key].method in PASSIVE_METHODS:
            continue
        if controller.pinned:
            yield Obstacle(
                code=Code.POD_UNSCHEDULABLE,
                workload=key,
                message=f"sets nodeName: {controller.pinned} in its pod template, so its "
                "replacement pod starts on the cordoned node and runs during the kubelet upgrade.",
                remedy="To keep it off the node during the upgrade, use a nodeSelector instead.",
                severity=Severity.WARNING,
            )
            continue
        causes = {
            p.node: cause
            for p in pods
            if p.ready
            and p.key in unschedulable
            and (cause := _node_binding(controller, p, scope.facts.nodes, constraints))
        }
        ready = [p for p in scope.all_pods[key] if p.ready and not p.terminating]
        is_down = len({p.node for p in ready}) == 1 and all(p.key in unschedulable for p in ready)
        if is_down and not causes:
            causes = {
                ready[
                    0
                ].node: f"its scheduling requirements ({unschedulable[ready[0].key].rstrip('.')})"
            }
        if causes:
            nodes = sorted(causes)
            # A pod of another kind may be a shard or a primary, unless a PDB allows its absence.
            is_redundant = controller.kind == "Deployment" or constraints.budgets.selecting(pods)
            severity = Severity.INFO if is_redundant and not is_down else Severity.WARNING
            if is_down:
                remedy = "Notify its users, or run a replica on another node."
            elif is_redundant:
                remedy = "No action is needed: its pods on other nodes keep serving."
            else:
                remedy = "Check that its pods on other nodes can serve without this one."
            yield Obstacle(
                code=Code.NODE_BOUND_POD,
                workload=key,
                message=(
                    f"has a pod on {abbreviate(nodes)} that cannot run on any other node because "
                    "of "
                    f"{causes[nodes[0]]}. The pod is down until its node is "
                    "upgraded "
                    "and "
                    "uncordoned."
                ),
                remedy=remedy,
                severity=severity,
                downtime="node-bound" if is_down else None,
                nodes=tuple(nodes),
            )


def _node_binding(
    controller: Controller, pod: Pod, nodes: Sequence[Node], constraints: MoveConstraints
) -> str | None:
    """Return the constraint that binds the pod to its node, or None if another node matches."""
    for claim in claims_of(controller, [pod], constraints):
        volume = constraints.volumes.get(claim.volume)
        terms = volume.node_terms if volume else ()
        if terms and not any(t.matches(n) for n in nodes if n.name != pod.node for t in terms):
            return f"its local volume (claim {claim.name})"
    restricted = pod.shape.node_selector or pod.shape.node_terms
    if restricted and all(
        node_mismatch(n, pod.shape, taints=False) for n in nodes if n.name != pod.node
    ):
        return "its node selector or node affinity"
    return None


def with_stalling_pdbs(
    obstacles: Sequence[Obstacle], scope: MoveScope, constraints: MoveConstraints
) -> list[Obstacle]:
    """Return `obstacles` with a blocker for each PDB that allows fewer disruptions than it has pods
    that can only run on one drained node. The blocker replaces its other findings."""
    settled = {
        o.subject
        for o in obstacles
        if o.code == Code.PDB_NEVER_ALLOWS and o.resolution in ("", "operator", "retry")
    }
    stalls = {o.subject: o for o in _stalls(scope, constraints) if o.subject not in settled}
    return [*(o for o in obstacles if o.subject not in stalls), *stalls.values()]


def _stalls(scope: MoveScope, constraints: MoveConstraints) -> Iterator[Obstacle]:
    nodes = [
        replacement_node(n, n.name)
        for n in scope.facts.nodes
        if n.name not in scope.scenario.unavailable
    ]
    stranded: dict[tuple[str, str], list[Pod]] = defaultdict(list)
    for pod in (p for pods in scope.moving.values() for p in pods if p.ready and not p.terminating):
        for budget in constraints.budgets.by_pod.get(pod.key, ()):
            if _stays_pending(pod, nodes, scope, constraints):
                stranded[budget, pod.node].append(pod)
    for (budget, node), pods in stranded.items():
        pdb, owner = constraints.budgets.analyses[budget], pods[0].owner
        # Rook, for example, replaces its PDB when it detects a drain.
        operator = budget_operator(
            scope.controllers[owner], pdb, scope.all_pods[owner], constraints
        )
        if len(pods) > pdb.max_allowed and not operator:
            yield Obstacle(
                code=Code.PDB_NEVER_ALLOWS,
                about=Subject.of("PodDisruptionBudget", budget),
                workload=owner,
                blocks_forever=True,
                message=f"allows {counted(pdb.max_allowed, 'disruption')}, but selects "
                f"{counted(len(pods), 'pod')} on {node} that cannot run on any other node.",
            )


def _stays_pending(
    pod: Pod, nodes: Sequence[Node], scope: MoveScope, constraints: MoveConstraints
) -> bool:
    """Return whether a drain evicts the pod, and labels, taints or volumes exclude its replacement
    from all other nodes. Capacity is ignored, because preemption or an autoscaler can add it."""
    controller = scope.controllers[pod.owner]
    returns = controller.pinned or any(t.tolerates(CORDON) for t in pod.shape.tolerations)
    if returns or pod.mirror or controller.kind in ("DaemonSet", "Job", "CronJob"):
        return False
    volumes = (constraints.volumes.get(c.volume) for c in claims_of(controller, [pod], constraints))
    affinities = [v.node_terms for v in volumes if v and v.node_terms]
    return not any(
        n.name != pod.node
        and all(any(t.matches(n) for t in terms) for terms in affinities)
        and not node_mismatch(n, pod.shape)
        for n in nodes
    )
