"""Decides the order in which workloads leave a draining node, and how each of them moves.

The workloads are read after the node is cordoned, and passed to the same planner that `pawl
check workloads` uses. Drains that begin together share the read, but each has its own plan.

If a resource list cannot be read and the plan has a waiver for that, pods are evicted in no
particular order. The journal records every method that differs from the approved plan.
"""

from collections import Counter
from collections.abc import Callable, Collection, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from pawl.core.drain.execution.empty_dirs import with_empty_dir_sizes
from pawl.core.drain.inventory.classify import may_be_operator
from pawl.core.drain.inventory.constraints import MOVE_ANNOTATION, PASSIVE_METHODS, Method
from pawl.core.drain.planning.move_plan import MovePlan, WorkloadPlan
from pawl.core.drain.planning.obstacles import Obstacle, Resolution
from pawl.core.drain.planning.planner import DrainPlanner
from pawl.core.drain.planning.restart_rules import describe_denial
from pawl.core.engine.context import Context
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Code, Severity, Trait
from pawl.core.model.kube.facts import Pod as PlannedPod
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.owners import BUILT_IN, is_task
from pawl.core.model.plan import Plan
from pawl.core.ports.pod import Pod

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
            count for a workload that was already unhealthy.
        why: The reason for the method.
        must_stay_up: Whether evicting its last Ready pod would cause unannounced downtime.
        node_bound: Whether a replacement pod is predicted to fit on no other node.
        is_operator: Whether it may be a Kubernetes operator.
        may_evict_leader: Whether the plan announces an eviction in case its restart stalls.
    """

    workload: str
    tier: int
    method: Method
    max_concurrent: int
    replicas: int = 0
    seconds: float = 0.0
    dependencies: tuple[str, ...] = ()
    needs: tuple[tuple[str, int], ...] = ()
    resolutions: tuple[Resolution, ...] = ()
    budgets: tuple[str, ...] = ()
    ready: int = ALL_READY
    pinned: bool = False
    why: str = "The workload is new, or the cluster's workloads could not be read."
    must_stay_up: bool = False
    node_bound: bool = False
    is_operator: bool = False
    may_evict_leader: bool = False


class DrainOrder:
    """The order in which the workloads on one node are drained, and the method for moving each
    one. `databases` are the workloads in the cluster that can switch their primary. `blockers` are
    the findings that would block a new plan, and `gaps` are the unreadable resource lists."""

    def __init__(
        self,
        plan: Plan,
        workloads: dict[str, WorkloadDrain],
        databases: Collection[str] = (),
        blockers: Sequence[Obstacle] = (),
        gaps: Sequence[Unread] = (),
    ) -> None:
        self._plan, self.workloads, self.databases = plan, workloads, databases
        self.blockers, self.gaps = blockers, gaps
        self.claims: dict[str, set[str]] = {}
        """The existing claims ("namespace/name") of each pod on the node, by the pod's UID."""
        self.facts = Workloads()
        """The workloads on which the order is based. They are empty if there are gaps."""
        self.destinations: Callable[[PlannedPod], list[str]] = lambda pod: []

    def release_facts(self) -> None:
        """Free the state of the whole cluster, which only the checks before the drain need. With
        10,000 pods, each of a hundred concurrent drains could otherwise keep its own copy."""
        self.facts, self.destinations = Workloads(), lambda pod: []

    def of(self, pod: Pod) -> WorkloadDrain:
        """Return the drain settings of the pod's workload.

        Pods of an unknown workload are evicted last, unless they run to completion.
        """
        key = pod.workload
        method: Method = "wait" if is_task(key, pod.runs_to_completion) else "evict"
        return self.workloads.get(key) or WorkloadDrain(
            workload=key,
            tier=LAST_TIER,
            method=method,
            max_concurrent=1,
            must_stay_up=key in self._plan.rolling_restarts,
        )

    def runs_to_completion(self, pod: Pod) -> bool:
        """Return whether the drain waits for the pod to complete instead of evicting it."""
        settings = self.of(pod)
        is_mixed = settings.method == "operator" and "wait" in settings.resolutions
        return settings.method == "wait" or (is_mixed and pod.runs_to_completion)

    def waits_for_operator(self, pod: Pod) -> bool:
        """Return whether the pod can only be evicted after the Kubernetes operator that manages it
        has relaxed its PDB."""
        return "retry" in self.of(pod).resolutions


async def drain_order(ctx: Context, node: str) -> DrainOrder:
    """Read the workloads and plan the drain of one node."""
    ctx.progress("analyzing the workloads.")  # In a large cluster, this can take 20 s.
    try:
        facts, planner = await ctx.drains.planning.call(partial(_read_workloads, ctx), node)
    except PawlError as error:
        ctx.waiting(f"cannot determine the eviction order for {node}: {error}")
        return DrainOrder(ctx.plan, {}, gaps=[Unread(source="workloads", why=str(error))])
    if planner is None:
        ctx.waiting(
            f"cannot determine the eviction order for {node}: "
            f"{facts.gaps[0].source} could not be read ({facts.gaps[0].why})"
        )
        return DrainOrder(ctx.plan, {}, gaps=facts.gaps)
    move_plan = planner.plan(node)
    broken = _already_broken(move_plan, ctx)
    # No pod may have the primary label at this moment, so the plan's databases are included.
    databases = {d.workload for d in ctx.plan.downtime if d.cause == "switchover"}
    databases |= {w.key for w in move_plan.workloads if w.has_switchover}
    drains = _workload_drains(move_plan, facts, ctx.plan, broken)
    for key in (w.key for w in move_plan.workloads if w.moving):
        if ctx.applications.may_go_down(key) and drains[key].method not in PASSIVE_METHODS:
            why = "The operator has accepted its outage."
            method: Method = "operator" if drains[key].method == "operator" else "evict"
            drains[key] = replace(drains[key], method=method, must_stay_up=False, why=why)
        is_unplanned = drains[key].method == "restart" and key not in ctx.plan.rolling_restarts
        if is_unplanned and (denial := await ctx.ports.kube.restart_denial(key)):
            drains[key] = replace(drains[key], method="evict", why=describe_denial(denial))
    databases = {key for key in databases if broken.get(key, 2) > 1}
    blockers = [
        o
        for o in move_plan.obstacles
        if o.severity is Severity.BLOCKER and not o.has(Trait.AWAITED)
    ]
    order = DrainOrder(ctx.plan, drains, databases, blockers)
    existing = {c.key for c in facts.claims if not c.terminating}
    for pod in (p for p in facts.pods if p.node == node):
        order.claims[pod.uid] = existing & {f"{pod.namespace}/{name}" for name in pod.claims}
    order.facts, order.destinations = facts, planner.destinations
    return order


async def _read_workloads(
    ctx: Context, nodes: Sequence[str]
) -> tuple[Workloads, DrainPlanner | None]:
    """Return the workloads, and a planner for the drains of these nodes. There is no planner if a
    resource list could not be read."""
    facts = await ctx.workloads()
    if facts.gaps:
        return facts, None
    facts = await with_empty_dir_sizes(ctx.ports.workloads, facts, nodes)
    ctx.drains.cap(facts)
    pace, timeout = ctx.plan.pace, ctx.timeouts.eviction
    return facts, DrainPlanner(facts, nodes, pace=pace, eviction_timeout=timeout)


def _already_broken(move_plan: MovePlan, ctx: Context) -> dict[str, int]:
    """Return the unhealthy workloads that the drain does not wait for, each with its Ready pods.

    A workload that fails during the run is not included, because the upgrade may be the cause.
    """
    failing = {o.workload for o in move_plan.obstacles if o.code == Code.WORKLOAD_DEGRADED}
    broken = {w.key: 0 for w in move_plan.workloads if ctx.applications.may_go_down(w.key)}
    for w in (w for w in move_plan.workloads if w.key in failing or w.ready < w.replicas):
        if w.kind == "Job" or w.method == "wait":
            broken.update({w.key: 0} if w.key in failing else {})
        elif (ready := ctx.applications.tolerated_ready(w.key)) is not None:
            broken[w.key] = ready
    return broken


def _workload_drains(
    move_plan: MovePlan,
    facts: Workloads,
    plan: Plan,
    broken: dict[str, int],
) -> dict[str, WorkloadDrain]:
    """Return, for each workload on a node, its position in the drain order and the method for
    moving its pods.

    A workload waits only for dependencies that leave the same node, and moves last if it fits on no
    other node. Clients do not wait for a `broken` workload. A broken Job is evicted because it
    cannot complete.
    """
    tiers = {key: i for w in move_plan.waves for i, tier in enumerate(w.tiers) for key in tier}
    pace = plan.pace
    controllers, backends = {c.key: c for c in facts.controllers}, move_plan.graph.backends
    placed = Counter(m.workload for m in move_plan.moves)
    served = {key for keys in backends.values() for key in keys}
    webhooks = {key for hook in facts.hooks for key in backends.get(hook.service, ())}
    restarts = set(plan.rolling_restarts)
    announced = {d.workload for d in plan.downtime if d.cause in ("eviction", "node-bound")}
    leaders = {d.workload for d in plan.downtime if d.cause == "leader-election"}

    def method(w: WorkloadPlan) -> Method:
        # The extra pod of a restart in progress uses quota and capacity, and is not Ready.
        if w.prefers_restart and (w.key in restarts or must_stay_up(w)):
            return "restart"
        return "evict" if w.key in broken and w.method == "wait" else w.method

    def is_batch(w: WorkloadPlan) -> bool:
        # The pods of a workflow or a Spark driver come and go, and need not be Ready.
        kind = controllers[w.key].kind
        return kind == "Job" or (kind not in BUILT_IN and not (w.readiness or w.key in served))

    def must_stay_up(w: WorkloadPlan) -> bool:
        # Single pods without a Service, such as CI runners, appear at any time after planning.
        has_users = w.key in served or w.key in restarts or (w.replicas > 1 and not is_batch(w))
        accepts = controllers[w.key].annotations.get(MOVE_ANNOTATION) == "evict"
        return has_users and not (w.key in announced or accepts or w.kind == "bare")

    return {
        w.key: WorkloadDrain(
            workload=w.key,
            tier=tiers.get(w.key, len(tiers) + w.tier),
            method=method(w),
            ready=0 if is_batch(w) else broken.get(w.key, ALL_READY),
            max_concurrent=1 if w.prefers_restart else w.max_concurrent,
            replicas=w.replicas,
            seconds=w.seconds,
            dependencies=tuple(p for p in w.dependencies if p not in broken),
            needs=tuple(
                (f"clients of {p}", pace.clients(move_plan.clients[p])) for p in w.dependencies
            ),
            resolutions=w.resolutions,
            pinned=w.pinned,
            why=w.why,
            must_stay_up=must_stay_up(w),
            node_bound=placed[w.key] < w.moving,
            is_operator=w.moving > 0 and may_be_operator(controllers[w.key], w.key in webhooks),
            may_evict_leader=w.key in leaders
            and MOVE_ANNOTATION not in controllers[w.key].annotations,
            budgets=tuple(b.partition("/")[2] for b in w.budgets),
        )
        for w in move_plan.workloads
    }
