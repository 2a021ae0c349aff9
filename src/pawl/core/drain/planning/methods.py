"""Chooses the least disruptive method for moving each workload.

    surge          Each pod is detached from its ReplicaSet, which creates a replacement. The old
                   pod keeps serving behind its Service until the replacement is Ready.
    surge-restart  A rolling update of the Deployment, if its pods cannot be detached. The
                   controller deletes the pods itself, so PDBs do not apply.
    evict          The Eviction API. StatefulSet pods move one at a time, highest ordinal first.
    operator       For operator-managed pods: replicas move first and the primary moves last.
    wait           The pod runs to completion.
    decide         The pod does not move without a manual decision.
    stay           The pod stays on its node.

A workload cannot surge if two of its pods cannot coexist: with `Recreate`, `maxSurge: 0`, a
single-node volume, an exhausted quota, or no node for a second pod (anti-affinity, host ports,
topology spread).
"""

from __future__ import annotations

from collections.abc import Sequence

from pawl.core.drain.inventory.classify import WorkloadClass, class_of, operator_of
from pawl.core.drain.inventory.constraints import SURGE_METHODS, Method, MoveConstraints
from pawl.core.drain.inventory.facts import Controller, FrozenStruct, Pod
from pawl.core.drain.inventory.owners import HASH, ROLLOUT_HASH
from pawl.core.drain.inventory.quantity import resolve_int_or_percent
from pawl.core.drain.planning.find_obstacles import (
    claims_of,
    operator_obstacles,
    overlapping_pdb_obstacles,
    pdb_obstacle,
    pod_obstacles,
    reduced_capacity_obstacle,
    start_order_obstacles,
)
from pawl.core.drain.planning.obstacles import Obstacle, Resolution
from pawl.core.model.facts.markers import DETACHED
from pawl.core.model.findings import Severity

DEFAULT_ROLLING_SHARE = "25%"
"""The apps/v1 default for a Deployment's maxSurge and maxUnavailable."""
SINGLE_NODE_ACCESS_MODES = ("ReadWriteOnce", "ReadWriteOncePod")


class MethodChoice(FrozenStruct, frozen=True, kw_only=True):
    """The method chosen for moving a workload, and the reason for it.

    `at_once` is the number of pods that may move concurrently. `notes` describe unavoidable impact.
    """

    workload: str
    kind: WorkloadClass
    method: Method
    why: str
    max_concurrent: int = 1
    notes: tuple[str, ...] = ()
    resolutions: tuple[Resolution, ...] = ()
    obstacles: tuple[Obstacle, ...] = ()


def choose_method(
    controller: Controller,
    moving: Sequence[Pod],
    all_pods: Sequence[Pod],
    constraints: MoveConstraints,
    unschedulable_reason: str = "",
    single_wave: bool = True,
) -> MethodChoice:
    """Choose the method for moving a workload's pods off their nodes, and find the problems that
    could block the drain.

    Args:
        controller: The workload's controller.
        moving: The pods that must leave their nodes.
        all_pods: All pods of the workload.
        constraints: The cluster objects that constrain the move.
        unschedulable_reason: Why a surge pod cannot be scheduled, or "" if it can.
        single_wave: Whether all pods move in the same wave, which a rolling update requires.
    """
    kind = class_of(controller)
    if kind in ("DaemonSet", "static"):
        return _staying(controller, kind)
    if kind == "bare":
        return _bare(controller, moving, constraints)
    obstacles = [*pod_obstacles(controller, moving, constraints)]
    if kind in ("Job", "CronJob"):
        return _job(controller, kind, moving, constraints, obstacles)
    notes: list[str] = []
    surge_problem = surge_blocker(controller, kind, moving, constraints) or unschedulable_reason
    method: Method
    if kind == "operator":
        method, why = (
            "operator",
            f"An operator manages {operator_of(controller)}: replicas move first and the primary "
            "last.",
        )
        obstacles += operator_obstacles(controller, moving, constraints)
    elif surge_problem:
        method, why = "evict", surge_problem
        if controller.kind == "StatefulSet":
            why = "A StatefulSet pod must terminate before its replacement can start."
    elif not (detach_problem := _detach_blocker(controller, moving, constraints)):
        method, why = "surge", "Each replacement pod is Ready before the old pod is evicted."
    elif (
        controller.kind == "Deployment"
        and not controller.paused
        and single_wave
        and len(moving) == len(all_pods)
    ):
        method, why = "surge-restart", f"It moves by a rolling update because {detach_problem}."
    else:
        method, why = "evict", f"Its pods cannot be detached for a surge because {detach_problem}."
    surging = method in SURGE_METHODS
    can_add_replica = (
        method == "evict"
        and not unschedulable_reason
        and not quota_blocker(controller, constraints)
    )
    resolutions: list[Resolution] = []
    for pdb in constraints.budgets.selecting(moving):
        obstacle = pdb_obstacle(controller, pdb, method, all_pods, constraints, can_add_replica)
        if obstacle is not None:
            obstacles.append(obstacle)
            if obstacle.resolution and obstacle.resolution not in resolutions:
                resolutions.append(obstacle.resolution)
    obstacles += overlapping_pdb_obstacles(moving, constraints, surging)
    obstacles += start_order_obstacles(controller, moving, all_pods)
    at_once = _max_concurrent(controller, surging, moving, constraints, resolutions)
    if method == "evict":
        notes.append(_impact_note(all_pods, at_once))
        obstacles.append(reduced_capacity_obstacle(controller, all_pods, why))
    elif method == "surge-restart" and (missing := max_unavailable_pods(controller)):
        notes.append(
            f"Its maxUnavailable allows {missing} of {controller.replicas} pods to be unavailable."
        )
    if surging and not controller.shape.has_readiness_probe and not controller.shape.gates:
        obstacles.append(
            Obstacle(
                code="W119",
                workload=controller.key,
                message="has no readiness probe: a new pod counts as Ready as soon as it runs.",
                remedy="Add a readiness probe, or set minReadySeconds to the pod's startup time.",
                severity=Severity.INFO,
            )
        )
    return MethodChoice(
        workload=controller.key,
        kind=kind,
        method=method,
        why=why,
        max_concurrent=at_once,
        notes=tuple(notes),
        resolutions=tuple(resolutions),
        obstacles=tuple(obstacles),
    )


# -- surging ---------------------------------------------------------------------------------


def surge_blocker(
    controller: Controller, kind: WorkloadClass, pods: Sequence[Pod], constraints: MoveConstraints
) -> str | None:
    """Return why a replacement pod cannot start before the old pod terminates, or None if it
    can."""
    if kind not in ("Deployment", "Rollout"):
        return f"A {controller.kind} does not support surging."
    if controller.strategy == "Recreate":
        return "Its strategy is Recreate, so the old pod terminates before the new one starts."
    if (
        controller.max_surge
        and resolve_int_or_percent(controller.max_surge, controller.replicas, round_up=True) == 0
    ):
        return f"It does not allow surging (maxSurge: {controller.max_surge})."
    for claim in claims_of(controller, pods, constraints):
        modes = set(claim.modes)
        if modes and modes <= set(SINGLE_NODE_ACCESS_MODES):
            return (
                f"Its claim {claim.name} is {' '.join(claim.modes)}, so a second node cannot mount "
                "the volume until it is detached from the first."
            )
    return quota_blocker(controller, constraints)


def quota_blocker(controller: Controller, constraints: MoveConstraints) -> str | None:
    """Describe a ResourceQuota that prevents one more pod of the workload, or return None."""
    for quota in constraints.quotas.get(controller.namespace, ()):
        for left, need, what in (
            (quota.pods, 1, "pods"),
            (quota.cpu, controller.shape.cpu, "CPU"),
            (quota.memory, controller.shape.memory, "memory"),
        ):
            if left is not None and left < need:
                return f"ResourceQuota {quota.name} leaves no {what} for a second pod."
    return None


def _detach_blocker(
    controller: Controller, moving: Sequence[Pod], constraints: MoveConstraints
) -> str | None:
    """Return why a workload's pods cannot be detached from their ReplicaSet by removing their
    template hash label, or None if they can."""
    label = ROLLOUT_HASH if controller.kind == "Rollout" else HASH
    if any(label not in p.labels and DETACHED not in p.labels for p in moving):
        return f"the pods have no {label} label"
    for s in constraints.services.get(controller.namespace, ()):
        by_hash = any(k == label for k, _ in s.selector)
        if by_hash and all(
            controller.pod_labels.get(k, v) == v for k, v in s.selector if k != label
        ):
            return f"Service {s.name} selects by {label}"
    for key, b in constraints.budget_objects.items():
        if b.namespace == controller.namespace and b.selector and b.selector.uses_label(label):
            return f"PodDisruptionBudget {key} selects by {label}"
    for p in constraints.policies.get(controller.namespace, ()):
        if p.subject.uses_label(label):
            return f"NetworkPolicy {p.name} selects by {label}"
    for pdb in constraints.budgets.selecting(moving):
        if pdb.max_allowed == 0 and not pdb.surplus_helps:
            return f"PodDisruptionBudget {pdb.budget} allows no disruption even with extra pods"
    return None


def max_unavailable_pods(controller: Controller) -> int:
    """Return the number of pods that may be unavailable during a rolling update of the workload."""
    return resolve_int_or_percent(
        controller.max_unavailable or DEFAULT_ROLLING_SHARE, controller.replicas, round_up=False
    )


def _max_concurrent(
    controller: Controller,
    surging: bool,
    moving: Sequence[Pod],
    constraints: MoveConstraints,
    resolutions: Sequence[Resolution],
) -> int:
    if surging:
        return max(
            1,
            resolve_int_or_percent(
                controller.max_surge or DEFAULT_ROLLING_SHARE, controller.replicas, round_up=True
            ),
        )
    if controller.kind not in ("Deployment", "Rollout", "ReplicaSet", "ReplicationController"):
        return 1
    max_unavailable = resolve_int_or_percent(
        controller.max_unavailable or DEFAULT_ROLLING_SHARE, controller.replicas, round_up=False
    )
    allowed = [
        pdb.max_allowed for pdb in constraints.budgets.selecting(moving) if pdb.max_allowed > 0
    ]
    limit = min([max_unavailable, *allowed]) if "scale" not in resolutions else 1
    return max(1, limit)


def _impact_note(all_pods: Sequence[Pod], at_once: int) -> str:
    if len(all_pods) <= 1:
        return "It is down until the replacement pod is Ready."
    return f"{min(at_once, len(all_pods))} of {len(all_pods)} pods are unavailable at a time."


def _staying(controller: Controller, kind: WorkloadClass) -> MethodChoice:
    why = (
        "Each node runs its own pod, and new nodes get one when they join."
        if kind == "DaemonSet"
        else "It is a static pod, which is defined by a file on its node."
    )
    return MethodChoice(workload=controller.key, kind=kind, method="stay", why=why)


def _bare(
    controller: Controller, moving: Sequence[Pod], constraints: MoveConstraints
) -> MethodChoice:
    obstacles = [
        *pod_obstacles(controller, moving, constraints),
        *overlapping_pdb_obstacles(moving, constraints),
    ]
    if not moving:
        why = "It has finished, or it does not run on a node that is drained."
        return MethodChoice(
            workload=controller.key, kind="bare", method="stay", why=why, obstacles=tuple(obstacles)
        )
    for pdb in constraints.budgets.selecting(moving):
        if (found := pdb_obstacle(controller, pdb, "manual", moving, constraints)) is not None:
            obstacles.append(found)
    obstacles.append(
        Obstacle(
            code="W105",
            subject=f"pod {controller.namespace}/{controller.name}",
            workload=controller.key,
            uid=moving[0].uid,
            blocks_forever=True,
            message="has no controller, so the drain deletes it permanently.",
            remedy="Delete the pod, or run it from a Deployment or Job.",
        )
    )
    return MethodChoice(
        workload=controller.key,
        kind="bare",
        method="manual",
        why="No controller would recreate the pod.",
        obstacles=tuple(obstacles),
    )


def _job(
    controller: Controller,
    kind: WorkloadClass,
    moving: Sequence[Pod],
    constraints: MoveConstraints,
    obstacles: list[Obstacle],
) -> MethodChoice:
    for pdb in constraints.budgets.selecting(moving):
        if pdb.max_allowed == 0:
            obstacles.append(
                Obstacle(
                    code="W101",
                    subject=f"PodDisruptionBudget {pdb.budget}",
                    workload=controller.key,
                    blocks_forever=True,
                    message=f"never allows an eviction of {controller.key}: {pdb.why}",
                    remedy="",
                    resolution="wait",
                    severity=Severity.WARNING,
                )
            )
    running = not all(p.waiting for p in moving)  # otherwise PAWL-W117 reports the Job
    if running and not controller.ignores_disruption:
        fatal = controller.backoff_limit == 0
        obstacles.append(
            Obstacle(
                code="W108",
                workload=controller.key,
                message="counts an eviction as a pod failure"
                + (" and allows no failures (backoffLimit: 0)." if fatal else "."),
                remedy="Wait for the Job, or add a podFailurePolicy rule that ignores "
                "DisruptionTarget.",
                severity=Severity.WARNING,
                resolution="wait",
            )
        )
    if running and controller.deadline is None and not controller.suspended:
        obstacles.append(
            Obstacle(
                code="W118",
                workload=controller.key,
                message="has no activeDeadlineSeconds, so the drain may wait for it indefinitely.",
                remedy="Wait for the Job, or set a deadline. Its node stays cordoned until it "
                "finishes.",
                severity=Severity.WARNING,
            )
        )
    return MethodChoice(
        workload=controller.key,
        kind=kind,
        method="wait" if moving else "stay",
        why="It runs to completion while its node is cordoned."
        if moving
        else "No pod runs on a node that is drained.",
        obstacles=tuple(obstacles),
        resolutions=("wait",) if moving else (),
    )
