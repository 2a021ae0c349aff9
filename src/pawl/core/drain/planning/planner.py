"""Plans pod moves for a set of nodes, deterministically and without side effects.

All old nodes are cordoned before the first move, so each pod moves exactly once. If only some nodes
are replaced at a time, pods move in waves, and the dependency order applies within each wave.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from msgspec.structs import replace

from pawl.core.drain.inventory.constraints import MoveConstraints
from pawl.core.drain.inventory.facts import Workloads
from pawl.core.drain.planning.in_place import node_bound_obstacles
from pawl.core.drain.planning.local_data import local_data_obstacles
from pawl.core.drain.planning.methods import MethodChoice, choose_method
from pawl.core.drain.planning.move_plan import Move, MovePlan
from pawl.core.drain.planning.obstacles import DEGRADED_REMEDY, Obstacle, obstacle_sort_key
from pawl.core.drain.planning.predicted_times import predict_move_times
from pawl.core.drain.planning.scenario import Scenario
from pawl.core.drain.planning.scheduler.place_pods import (
    place_pods,
    place_pods_in_place,
    revert_placements,
    simulate_cluster,
)
from pawl.core.drain.planning.scheduler.placement import SchedulerSimulation
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.drain.planning.stranded_pods import with_stalling_pdbs
from pawl.core.drain.planning.waves import plan_waves
from pawl.core.drain.planning.webhooks import webhook_obstacles
from pawl.core.drain.planning.workload_summary import summarize_workload
from pawl.core.model.findings import Severity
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
    obstacles += local_data_obstacles(scope.facts, scope.scenario.deleted)
    obstacles += webhook_obstacles(scope)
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

    The pods of a Job need not be Ready, so a Job counts only if none of its pods can run.
    """
    for key in workloads:
        pods = scope.all_pods[key]
        unready = [p for p in pods if not p.ready and not p.terminating]
        kind, ready = scope.controllers[key].kind, sum(p.ready for p in pods)
        is_scaled = kind in ("Deployment", "StatefulSet", "DaemonSet")
        desired = max(ready + len(unready), scope.controllers[key].replicas if is_scaled else 0)
        if (
            ready == desired
            or kind == "Pod"
            or (kind == "Job" and not all(p.waiting for p in pods))
        ):
            continue
        cause = "the pods do not exist"
        for pod in unready[:1]:
            cause = f"{pod.key}: {pod.waiting or ('not Ready' if pod.node else 'not scheduled')}"
        yield Obstacle(
            code="PAWL-W117",
            workload=key,
            message=f"{desired - ready} of {desired} pods are not Ready before the upgrade "
            f"({cause}).",
            remedy=DEGRADED_REMEDY,
            severity=Severity.WARNING,
        )


def _unknown_dependencies(annotations: Iterable[tuple[str, str]]) -> Iterable[Obstacle]:
    for workload, message in annotations:
        yield Obstacle(
            code="PAWL-W116",
            subject=workload,
            message=message,
            remedy="Correct the annotation. Its format is namespace/Kind/name.",
            severity=Severity.WARNING,
        )
