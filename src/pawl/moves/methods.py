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

from pawl.model.findings import Severity
from pawl.moves.find_obstacles import (
    claims_of,
    missing_capacity,
    of_budget,
    of_operator,
    of_pods,
    of_start_order,
    of_two_budgets,
)
from pawl.moves.obstacles import Obstacle, Resolution
from pawl.workloads.classify import Class, class_of, operator_of
from pawl.workloads.facts import Controller, Part, Pod
from pawl.workloads.owners import HASH, ROLLOUT_HASH
from pawl.workloads.quantity import share
from pawl.workloads.surroundings import SURGES, Method, Surroundings

SURGE_SHARE = "25%"
"""The apps/v1 default for a Deployment's maxSurge and maxUnavailable."""
SINGLE_NODE = ("ReadWriteOnce", "ReadWriteOncePod")


class Decision(Part, frozen=True, kw_only=True):
    """The method chosen for moving a workload, and the reason for it.

    `at_once` is the number of pods that may move concurrently. `notes` describe unavoidable impact.
    """

    workload: str
    kind: Class
    method: Method
    why: str
    at_once: int = 1
    notes: tuple[str, ...] = ()
    resolutions: tuple[Resolution, ...] = ()
    obstacles: tuple[Obstacle, ...] = ()


def decide(
    c: Controller,
    moving: Sequence[Pod],
    every: Sequence[Pod],
    around: Surroundings,
    no_place: str = "",
    together: bool = True,
) -> Decision:
    """Choose how a workload's pods move, and find the obstacles.

    Args:
        c: The workload's controller.
        moving: The pods that must leave their nodes.
        every: All pods of the workload.
        around: The cluster objects that constrain the move.
        no_place: Why a surge pod cannot be scheduled, or "" if it can.
        together: Whether all pods move in the same wave, which a rolling update requires.
    """
    kind = class_of(c)
    if kind in ("DaemonSet", "static"):
        return _staying(c, kind)
    if kind == "bare":
        return _bare(c, moving, around)
    obstacles = [*of_pods(c, moving, around)]
    if kind in ("Job", "CronJob"):
        return _job(c, kind, moving, around, obstacles)
    notes: list[str] = []
    surge_problem = no_surge(c, kind, moving, around) or no_place
    method: Method
    if kind == "operator":
        method, why = (
            "operator",
            f"An operator manages {operator_of(c)}: replicas move first and the primary last.",
        )
        obstacles += of_operator(c, moving, around)
    elif surge_problem:
        method, why = "evict", surge_problem
        if c.kind == "StatefulSet":
            why = "A StatefulSet pod must terminate before its replacement can start."
    elif not (detach_problem := _cannot_release(c, moving, around)):
        method, why = "surge", "Each replacement pod is Ready before the old pod is evicted."
    elif c.kind == "Deployment" and not c.paused and together and len(moving) == len(every):
        method, why = "surge-restart", f"It moves by a rolling update because {detach_problem}."
    else:
        method, why = "evict", f"Its pods cannot be detached for a surge because {detach_problem}."
    surging = method in SURGES
    can_add_replica = method == "evict" and not no_place and not quota_full(c, around)
    resolutions: list[Resolution] = []
    for pdb in around.budgets.of(moving):
        obstacle = of_budget(c, pdb, method, every, around, can_add_replica)
        if obstacle is not None:
            obstacles.append(obstacle)
            if obstacle.resolution and obstacle.resolution not in resolutions:
                resolutions.append(obstacle.resolution)
    obstacles += of_two_budgets(moving, around, surging)
    obstacles += of_start_order(c, moving, every)
    at_once = _at_once(c, surging, moving, around, resolutions)
    if method == "evict":
        notes.append(_dip(every, at_once))
        obstacles.append(missing_capacity(c, every, why))
    elif method == "surge-restart" and (missing := missing_in_restart(c)):
        notes.append(f"Its maxUnavailable allows {missing} of {c.replicas} pods to be unavailable.")
    if surging and not c.shape.readiness and not c.shape.gates:
        obstacles.append(
            Obstacle(
                code="W119",
                workload=c.key,
                message="has no readiness probe: a new pod counts as Ready as soon as it runs.",
                remedy="Add a readiness probe, or set minReadySeconds to the pod's startup time.",
                severity=Severity.INFO,
            )
        )
    return Decision(
        workload=c.key,
        kind=kind,
        method=method,
        why=why,
        at_once=at_once,
        notes=tuple(notes),
        resolutions=tuple(resolutions),
        obstacles=tuple(obstacles),
    )


# -- surging ---------------------------------------------------------------------------------


def no_surge(c: Controller, kind: Class, pods: Sequence[Pod], around: Surroundings) -> str:
    """Return why a replacement pod cannot start before the old pod terminates, or "" if it can."""
    if kind not in ("Deployment", "Rollout"):
        return f"A {c.kind} does not support surging."
    if c.strategy == "Recreate":
        return "Its strategy is Recreate, so the old pod terminates before the new one starts."
    if c.max_surge and share(c.max_surge, c.replicas, up=True) == 0:
        return f"It does not allow surging (maxSurge: {c.max_surge})."
    for claim in claims_of(c, pods, around):
        modes = set(claim.modes)
        if modes and modes <= set(SINGLE_NODE):
            return (
                f"Its claim {claim.name} is {' '.join(claim.modes)}, so a second node cannot mount "
                "the volume until it is detached from the first."
            )
    return quota_full(c, around)


def quota_full(c: Controller, around: Surroundings) -> str:
    """Describe a ResourceQuota that prevents one more pod of the workload, or return ""."""
    for quota in around.quotas.get(c.namespace, ()):
        for left, need, what in (
            (quota.pods, 1, "pods"),
            (quota.cpu, c.shape.cpu, "CPU"),
            (quota.memory, c.shape.memory, "memory"),
        ):
            if left is not None and left < need:
                return f"ResourceQuota {quota.name} leaves no {what} for a second pod."
    return ""


def _cannot_release(c: Controller, moving: Sequence[Pod], around: Surroundings) -> str:
    """Return why pods cannot be detached by removing their template hash label, or "" if they
    can."""
    label = ROLLOUT_HASH if c.kind == "Rollout" else HASH
    if any(label not in p.labels for p in moving):
        return f"the pods have no {label} label"
    for s in around.services.get(c.namespace, ()):
        by_hash = any(k == label for k, _ in s.selector)
        if by_hash and all(c.pod_labels.get(k, v) == v for k, v in s.selector if k != label):
            return f"Service {s.name} selects by {label}"
    for key, b in around.budget_objects.items():
        if b.namespace == c.namespace and b.selector and b.selector.names(label):
            return f"PodDisruptionBudget {key} selects by {label}"
    for p in around.policies.get(c.namespace, ()):
        if p.subject.names(label):
            return f"NetworkPolicy {p.name} selects by {label}"
    for pdb in around.budgets.of(moving):
        if pdb.best == 0 and not pdb.surplus_helps:
            return f"PodDisruptionBudget {pdb.budget} allows no disruption even with extra pods"
    return ""


def missing_in_restart(c: Controller) -> int:
    """Return the number of pods that may be unavailable during a rolling update of the workload."""
    return share(c.max_unavailable or SURGE_SHARE, c.replicas, up=False)


def _at_once(
    c: Controller,
    surging: bool,
    moving: Sequence[Pod],
    around: Surroundings,
    resolutions: Sequence[Resolution],
) -> int:
    if surging:
        return max(1, share(c.max_surge or SURGE_SHARE, c.replicas, up=True))
    if c.kind not in ("Deployment", "Rollout", "ReplicaSet", "ReplicationController"):
        return 1
    max_unavailable = share(c.max_unavailable or SURGE_SHARE, c.replicas, up=False)
    allowed = [pdb.best for pdb in around.budgets.of(moving) if pdb.best > 0]
    limit = min([max_unavailable, *allowed]) if "scale" not in resolutions else 1
    return max(1, limit)


def _dip(every: Sequence[Pod], at_once: int) -> str:
    if len(every) <= 1:
        return "It is down until the replacement pod is Ready."
    return f"{min(at_once, len(every))} of {len(every)} pods are unavailable at a time."


def _staying(c: Controller, kind: Class) -> Decision:
    why = (
        "Each node runs its own pod, and new nodes get one when they join."
        if kind == "DaemonSet"
        else "It is a static pod, which is defined by a file on its node."
    )
    return Decision(workload=c.key, kind=kind, method="stay", why=why)


def _bare(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Decision:
    obstacles = [*of_pods(c, moving, around), *of_two_budgets(moving, around)]
    if not moving:
        why = "It has finished, or it does not run on a node that is drained."
        return Decision(
            workload=c.key, kind="bare", method="stay", why=why, obstacles=tuple(obstacles)
        )
    for pdb in around.budgets.of(moving):
        if (found := of_budget(c, pdb, "decide", moving, around)) is not None:
            obstacles.append(found)
    obstacles.append(
        Obstacle(
            code="W105",
            subject=f"pod {c.namespace}/{c.name}",
            workload=c.key,
            uid=moving[0].uid,
            forever=True,
            message="has no controller, so the drain deletes it permanently.",
            remedy="Delete the pod, or run it from a Deployment or Job.",
        )
    )
    return Decision(
        workload=c.key,
        kind="bare",
        method="decide",
        why="No controller would recreate the pod.",
        obstacles=tuple(obstacles),
    )


def _job(
    c: Controller,
    kind: Class,
    moving: Sequence[Pod],
    around: Surroundings,
    obstacles: list[Obstacle],
) -> Decision:
    for pdb in around.budgets.of(moving):
        if pdb.best == 0:
            obstacles.append(
                Obstacle(
                    code="W101",
                    subject=f"PodDisruptionBudget {pdb.budget}",
                    workload=c.key,
                    forever=True,
                    message=f"never allows an eviction of {c.key}: {pdb.why}",
                    remedy="",
                    resolution="wait",
                    severity=Severity.WARNING,
                )
            )
    running = not all(p.waiting for p in moving)  # otherwise PAWL-W117 reports the Job
    if running and not c.ignores_disruption:
        fatal = c.backoff_limit == 0
        obstacles.append(
            Obstacle(
                code="W108",
                workload=c.key,
                message="counts an eviction as a pod failure"
                + (" and allows no failures (backoffLimit: 0)." if fatal else "."),
                remedy="Wait for the Job, or add a podFailurePolicy rule that ignores "
                "DisruptionTarget.",
                severity=Severity.WARNING,
                resolution="wait",
            )
        )
    if running and c.deadline is None and not c.suspended:
        obstacles.append(
            Obstacle(
                code="W118",
                workload=c.key,
                message="has no activeDeadlineSeconds, so the drain may wait for it indefinitely.",
                remedy="Wait for the Job, or set a deadline. Its node stays cordoned until it "
                "finishes.",
                severity=Severity.WARNING,
            )
        )
    return Decision(
        workload=c.key,
        kind=kind,
        method="wait" if moving else "stay",
        why="It runs to completion while its node is cordoned."
        if moving
        else "No pod runs on a node that is drained.",
        obstacles=tuple(obstacles),
        resolutions=("wait",) if moving else (),
    )
