"""Decides the order in which workloads leave a draining node, and which of them may surge (start a
replacement pod before the old pod is evicted).

The workloads are read after the node is cordoned, and passed to the same planner that `pawl
workloads` uses. Drains that begin together share the read, but each has its own plan.

A surge removes a label from the pod, so pawl must know every object that selects by that label. If
a resource list cannot be read, pods are therefore evicted in no particular order and without
surging. If a single object cannot be read, surging is disabled only in its namespace.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial

import msgspec

from pawl.core.drain.inventory.constraints import Method
from pawl.core.drain.inventory.facts import Workloads
from pawl.core.drain.inventory.owners import HASH, top_level_owner
from pawl.core.drain.planning.move_plan import MovePlan, WorkloadPlan
from pawl.core.drain.planning.obstacles import Resolution
from pawl.core.drain.planning.planner import DrainPlanner
from pawl.core.drain.planning.schedule import MoveBatch, dependency_levels
from pawl.core.engine.context import Context
from pawl.core.model.errors import PawlError
from pawl.core.model.plan import Plan
from pawl.core.model.settings.pace import Pace
from pawl.core.ports.kube import Pod

LAST_TIER = 1 << 30
"""The position in the drain order for pods whose workload is unknown. They are evicted last."""
ALL_READY = 1 << 30
"""A special value for the number of Ready pods that a drain waits for. It means all desired
replicas of the workload."""


class WorkloadDrain(msgspec.Struct, frozen=True, kw_only=True):
    """How the pods of one workload are drained.

    Attributes:
        workload: The workload's key, "namespace/Kind/name".
        max_concurrent: The maximum number of its pods that may move concurrently.
        seconds: The predicted duration of one pod's move.
        needs: The throttle slots that a moving pod occupies, each with its limit.
        budgets: The names of the PDBs that select its pods.
        ready: The maximum number of Ready pods that a drain waits for. It is lower than the replica
            count for a workload that was unhealthy before the run.
    """

    workload: str
    tier: int
    method: Method
    max_concurrent: int
    seconds: float = 0.0
    dependencies: tuple[str, ...] = ()
    needs: tuple[tuple[str, int], ...] = ()
    resolutions: tuple[Resolution, ...] = ()
    budgets: tuple[str, ...] = ()
    ready: int = ALL_READY
    pinned: bool = False

    @property
    def kind_and_name(self) -> str:
        """Return the workload's kind and name without its namespace, such as "Deployment/web" for
        "shop/Deployment/web"."""
        return self.workload.partition("/")[2]


class DrainOrder:
    """The order in which the workloads on one node are drained, and the method for moving each
    one. `default_limit` is the number of pods of an unknown workload that may move at once."""

    def __init__(self, workloads: dict[str, WorkloadDrain], default_limit: int = LAST_TIER) -> None:
        self._workloads, self._default_limit = workloads, default_limit

    def of(self, pod: Pod) -> WorkloadDrain:
        """Return the drain settings of the pod's workload.

        Pods of an unknown workload are evicted last, except that Job pods run to completion.
        """
        key = workload_of(pod)
        method: Method = "wait" if pod.owner.startswith("Job/") else "evict"
        return self._workloads.get(key) or WorkloadDrain(
            workload=key, tier=LAST_TIER, method=method, max_concurrent=self._default_limit
        )

    def runs_to_completion(self, pod: Pod) -> bool:
        """Return whether the drain waits for the pod to complete instead of evicting it."""
        return self.of(pod).method == "wait"

    def waits_for_operator(self, pod: Pod) -> bool:
        """Return whether the pod can only be evicted after the Kubernetes operator that manages it
        has relaxed its PDB."""
        return "retry" in self.of(pod).resolutions


def workload_of(pod: Pod) -> str:
    """Return the key of the pod's workload, with the Deployment in place of its ReplicaSet."""
    kind, _, name = (pod.controller or f"Pod/{pod.name}").partition("/")
    return "/".join((pod.namespace, *top_level_owner(kind, name, {HASH: pod.template})))


async def drain_order(ctx: Context, node: str) -> DrainOrder:
    """Read the workloads and plan the drain of one node.

    If the workloads cannot be read, log the reason and evict all pods without ordering.
    """
    # Without a limit, concurrent drains could evict every replica of a workload that has no PDB.
    unordered = DrainOrder({}, default_limit=1 if ctx.step.slot else LAST_TIER)
    try:
        facts, planner = await ctx.drains.planning.call(partial(_read_workloads, ctx), node)
    except PawlError as error:
        ctx.waiting(f"cannot determine the eviction order for {node}: {error}")
        return unordered
    if planner is None:
        ctx.waiting(
            f"evicting the pods on {node} without ordering or surging: "
            f"{facts.gaps[0].source} could not be read ({facts.gaps[0].why})"
        )
        return unordered
    move_plan = planner.plan(node)
    jobs = [job for wave in move_plan.jobs for job in wave]
    incomplete_namespaces = set(facts.unread_in.values())
    broken = _already_broken(move_plan, ctx.plan, ctx.unhealthy_before())
    return DrainOrder(
        _workload_drains(move_plan, jobs, ctx.drains.pace, broken, incomplete_namespaces)
    )


async def _read_workloads(
    ctx: Context, nodes: Sequence[str]
) -> tuple[Workloads, DrainPlanner | None]:
    """Return the workloads, and a planner for the drains of these nodes. There is no planner if a
    resource list could not be read."""
    facts = await ctx.workloads()
    if facts.gaps:
        return facts, None
    ctx.drains.cap(facts)
    pace, timeout = ctx.plan.pace, ctx.timeouts.eviction
    return facts, DrainPlanner(facts, nodes, pace=pace, eviction_timeout=timeout)


def _already_broken(move_plan: MovePlan, approved: Plan, at_preflight: Collection[str]) -> set[str]:
    """Return the workloads that were unhealthy before the run and still are.

    A workload that fails during the run is not included, because the upgrade may be the cause.
    """
    planned = {f.subject for f in approved.findings if f.code == "PAWL-W003"}
    failing = {o.workload for o in move_plan.obstacles if o.code == "W117"}

    def is_broken(w: WorkloadPlan) -> bool:
        namespace, kind, name = w.key.split("/", 2)
        before = w.key in at_preflight or f"{kind} {namespace}/{name}" in planned
        return before and (w.key in failing or (w.method != "wait" and w.ready < w.replicas))

    return {w.key for w in move_plan.workloads if is_broken(w)}


def _workload_drains(
    move_plan: MovePlan,
    jobs: Sequence[MoveBatch],
    pace: Pace,
    broken: Collection[str],
    incomplete_namespaces: Collection[str],
) -> dict[str, WorkloadDrain]:
    """Return, for each workload on a node, its position in the drain order and the method for
    moving its pods.

    A workload waits only for dependencies that leave the same node, and moves last if it fits on no
    other node. Clients do not wait for a `broken` workload. Such a workload surges only if its PDB
    requires that, and a broken Job is evicted because it cannot complete. Surging is disabled in
    the `incomplete_namespaces` namespaces, in which an object could not be read.
    """
    tiers = dependency_levels(jobs)

    def method(w: WorkloadPlan) -> Method:
        if w.key in broken and w.method in ("surge", "wait") and "surge" not in w.resolutions:
            return "evict"
        return (
            "evict"
            if w.method == "surge" and w.key.partition("/")[0] in incomplete_namespaces
            else w.method
        )

    return {
        w.key: WorkloadDrain(
            workload=w.key,
            tier=tiers.get(w.key, len(tiers) + w.tier),
            method=method(w),
            ready=w.ready if w.key in broken else ALL_READY,
            max_concurrent=w.max_concurrent,
            seconds=w.seconds,
            dependencies=tuple(p for p in w.dependencies if p not in broken),
            needs=(
                *((f"clients of {p}", pace.clients(move_plan.clients[p])) for p in w.dependencies),
                *((f"image pulls from {r}", pace.max_pulls) for r in w.registries),
            ),
            resolutions=w.resolutions,
            pinned=w.pinned,
            budgets=tuple(b.partition("/")[2] for b in w.budgets),
        )
        for w in move_plan.workloads
    }
