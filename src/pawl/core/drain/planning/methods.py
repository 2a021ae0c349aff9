"""Chooses the least disruptive method for moving each workload.

evict          The Eviction API, which is the default. StatefulSet pods move one at a time.
restart        The Deployment's own rolling update (see `restart_rules`).
operator       For operator-managed pods: replicas move first and the primary moves last.
wait           The pod runs to completion.
decide         The pod does not move without a manual decision.
stay           The pod stays on its node.
"""

from collections.abc import Sequence

from pawl.core.drain.inventory.classify import (
    WorkloadClass,
    class_of,
    operator_of,
    runs_to_completion,
)
from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION, Method, MoveConstraints
from pawl.core.drain.planning.find_obstacles import (
    downtime_obstacles,
    leader_obstacles,
    operator_obstacles,
    overlapping_pdb_obstacles,
    pdb_obstacle,
    pod_obstacles,
    start_order_obstacles,
)
from pawl.core.drain.planning.obstacles import Obstacle, Resolution
from pawl.core.drain.planning.restart_rules import (
    max_unavailable_pods,
    restart_reason,
    state_blocker,
    strategy_blocker,
)
from pawl.core.model.findings import Code, Severity, Subject
from pawl.core.model.kube.facts import Controller, FrozenStruct, Pod
from pawl.core.model.kube.owners import is_task


class MethodChoice(FrozenStruct, frozen=True, kw_only=True):
    """The method chosen for moving a workload, and the reason for it.

    `max_concurrent` is the number of pods that may move concurrently.
    """

    workload: str
    kind: WorkloadClass
    method: Method
    why: str
    prefers_restart: bool = False
    max_concurrent: int = 1
    resolutions: tuple[Resolution, ...] = ()
    obstacles: tuple[Obstacle, ...] = ()


def choose_method(
    controller: Controller,
    moving: Sequence[Pod],
    all_pods: Sequence[Pod],
    constraints: MoveConstraints,
    unschedulable_reason: str = "",
) -> MethodChoice:
    """Choose the method for moving a workload's pods off their nodes, and find the problems that
    could block the drain.

    Args:
        controller: The workload's controller.
        moving: The pods that must leave their nodes.
        all_pods: All pods of the workload.
        constraints: The cluster objects that constrain the move.
        unschedulable_reason: Why a surge pod cannot be scheduled, or "" if it can.
    """
    kind = class_of(controller)
    if kind in ("DaemonSet", "static"):
        return _staying(controller, kind)
    is_job = controller.kind in ("Job", "CronJob")
    # An operator with a blocking PDB waits for the eviction request, and then moves the pod itself.
    awaits_tasks = (
        not is_job
        and any(is_task(controller.key, p.shape.runs_to_completion) for p in moving)
        and controller.annotations.get(MOVE_ANNOTATION) != "evict"
        and all(pdb.max_allowed for pdb in constraints.budgets.selecting(moving))
    )
    if kind == "bare" and not awaits_tasks:
        return _bare(controller, moving, constraints)
    obstacles = [*pod_obstacles(controller, moving, constraints)]
    if is_job:
        return _job(controller, kind, moving, constraints, obstacles)
    resolutions: list[Resolution] = []
    if awaits_tasks:
        resolutions.append("wait")
        obstacles.append(_task_obstacle(controller, constraints))
        if runs_to_completion(controller, moving):
            return MethodChoice(
                workload=controller.key,
                kind=kind,
                method="wait",
                why="It runs to completion while its node is cordoned.",
                resolutions=("wait",),
                obstacles=tuple(obstacles),
            )
    reason = restart_reason(controller, all_pods, constraints.budgets)
    unsafe = strategy_blocker(controller, all_pods, constraints)
    blocker = unsafe or state_blocker(controller, all_pods, constraints) or unschedulable_reason
    method: Method = "evict"
    why = blocker if reason else "Its other pods keep serving during each eviction."
    if reason and not blocker:
        method, why = "restart", reason
    elif operator := operator_of(controller):
        method = "operator"
        why = f"An operator manages {operator}."
        obstacles += operator_obstacles(controller, constraints)
    restarts = method == "restart"
    for pdb in constraints.budgets.selecting(moving):
        obstacle = pdb_obstacle(controller, pdb, method, all_pods, constraints, blocker)
        if obstacle is not None:
            obstacles.append(obstacle)
            if obstacle.resolution and obstacle.resolution not in resolutions:
                resolutions.append(obstacle.resolution)
    obstacles += overlapping_pdb_obstacles(moving, constraints, restarts)
    obstacles += start_order_obstacles(controller, moving, all_pods)
    at_once = 1 if restarts else _max_concurrent(controller, moving, constraints)
    if not restarts:
        obstacles += downtime_obstacles(controller, moving, all_pods, blocker or why)
    elif not resolutions:  # No PDB forbids the eviction.
        obstacles += leader_obstacles(controller, moving)
    choice = controller.annotations.get(MOVE_ANNOTATION, "evict")
    if choice not in ("evict", method):
        obstacles.append(
            Obstacle(
                code=Code.ANNOTATION_UNUSABLE,
                workload=controller.key,
                message=f"has the annotation {MOVE_ANNOTATION}: {choice}, which pawl cannot apply. "
                + (blocker if choice == "restart" else "The valid values are restart and evict."),
            )
        )
    return MethodChoice(
        workload=controller.key,
        kind=kind,
        method=method,
        why=why,
        max_concurrent=at_once,
        prefers_restart=bool(reason and not unsafe),
        resolutions=tuple(resolutions),
        obstacles=tuple(obstacles),
    )


def _max_concurrent(
    controller: Controller, moving: Sequence[Pod], constraints: MoveConstraints
) -> int:
    if controller.kind not in ("Deployment", "Rollout", "ReplicaSet", "ReplicationController"):
        return 1
    allowed = [pdb.max_allowed for pdb in constraints.budgets.selecting(moving)]
    return max(1, min(max_unavailable_pods(controller), controller.replicas - 1, *allowed))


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
            code=Code.UNMANAGED_POD,
            about=Subject("pod", controller.name, controller.namespace),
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


def _task_obstacle(controller: Controller, constraints: MoveConstraints) -> Obstacle:
    """Announce the wait for a pod without a Job. It is limited, as an idle runner never exits."""
    annotate = f", or annotate it with {MOVE_ANNOTATION}=evict" * (class_of(controller) != "bare")
    return Obstacle(
        code=Code.NO_DEADLINE,
        workload=controller.key,
        message="has a pod that runs to completion. The drain waits for it, and pauses the run "
        f"after {constraints.eviction_timeout:.0f} s (policy.timeouts.eviction).",
        remedy=f"If the pod does not exit, delete it{annotate}.",
    )


def _job(
    controller: Controller,
    kind: WorkloadClass,
    moving: Sequence[Pod],
    constraints: MoveConstraints,
    obstacles: list[Obstacle],
) -> MethodChoice:
    is_evictable = all(pdb.max_allowed for pdb in constraints.budgets.selecting(moving))
    if is_evictable and controller.annotations.get(MOVE_ANNOTATION) == "evict":
        why = f"Its annotation {MOVE_ANNOTATION} requests eviction."
        return MethodChoice(
            workload=controller.key, kind=kind, method="evict", why=why, obstacles=tuple(obstacles)
        )
    for pdb in constraints.budgets.selecting(moving):
        if pdb.max_allowed == 0:
            obstacles.append(
                Obstacle(
                    code=Code.PDB_NEVER_ALLOWS,
                    about=Subject.of("PodDisruptionBudget", pdb.budget),
                    workload=controller.key,
                    blocks_forever=True,
                    message=f"never allows an eviction of {controller.key}: {pdb.why}",
                    remedy="",
                    resolution="wait",
                    severity=Severity.WARNING,
                )
            )
    running = not all(p.waiting for p in moving)  # otherwise PAWL-W117 reports the Job
    if running and controller.deadline is None and not controller.suspended:
        obstacles.append(
            Obstacle(
                code=Code.NO_DEADLINE,
                workload=controller.key,
                message="has no activeDeadlineSeconds, so the drain may wait for it indefinitely.",
                remedy="Wait for the Job, set a deadline, or annotate it with "
                f"{MOVE_ANNOTATION}=evict.",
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
