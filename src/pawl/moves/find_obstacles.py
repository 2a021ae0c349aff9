"""Find what keeps a workload from moving: budgets, ties of its pods, operators, webhooks.

Each finding says whether a plain drain would wait for it forever, and what the plan does about it.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pawl.model.findings import Severity
from pawl.moves.obstacles import RETRY_REMEDY, Obstacle, Resolution
from pawl.workloads.budgets import Reach
from pawl.workloads.classify import class_of, operator_of
from pawl.workloads.facts import Claim, Controller, Pod, Shape, names_primary
from pawl.workloads.quantity import size
from pawl.workloads.surroundings import Method, Surroundings

LARGE_SCRATCH = 10 << 30
"""Bytes of an emptyDir from which its loss is a person's decision: temporary files and caches are
given some GiB by habit, where the container's own files are read-only."""
SYSTEM_PATHS = ("/dev/", "/etc/", "/lib/", "/proc/", "/run/", "/sys/", "/var/log/", "/var/run/")
"""Host directories that every node has and that hold no application data."""
JOB_TRACKING = "batch.kubernetes.io/job-tracking"
"""The Job controller's own finalizer, which it takes away itself."""


def of_budget(
    c: Controller,
    r: Reach,
    method: Method,
    every: Sequence[Pod],
    around: Surroundings,
    one_more: bool = False,
) -> Obstacle | None:
    """Return the obstacle that a disruption budget is, or None.

    `one_more`: there is room for one replica more, in case that helps.
    """
    operator = budget_operator(c, r, every, around)
    all_down = bool(every) and not any(p.ready for p in every)
    if r.best > 0 or (all_down and method != "decide" and not operator):
        return _unhealthy_pods(c, r, method, every)
    found = _resolution(c, r, method, every, around, one_more) or ("retry" if operator else "")
    # One extra pod does not open a PDB that is already short of healthy pods.
    needs_healthy = found == "scale" or (found == "surge" and method == "surge")
    if needs_healthy and (unhealthy := _unhealthy_pods(c, r, method, every)):
        return unhealthy
    retry = found == "retry"
    verdict = f"allows no eviction of {c.key} until the operator of {operator} opens it"
    return Obstacle(
        code="W101",
        subject=f"PodDisruptionBudget {r.budget}",
        workload=c.key,
        forever=True,
        message=f"{verdict if retry else f'never allows an eviction of {c.key}'}: {r.why}",
        remedy=RETRY_REMEDY if retry else "" if found else _remedy(r),
        resolution=found,
        severity=Severity.WARNING if found else Severity.BLOCKER,
    )


def budget_operator(
    c: Controller, r: Reach, every: Sequence[Pod], around: Surroundings
) -> str | None:
    """Return the custom resource whose operator can open a PDB during a drain, or None.

    Operators use a PDB that allows no disruption to intercept drains. They remove it, or move the
    pod themselves, when the node is cordoned or the eviction is requested. Such a PDB is recognized
    by a custom resource that owns the PDB or its pods. An eviction webhook is no evidence, because
    those webhooks usually match every pod in the cluster.
    """
    if len(every) == 1 and every[0].primary:
        return None  # there is no replica to fail over to
    of_pods = operator_of(c) if r.cause == "all" else ""
    return around.budget_objects[r.budget].operator or of_pods or None


def _unhealthy_pods(
    c: Controller, r: Reach, method: Method, every: Sequence[Pod]
) -> Obstacle | None:
    """Return an obstacle if pods that are not Ready use up the PDB."""
    unready = [p for p in every if not p.ready and not p.terminating]
    if r.now > 0 or not unready:
        return None
    way: Resolution = ""
    if not any(p.ready for p in every):
        # The Eviction API ignores PDBs for Pending pods.
        if r.always_allow or not any(p.phase == "Running" for p in unready):
            return None
        way = "" if method == "decide" else "always-allow"
    elif method == "surge" and r.healthy >= r.desired:
        way = "surge"
    elif r.always_allow or not any(p.phase == "Running" or p.waiting for p in unready):
        return None  # the pods may become Ready on another node, or are still starting
    reason = f" ({unready[0].waiting})" if unready[0].waiting else ""
    return Obstacle(
        code="W103",
        subject=f"PodDisruptionBudget {r.budget}",
        workload=c.key,
        forever=True,
        message=f"allows nothing while {len(unready)} of {len(every)} pods of {c.key} are not "
        f"Ready{reason}: {r.healthy} are healthy, {r.desired} are needed.",
        remedy="" if way else "Fix the pods, or relax the PDB for the upgrade.",
        resolution=way,
        severity=Severity.WARNING if way else Severity.BLOCKER,
    )


def _resolution(
    c: Controller,
    r: Reach,
    method: Method,
    every: Sequence[Pod],
    around: Surroundings,
    one_more: bool,
) -> Resolution:
    """Return the first way in which the plan can resolve it; "" if a person must decide."""
    if method == "surge-restart" or (method == "surge" and r.surplus_helps):
        # The scale that a budget counts by stays what it is while a released pod counts as
        # healthy, so the budget allows exactly the surplus.
        return "surge"
    # The primary's own budget opens when another member leads; who is alone has no other. The
    # operator's StatefulSet need not name it, but a label that stands in a template never moves.
    led = method == "operator" or not names_primary(c.pod_labels)
    if led and r.pods == 1 < len(every) and any(p.primary for p in every):
        return "operator"
    scaler = around.autoscalers.get(c.key)
    room = scaler is None or scaler.maximum > max(c.replicas, scaler.minimum)
    many = c.replicas > 1 or (c.strategy != "Recreate" and c.kind != "StatefulSet")
    own_claims = c.claims or c.claim_templates
    if (
        r.surplus_helps
        and r.counts_pods
        and one_more
        and c.kind in ("Deployment", "StatefulSet", "ReplicaSet")
        and not own_claims
        and many
        and room
        and len(r.workloads) == 1
    ):
        return "scale"
    return ""


def _remedy(r: Reach) -> str:
    match r.cause:
        case "no scale" | "no controller":
            return "Set minAvailable to an integer below the number of pods, or delete the PDB."
        case _ if r.counts_pods:
            return "Set maxUnavailable: 1, run more replicas than the PDB requires, or delete it."
        case _:
            return "Set maxUnavailable: 1, or delete the PDB."


def of_two_budgets(
    moving: Sequence[Pod], around: Surroundings, surging: bool = False
) -> Iterable[Obstacle]:
    """Find pods that several budgets select.

    The Eviction API answers 500 for them even if all is healthy. After a surge, pawl checks both
    budgets and deletes the old pod.
    """
    for p in moving:
        own = around.budgets.of_pod.get(p.key, ())
        if len(own) > 1:
            yield Obstacle(
                code="W102",
                workload=p.owner,
                forever=True,
                message=f"pods are selected by {len(own)} disruption budgets "
                f"({', '.join(own)}): the Eviction API refuses them always.",
                remedy=""
                if surging
                else "Change the selectors so that only one PDB selects these pods.",
                resolution="surge" if surging else "",
                severity=Severity.WARNING if surging else Severity.BLOCKER,
            )
            return


def missing_capacity(c: Controller, every: Sequence[Pod], why: str) -> Obstacle:
    alone = len(every) <= 1
    return Obstacle(
        code="W113",
        workload=c.key,
        message=("is down while its pod moves. " if alone else "has fewer pods while it moves. ")
        + why,
        remedy="Announce it, or let it surge." if alone else "Nothing to do within its budget.",
        severity=Severity.WARNING if alone else Severity.INFO,
    )


def claims_of(c: Controller, pods: Iterable[Pod], around: Surroundings) -> list[Claim]:
    names = dict.fromkeys([*c.claims, *(name for p in pods for name in p.claims)])
    found = (around.claims.get(f"{c.namespace}/{n}") for n in names)
    return [f for f in found if f is not None]


def of_pods(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Iterable[Obstacle]:
    """Find what ties the workload's pods, or their data, to the node."""
    for rule in _OF_PODS:
        yield from rule(c, moving, around)


def _asks_to_stay(c: Controller, moving: Sequence[Pod], _: Surroundings) -> Iterable[Obstacle]:
    kept = next((p for p in moving if p.kept and not p.waiting), None)
    if kept is not None and class_of(c) not in ("Job", "CronJob"):  # Jobs run to completion
        yield Obstacle(
            code="W111",
            workload=c.key,
            message=f"pod {kept.key} carries {kept.kept}: it asks not to be evicted.",
            remedy="Move the pod at a time that suits its owner, or remove the annotation.",
        )


def _finalizers(c: Controller, moving: Sequence[Pod], _: Surroundings) -> Iterable[Obstacle]:
    bound = [p for p in moving if set(p.finalizers) - {JOB_TRACKING}]
    held = next((p for p in bound if p.terminating), None)
    if held is not None:
        yield Obstacle(
            code="W110",
            subject=f"pod {held.key}",
            workload=c.key,
            forever=True,
            message=f"was deleted and stays: finalizer {', '.join(held.finalizers)}.",
            remedy="See to the controller that must take the finalizer away.",
        )
    later = next((p for p in bound if not p.terminating), None)
    if later is not None:
        yield Obstacle(
            code="W110",
            subject=f"pod {later.key}",
            workload=c.key,
            message=f"will stay after its eviction until finalizer "
            f"{', '.join(later.finalizers)} is taken away.",
            remedy="Check that its controller runs.",
            severity=Severity.WARNING,
        )


def _grace(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Iterable[Obstacle]:
    grace = _shape(c, moving).grace
    if grace > around.patience:
        yield Obstacle(
            code="W112",
            workload=c.key,
            message=f"may take {grace:.0f} s to end (terminationGracePeriodSeconds), a drain "
            f"waits {around.patience:.0f} s.",
            remedy="Raise policy.timeouts.eviction above it; pawl never cuts a grace period short.",
            severity=Severity.WARNING,
        )


def _claims(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Iterable[Obstacle]:
    named = dict.fromkeys([*c.claims, *(n for p in moving for n in p.claims)])
    missing = [n for n in named if f"{c.namespace}/{n}" not in around.claims]
    if missing and moving:
        yield Obstacle(
            code="W107",
            workload=c.key,
            forever=True,
            message=f"needs the claim {missing[0]}, which is not there: no new pod can start.",
            remedy="Make the claim, or take the volume out of the template.",
            severity=Severity.BLOCKER if any(p.ready for p in moving) else Severity.WARNING,
        )
    for claim in claims_of(c, moving, around):
        volume = around.volumes.get(claim.volume)
        if volume is None or not volume.local or (around.in_place and volume.node_terms):
            continue
        if around.in_place:
            yield Obstacle(
                code="W106",
                workload=c.key,
                message=f"claim {claim.name} is the hostPath volume {volume.name}, which has no "
                "node affinity. After the drain, the pod can start on a node without its data.",
                remedy="Bind the pod to its node with a nodeSelector, or move the data.",
                severity=Severity.WARNING,
            )
        else:
            yield Obstacle(
                code="W106",
                workload=c.key,
                forever=True,
                message=f"claim {claim.name} is the local volume {volume.name}: its data stays on "
                "the old node, and a new pod cannot start anywhere else.",
                remedy="Move the data (replicate, back up and restore, or a new claim), or keep "
                "the node.",
            )
        return


def _scratch(c: Controller, moving: Sequence[Pod], _: Surroundings) -> Iterable[Obstacle]:
    s = _shape(c, moving)
    large = s.scratch_limit >= LARGE_SCRATCH
    loses_data = moving and s.scratch and c.kind not in ("Job", "CronJob")
    if loses_data and (large or c.kind == "StatefulSet"):
        limit = f" of up to {size(s.scratch_limit)}" if s.scratch_limit else ""
        yield Obstacle(
            code="W106",
            workload=c.key,
            message=f"keeps data in an emptyDir{limit}, which is lost when its pod goes.",
            remedy="Check that it can be made again, or give it a volume.",
            severity=Severity.BLOCKER if large else Severity.WARNING,
        )


def _host_paths(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Iterable[Obstacle]:
    paths = _shape(c, moving).host_paths
    if paths and not around.in_place and class_of(c) not in ("DaemonSet", "static"):
        yield Obstacle(
            code="W106",
            workload=c.key,
            message=f"reads {', '.join(paths)} of its node, which a new node may not have.",
            remedy="Check that the new node has it, or that it may be empty.",
            severity=Severity.WARNING,
        )


def _host_data(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Iterable[Obstacle]:
    """Find hostPath data that a pod leaves behind when an in-place upgrade moves it."""
    s = _shape(c, moving)
    paths = [p for p in s.host_paths if p != "/" and not f"{p}/".startswith(SYSTEM_PATHS)]
    unbound = not (s.node_selector or s.node_terms or c.pinned or operator_of(c))
    if around.in_place and moving and paths and unbound and c.kind not in ("Job", "Pod"):
        yield Obstacle(
            code="W106",
            workload=c.key,
            message=f"mounts the hostPath {', '.join(paths)}. The drain moves its pod to another "
            "node, where that directory has different contents.",
            remedy="If the pod stores data there, bind it to its node with a nodeSelector.",
            severity=Severity.WARNING,
        )


def of_start_order(
    c: Controller, moving: Sequence[Pod], every: Sequence[Pod]
) -> Iterable[Obstacle]:
    """Find healthy StatefulSet pods that are not recreated while a lower ordinal is not Ready."""
    if c.kind != "StatefulSet" or not c.ordered:
        return
    first = min((p for p in every if not p.ready), key=lambda p: p.ordinal, default=None)
    if first and any(p.ready and p.ordinal > first.ordinal for p in moving):
        yield Obstacle(
            code="W122",
            workload=c.key,
            message=f"starts its pods in order, and pod {first.name} is not Ready. An evicted pod "
            "with a higher ordinal is not recreated until that changes, and the run then pauses.",
            remedy=f"Fix pod {first.key} before the upgrade.",
            severity=Severity.WARNING,
        )


def _scheduler(c: Controller, moving: Sequence[Pod], _: Surroundings) -> Iterable[Obstacle]:
    name = _shape(c, moving).scheduler
    if name != "default-scheduler":
        yield Obstacle(
            code="W120",
            workload=c.key,
            message=f"is placed by {name}; the simulation knows the default scheduler only.",
            remedy="Check by hand that it will place it.",
            severity=Severity.WARNING,
        )


_OF_PODS = (
    _asks_to_stay,
    _finalizers,
    _grace,
    _claims,
    _scratch,
    _host_paths,
    _host_data,
    _scheduler,
)


def _shape(c: Controller, moving: Sequence[Pod]) -> Shape:
    """Return the specification of a running pod, else that of the template."""
    return moving[0].shape if moving else c.shape


def of_operator(c: Controller, moving: Sequence[Pod], around: Surroundings) -> Iterable[Obstacle]:
    deciding = [h for h in around.hooks if h.evictions and h.service]
    primaries = [p for p in moving if p.primary]
    if primaries:
        yield Obstacle(
            code="W114",
            workload=c.key,
            message=f"{primaries[0].key} is the primary: its operator must switch over to a member "
            "on an open node before it goes.",
            remedy="Nothing to do: members move first, the primary last.",
            severity=Severity.INFO,
            resolution="operator",
        )
    if deciding:
        yield Obstacle(
            code="W115",
            workload=c.key,
            message=f"webhook {deciding[0].name} is asked before each eviction, and may deny it in "
            "order to move the pod itself.",
            remedy="Nothing to do: a denial is waited for, not forced.",
            severity=Severity.WARNING,
            resolution="operator",
        )
