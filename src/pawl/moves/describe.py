"""Builds the entry for one workload in a move plan: its properties, method and constraints."""

from __future__ import annotations

from collections.abc import Sequence

from pawl.model.facts.images import registry_of
from pawl.moves.leaving import Leaving
from pawl.moves.methods import Decision, missing_in_restart
from pawl.moves.moves import WorkloadPlan
from pawl.moves.predicted_times import Times
from pawl.workloads.classify import Tier, class_of, operator_of
from pawl.workloads.facts import Controller
from pawl.workloads.surroundings import UNMOVED, Surroundings


def described(leaving: Leaving, d: Decision, around: Surroundings, times: Times) -> WorkloadPlan:
    """Build the move plan's entry for a workload from its chosen method and predicted times."""
    key = d.workload
    c, position = leaving.controllers[key], leaving.places[key]
    moving = len(leaving.moving[key])
    is_moved = d.method not in UNMOVED
    seconds = times.seconds if is_moved and moving else 0.0
    scaler = around.autoscalers.get(key)
    claims = sorted({*c.claims, *(n for p in leaving.every[key] for n in p.claims)})
    return WorkloadPlan(
        key=key,
        kind=class_of(c),
        operator=operator_of(c),
        tier=position.tier,
        tier_name=Tier(position.rank).title,
        cycle=position.group if len(position.group) > 1 else (),
        replicas=c.replicas,
        ready=sum(p.ready for p in leaving.every[key]),
        moving=moving,
        method=d.method if moving or d.method == "stay" else "stay",
        why=d.why if moving or d.method == "stay" else "No pod runs on a node that is drained.",
        at_once=d.at_once,
        seconds=seconds,
        dip=_dip(c, d, moving, seconds),
        restarts=moving if is_moved else 0,
        notes=d.notes if moving else (),
        resolutions=d.resolutions,
        strategy=_strategy(c),
        budgets=tuple(r.budget for r in around.budgets.of(leaving.every[key])),
        autoscaler=f"{scaler.name} {scaler.minimum}-{scaler.maximum}" if scaler else "",
        claims=tuple(claims),
        zones=_zones(c, claims, around),
        grace=c.shape.grace,
        readiness=c.shape.readiness,
        min_ready=c.min_ready,
        apart=tuple(t.key for t in c.shape.anti_affinity),
        spread=tuple(f"{s.key} ±{s.max_skew}" for s in c.shape.spread),
        providers=tuple(leaving.providers[key]),
        registries=tuple(sorted({registry_of(i) for i in c.shape.images})),
        pinned=bool(c.pinned),
    )


def _dip(c: Controller, d: Decision, moving: int, seconds: float) -> float:
    """Return the capacity that a workload loses during its move, in pod-seconds."""
    if d.method in ("evict", "operator"):
        return moving * seconds
    if d.method == "surge-restart" and (missing := missing_in_restart(c)):
        return min(missing, moving) * seconds * -(-moving // max(d.at_once, 1))
    return 0.0


def _strategy(c: Controller) -> str:
    if c.kind in ("Deployment", "Rollout"):
        if c.strategy == "Recreate":
            return "Recreate"
        return (
            f"{c.strategy or 'RollingUpdate'} +{c.max_surge or '25%'} -{c.max_unavailable or '25%'}"
        )
    if c.kind == "StatefulSet":
        return f"{c.strategy or 'RollingUpdate'}, {'one by one' if c.ordered else 'parallel'}"
    return c.strategy


def _zones(c: Controller, claims: Sequence[str], around: Surroundings) -> tuple[str, ...]:
    """Return the zones to which the workload's volumes restrict its pods."""
    zones: set[str] = set()
    for name in claims:
        claim = around.claims.get(f"{c.namespace}/{name}")
        volume = around.volumes.get(claim.volume) if claim else None
        for term in volume.node_terms if volume else ():
            for e in term.expressions:
                if e.key.endswith("/zone"):
                    zones.update(e.values)
    return tuple(sorted(zones))
