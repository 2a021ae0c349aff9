"""Decides whether a Deployment needs a rolling restart to leave a node, and whether that is safe.

The rounding of maxSurge and maxUnavailable follows the Deployment controller (kubernetes,
pkg/controller/deployment/util, `ResolveFenceposts`).
"""

from collections.abc import Sequence

from pawl.core.drain.inventory.classify import operator_of
from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION, MoveConstraints
from pawl.core.drain.inventory.pdb_analysis import PdbIndex
from pawl.core.drain.planning.find_obstacles import claims_of
from pawl.core.model.kube.facts import Controller, Pod
from pawl.core.model.kube.owners import HASH
from pawl.core.model.kube.quantity import resolve_int_or_percent
from pawl.core.model.text import single_line

DEFAULT_ROLLING_SHARE = "25%"
"""The apps/v1 default for a Deployment's maxSurge and maxUnavailable."""
SINGLE_NODE_ACCESS_MODES = {"ReadWriteOnce", "ReadWriteOncePod"}


def restart_reason(c: Controller, pods: Sequence[Pod], pdbs: PdbIndex) -> str | None:
    """Return why a workload's pods should not be evicted, or None if eviction is sufficient."""
    if c.annotations.get(MOVE_ANNOTATION) == "restart":
        return f"Its annotation {MOVE_ANNOTATION} requests a rolling restart."
    if c.replicas == 1:
        return "An eviction would remove its only pod."
    if any(pdb.max_allowed == 0 for pdb in pdbs.selecting(pods)):
        return "Its PDB never allows an eviction."
    if any(len(pdbs.by_pod.get(p.key, ())) > 1 for p in pods):
        return "The Eviction API rejects its pods, because several PDBs select them."
    return None


def strategy_blocker(
    c: Controller, pods: Sequence[Pod], constraints: MoveConstraints
) -> str | None:
    """Return why a workload's specification rules out a restart without downtime, or None."""
    choice = c.annotations.get(MOVE_ANNOTATION)
    if choice == "evict":
        return f"Its annotation {MOVE_ANNOTATION} requests eviction."
    if c.kind != "Deployment":
        return "Only a Deployment can start a replacement pod first."
    if operator_of(c) and choice != "restart":
        return f"The operator that manages {operator_of(c)} may revert a rolling restart."
    if c.paused:
        return "Its rollouts are paused."
    if c.strategy == "Recreate":
        return "Its strategy is Recreate, so the old pod terminates before the new one starts."
    # A rolling update ignores PDBs, so only the workload's owner may choose to exceed them.
    pdbs = () if choice == "restart" else constraints.budgets.selecting(pods)
    if (lost := max_unavailable_pods(c)) > min([c.replicas - 1, *(b.max_allowed for b in pdbs)]):
        return (
            f"A rolling restart would stop {lost} of {c.replicas} pods first, unless the "
            "Deployment's strategy has maxSurge: 1 and maxUnavailable: 0."
        )
    if c.restart_denial:
        return describe_denial(c.restart_denial)
    if c.pinned and c.shape.host_ports:
        return f"A second pod on {c.pinned} cannot use the same host port."
    for s in (s for s in constraints.hash_selectors if s.namespace == c.namespace):
        if all(key == HASH or c.pod_labels.get(key) == value for key, value in s.selector):
            return f"Service {s.name} selects by {HASH}, which a rolling restart changes."
    for claim in claims_of(c, (), constraints):
        if claim.modes and set(claim.modes) <= SINGLE_NODE_ACCESS_MODES:
            return (
                f"Its claim {claim.name} is {' '.join(claim.modes)}, so a second node cannot mount "
                "the volume until it is detached from the first."
            )
    return None


def describe_denial(error: str) -> str:
    """Return the reason for evicting a Deployment whose dry-run restart failed with `error`."""
    return f"The API server rejects a rolling restart: {single_line(error).rstrip('.')}."


def state_blocker(c: Controller, pods: Sequence[Pod], constraints: MoveConstraints) -> str | None:
    """Return why a rolling restart would currently stall, or None.

    That includes a rollout that is failing, and standby pods that are Ready only as the leader.
    """
    live = [p for p in pods if not p.terminating]
    if live and (sum(p.ready for p in live) < c.replicas or any(p.waiting for p in live)):
        return "Some of its pods are not Ready, so a rolling restart may never complete."
    shape = live[0].shape if live else c.shape  # Admission adds sidecars and default limits.
    for quota in constraints.quotas.get(c.namespace, ()):
        for left, need, what in (
            (quota.pods, 1, "pods"),
            (quota.replica_sets, 1, "ReplicaSets"),
            (quota.cpu, shape.cpu, "CPU"),
            (quota.memory, shape.memory, "memory"),
            (quota.cpu_limit, shape.cpu_limit, "CPU limit"),
            (quota.memory_limit, shape.memory_limit, "memory limit"),
        ):
            if left is not None and left < need:
                return f"ResourceQuota {quota.name} leaves no {what} for a second pod."
    return None


def update_stops_all_pods(c: Controller, pods: int) -> bool:
    """Return whether a change of the pod template leaves the workload without a Ready pod.

    See https://kubernetes.io/docs/concepts/workloads/controllers/deployment/#strategy.
    """
    if c.kind == "DaemonSet":
        surges = resolve_int_or_percent(c.max_surge or "0", pods, round_up=True)
        unavailable = resolve_int_or_percent(c.max_unavailable or "1", pods, round_up=True)
        return 0 < pods <= unavailable and not surges and c.strategy != "OnDelete"
    if c.kind == "StatefulSet":
        return c.replicas == 1 and c.strategy != "OnDelete"
    if c.kind not in ("Deployment", "Rollout") or not c.replicas:
        return False
    return c.strategy == "Recreate" or max_unavailable_pods(c) >= c.replicas


def max_unavailable_pods(c: Controller) -> int:
    """Return the number of pods that may be unavailable during a rolling update of the workload."""
    surge = resolve_int_or_percent(c.max_surge or DEFAULT_ROLLING_SHARE, c.replicas, round_up=True)
    share = c.max_unavailable or DEFAULT_ROLLING_SHARE
    return max(resolve_int_or_percent(share, c.replicas, round_up=False), 0 if surge else 1)
