"""Finds obstacles to moving a workload: PDBs, claims, finalizers, operators and webhooks.

Each obstacle records whether it would block `kubectl drain` forever, and how the plan resolves it.
"""

from collections.abc import Iterable, Sequence

from pawl.core.drain.inventory.classify import (
    can_switch_over,
    operator_of,
    runs_to_completion,
)
from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION, Method, MoveConstraints
from pawl.core.drain.inventory.pdb_analysis import PdbAnalysis
from pawl.core.drain.planning.obstacles import DEGRADED_REMEDY, Obstacle, Resolution
from pawl.core.model.findings import Code, Severity, Subject
from pawl.core.model.kube.facts import Claim, Controller, Pod, PodShape
from pawl.core.model.plural import counted

JOB_TRACKING = "batch.kubernetes.io/job-tracking"
"""The finalizer that the Job controller adds and removes itself."""


def pdb_obstacle(
    controller: Controller,
    pdb: PdbAnalysis,
    method: Method,
    all_pods: Sequence[Pod],
    constraints: MoveConstraints,
    restart_blocker: str = "",
) -> Obstacle | None:
    """Return a description of how a PDB blocks or affects the drain of a workload, or None if it
    does not.

    Args:
        controller: The workload's controller.
        pdb: The analysis of the PDB.
        method: The method chosen for the workload.
        all_pods: All pods of the workload.
        constraints: The cluster objects that constrain the move.
        restart_blocker: Why a rolling restart cannot replace the evictions.
    """
    operator = budget_operator(controller, pdb, all_pods, constraints)
    all_down = bool(all_pods) and not any(p.ready for p in all_pods)
    if pdb.max_allowed > 0 or (all_down and method != "manual" and not operator):
        return _unhealthy_pods(controller, pdb, method, all_pods)
    found = _resolution(controller, pdb, method, all_pods) or ("retry" if operator else "")
    if (
        not found
        and pdb.cause == "all"
        and (unhealthy := _unhealthy_pods(controller, pdb, method, all_pods))
    ):
        return unhealthy
    retry = found == "retry"
    verdict = (
        f"allows no eviction of {controller.key} until the operator that manages {operator} "
        "relaxes it"
    )
    return Obstacle(
        code=Code.PDB_NEVER_ALLOWS,
        about=Subject.of("PodDisruptionBudget", pdb.budget),
        workload=controller.key,
        blocks_forever=True,
        message=(
            f"{verdict if retry else f'never allows an eviction of {controller.key}'}: {pdb.why}"
            + (f" {restart_blocker}" if restart_blocker and not found else "")
        ),
        remedy="" if found else _remedy(pdb, constraints),
        resolution=found,
        severity=Severity.WARNING if found else Severity.BLOCKER,
    )


def budget_operator(
    controller: Controller, pdb: PdbAnalysis, all_pods: Sequence[Pod], constraints: MoveConstraints
) -> str | None:
    """Return the custom resource whose operator can unblock a PDB during a drain, or None.

    Operators use a PDB that allows no disruption to intercept drains. They remove it, or move the
    pod themselves, when the node is cordoned or the eviction is requested. Such a PDB is recognized
    by a custom resource that owns the PDB or its pods. An eviction webhook is no evidence, because
    those webhooks usually match every pod in the cluster.
    """
    if len(all_pods) == 1 and all_pods[0].primary:
        return None  # there is no replica to fail over to
    of_pods = operator_of(controller) if pdb.cause == "all" else ""
    return constraints.budget_objects[pdb.budget].operator or of_pods or None


def _unhealthy_pods(
    controller: Controller, pdb: PdbAnalysis, method: Method, all_pods: Sequence[Pod]
) -> Obstacle | None:
    """Return a drain obstacle if pods that are not Ready use up all the disruptions that a PDB
    allows."""
    unready = [p for p in all_pods if not p.ready and not p.terminating]
    if pdb.now > 0 or not unready or method == "restart":
        return None
    resolution: Resolution = ""
    if not any(p.ready for p in all_pods):
        # The Eviction API ignores PDBs for Pending pods.
        if pdb.always_allow or not any(p.phase == "Running" for p in unready):
            return None
        resolution = "" if method == "manual" else "always-allow"
    elif pdb.always_allow or not any(p.phase == "Running" or p.waiting for p in unready):
        return None  # the pods may become Ready on another node, or are still starting
    reason = f" ({unready[0].waiting})" if unready[0].waiting else ""
    return Obstacle(
        code=Code.PDB_EXHAUSTED,
        about=Subject.of("PodDisruptionBudget", pdb.budget),
        workload=controller.key,
        blocks_forever=True,
        message=(
            f"allows no eviction while {len(unready)} of {len(all_pods)} pods of {controller.key} "
            "are not "
            f"Ready{reason}: {pdb.healthy} are healthy and "
            f"{pdb.desired} "
            "are "
            "required."
        ),
        remedy=DEGRADED_REMEDY if resolution else "Fix the pods, or relax the PDB for the upgrade.",
        resolution=resolution,
        severity=Severity.WARNING if resolution else Severity.BLOCKER,
    )


def _resolution(
    controller: Controller, pdb: PdbAnalysis, method: Method, all_pods: Sequence[Pod]
) -> Resolution:
    """Return the preferred way for pawl to drain a workload whose PDB blocks evictions, or "" if
    that needs manual action."""
    if method == "restart":
        return "restart"
    # A PDB for the primary allows the eviction after a switchover.
    return "operator" if pdb.pods == 1 and can_switch_over(controller, all_pods) else ""


def _remedy(pdb: PdbAnalysis, constraints: MoveConstraints) -> str:
    if owner := constraints.budget_objects[pdb.budget].operator:
        example = (
            " (spec.enablePDB: false in CloudNativePG)" if owner.startswith("Cluster/") else ""
        )
        return (
            f"Add an instance to {owner}, or disable the PDB in that resource{example}. Its "
            "operator reverts changes to the PDB itself."
        )
    match pdb.cause:
        case "no scale" | "no controller":
            return "Set minAvailable to an integer below the number of pods, or delete the PDB."
        case _ if pdb.counts_pods:
            return "Set maxUnavailable: 1, run more replicas than the PDB requires, or delete it."
        case _:
            return "Set maxUnavailable: 1, or delete the PDB."


def overlapping_pdb_obstacles(
    moving: Sequence[Pod], constraints: MoveConstraints, restarts: bool = False
) -> Iterable[Obstacle]:
    """Yield a drain obstacle if several PDBs select one of the pods that must be evicted.

    The Eviction API returns 500 for such a pod even if all pods are healthy. A rolling restart
    needs no eviction.
    """
    for p in moving:
        pdbs = constraints.budgets.by_pod.get(p.key, ())
        if len(pdbs) > 1:
            yield Obstacle(
                code=Code.PDB_NEVER_ALLOWS,
                workload=p.owner,
                blocks_forever=True,
                message=f"has pods that {len(pdbs)} PodDisruptionBudgets select "
                f"({', '.join(pdbs)}). The Eviction API always rejects such pods.",
                remedy=""
                if restarts
                else "Change the selectors so that only one PDB selects these pods.",
                resolution="restart" if restarts else "",
                severity=Severity.WARNING if restarts else Severity.BLOCKER,
            )
            return


def downtime_obstacles(
    controller: Controller, moving: Sequence[Pod], all_pods: Sequence[Pod], why: str
) -> Iterable[Obstacle]:
    """Yield the downtime that evictions cause. `why` is the reason for evicting the pods."""
    nodes = tuple(sorted({p.node for p in moving}))
    ready = sum(p.ready and not p.terminating for p in all_pods)
    if controller.replicas == 1 or (ready == 1 and any(p.ready for p in moving)):
        yield Obstacle(
            code=Code.EVICTION_DOWNTIME,
            workload=controller.key,
            message=f"is down while its only Ready pod moves. {why}",
            nodes=nodes,
            downtime="eviction",
        )
    elif can_switch_over(controller, all_pods) and any(p.primary for p in moving):
        yield Obstacle(
            code=Code.PRIMARY_SWITCHOVER,
            workload=controller.key,
            message="accepts no writes while its primary switches over to a replica. The drains "
            f"cause up to {counted(len(nodes), 'switchover')}.",
            nodes=nodes,
            downtime="switchover",
        )


def leader_obstacles(controller: Controller, moving: Sequence[Pod]) -> Iterable[Obstacle]:
    """Announce the eviction that completes the restart of a pod that is Ready only as the leader.
    The API does not show whether a readiness probe depends on the leader election."""
    is_probed = controller.shape.has_readiness_probe
    has_chosen = MOVE_ANNOTATION in controller.annotations
    if moving and controller.elects_leader and is_probed and not has_chosen:
        yield Obstacle(
            code=Code.READY_ONLY_AS_LEADER,
            workload=controller.key,
            message="uses leader election. If its new pod runs but does not become Ready, pawl "
            "evicts the old pod, and the workload is down until the new pod is the leader.",
            remedy=f"To pause the run instead, annotate it with {MOVE_ANNOTATION}=restart.",
            nodes=(moving[0].node,),
            downtime="leader-election",
        )


def claims_of(
    controller: Controller, pods: Iterable[Pod], constraints: MoveConstraints
) -> list[Claim]:
    """Return the existing PersistentVolumeClaims that the workload's template or pods use."""
    names = dict.fromkeys([*controller.claims, *(name for p in pods for name in p.claims)])
    found = (constraints.claims.get(f"{controller.namespace}/{n}") for n in names)
    return [f for f in found if f is not None]


def pod_obstacles(
    controller: Controller, moving: Sequence[Pod], constraints: MoveConstraints
) -> Iterable[Obstacle]:
    """Yield the obstacles that tie a workload's pods or their data to a node."""
    for rule in _POD_CHECKS:
        yield from rule(controller, moving, constraints)


def _do_not_evict(
    controller: Controller, moving: Sequence[Pod], _: MoveConstraints
) -> Iterable[Obstacle]:
    kept = next((p for p in moving if p.kept and not p.waiting), None)
    if kept is not None and not runs_to_completion(controller, [kept]):
        yield opt_out_obstacle(controller.key, kept.key, kept.kept)


def opt_out_obstacle(workload: str, pod: str, annotation: str) -> Obstacle:
    """Return the blocker for a pod ("namespace/name") that opts out of eviction."""
    return Obstacle(
        code=Code.EVICTION_OPT_OUT,
        workload=workload,
        message=f"pod {pod} opts out of eviction with the annotation {annotation}.",
    )


def _finalizers(
    controller: Controller, moving: Sequence[Pod], _: MoveConstraints
) -> Iterable[Obstacle]:
    with_finalizers = [p for p in moving if set(p.finalizers) - {JOB_TRACKING}]
    stuck = next((p for p in with_finalizers if p.terminating), None)
    if stuck is not None:
        yield Obstacle(
            code=Code.POD_FINALIZER,
            about=Subject.of("pod", stuck.key),
            workload=controller.key,
            blocks_forever=True,
            message=f"is stuck terminating because of finalizer {', '.join(stuck.finalizers)}.",
        )
    running = next((p for p in with_finalizers if not p.terminating), None)
    if running is not None:
        yield Obstacle(
            code=Code.POD_FINALIZER,
            about=Subject.of("pod", running.key),
            workload=controller.key,
            message="will keep terminating after its eviction until finalizer "
            f"{', '.join(running.finalizers)} is removed.",
            remedy="Check that the finalizer's controller is running.",
            severity=Severity.WARNING,
        )


def _long_grace_period(
    controller: Controller, moving: Sequence[Pod], constraints: MoveConstraints
) -> Iterable[Obstacle]:
    grace = _shape(controller, moving).grace
    if grace > constraints.eviction_timeout:
        yield Obstacle(
            code=Code.LONG_GRACE_PERIOD,
            workload=controller.key,
            message=f"may take {grace:.0f} s to terminate (terminationGracePeriodSeconds), but a "
            f"drain waits only {constraints.eviction_timeout:.0f} s.",
        )


def _claims(
    controller: Controller, moving: Sequence[Pod], constraints: MoveConstraints
) -> Iterable[Obstacle]:
    named = dict.fromkeys([*controller.claims, *(n for p in moving for n in p.claims)])
    missing = [n for n in named if f"{controller.namespace}/{n}" not in constraints.claims]
    if missing and moving:
        yield Obstacle(
            code=Code.CLAIM_MISSING,
            workload=controller.key,
            blocks_forever=True,
            message=f"uses the PersistentVolumeClaim {missing[0]}, which does not exist, so a "
            "replacement pod cannot start.",
            severity=Severity.BLOCKER if any(p.ready for p in moving) else Severity.WARNING,
        )
    for claim in claims_of(controller, moving, constraints):
        is_used = any(claim.name in p.claims and not p.terminating for p in moving)
        if claim.terminating and is_used and not claim.ephemeral:
            yield Obstacle(
                code=Code.LOCAL_DATA,
                workload=controller.key,
                message=f"uses the claim {claim.name}, which is being deleted. An eviction "
                "completes that deletion, which can delete the volume.",
                remedy="Copy the data, then delete the pod and create the claim again.",
            )


def start_order_obstacles(
    controller: Controller, moving: Sequence[Pod], all_pods: Sequence[Pod]
) -> Iterable[Obstacle]:
    """Find healthy StatefulSet pods that are not recreated while a lower ordinal is not Ready."""
    if controller.kind != "StatefulSet" or not controller.ordered:
        return
    first = min((p for p in all_pods if not p.ready), key=lambda p: p.ordinal, default=None)
    if first and any(p.ready and p.ordinal > first.ordinal for p in moving):
        yield Obstacle(
            code=Code.STATEFULSET_STUCK,
            workload=controller.key,
            message=f"starts its pods in order, and pod {first.name} is not Ready. An evicted pod "
            "with a higher ordinal would stay down until that changes.",
            remedy=f"Fix pod {first.key} before the upgrade.",
        )


def _custom_scheduler(
    controller: Controller, moving: Sequence[Pod], _: MoveConstraints
) -> Iterable[Obstacle]:
    name = _shape(controller, moving).scheduler
    if name != "default-scheduler":
        yield Obstacle(
            code=Code.CUSTOM_SCHEDULER,
            workload=controller.key,
            message=f"uses the scheduler {name}, but pawl only simulates the default scheduler.",
        )


_POD_CHECKS = (
    _do_not_evict,
    _finalizers,
    _long_grace_period,
    _claims,
    _custom_scheduler,
)


def _shape(controller: Controller, moving: Sequence[Pod]) -> PodShape:
    """Return the spec of one of the workload's running pods, or that of its pod template if none of
    its pods has to move."""
    return moving[0].shape if moving else controller.shape


def operator_obstacles(controller: Controller, constraints: MoveConstraints) -> Iterable[Obstacle]:
    """Yield drain findings for a workload that a Kubernetes operator manages, if a webhook
    intercepts its evictions."""
    eviction_webhooks = [h for h in constraints.hooks if h.evictions and h.service]
    if eviction_webhooks:
        yield Obstacle(
            code=Code.EVICTION_WEBHOOK,
            workload=controller.key,
            message=f"webhook {eviction_webhooks[0].name} is called for each eviction, and may "
            "deny it in order to move the pod itself.",
            resolution="operator",
        )
