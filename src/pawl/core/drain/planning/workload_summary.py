"""Builds one workload's entry in the plan for moving pods off drained nodes: its properties, how
its pods move, and its constraints."""

from __future__ import annotations

from collections.abc import Sequence

from pawl.core.drain.inventory.classify import can_switch_over, class_of, operator_of
from pawl.core.drain.inventory.constraints import PASSIVE_METHODS, MoveConstraints
from pawl.core.drain.inventory.facts import Controller
from pawl.core.drain.planning.methods import MethodChoice
from pawl.core.drain.planning.move_plan import WorkloadPlan
from pawl.core.drain.planning.predicted_times import MoveTimes
from pawl.core.drain.planning.restart_rules import max_unavailable_pods
from pawl.core.drain.planning.scope import MoveScope
from pawl.core.model.facts.images import registry_of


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
        registries=tuple(sorted({registry_of(i) for i in c.shape.images})),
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
