"""Drains one node, workload by workload, starting replacement pods first where possible.

Pods move in dependency order: only the lowest tier on the node moves, and the next tier waits until
the replacement pods are Ready. A pod that can surge is first detached from its ReplicaSet, which
creates a replacement immediately. The old pod keeps serving until the replacement is Ready.

Pods are removed through the Eviction API, which enforces PodDisruptionBudgets (PDBs). On a 429
response, pawl reports which PDB blocks the pod and waits for that PDB to change. Webhook denials
and server errors are also retried; only a permanent rejection fails the step. DaemonSet pods and
mirror pods stay on the node, and Jobs run to completion. Temporary changes to workloads are in
`DrainChanges`.

Each iteration reads the cluster, acts, and sleeps until a relevant watch event arrives. A detached
pod carries a marker, so a resumed run continues the surge instead of detaching another pod.
"""

from __future__ import annotations

from pawl.core.drain.execution.dependency_load import DependencyLoad, dependency_blocker
from pawl.core.drain.execution.drain_messages import pod_names, termination_reason, timeout_message
from pawl.core.drain.execution.drain_order import (
    DrainOrder,
    WorkloadDrain,
    drain_order,
)
from pawl.core.drain.execution.eviction import MAX_CONCURRENT_EVICTIONS, evict, next_retry_delay
from pawl.core.drain.execution.node_markers import restore_markers
from pawl.core.drain.execution.surge import can_surge, reattach_pods
from pawl.core.drain.execution.temporary_changes import DrainChanges
from pawl.core.drain.execution.tier_progress import COUNTABLE_OWNERS, TierProgress, format_readiness
from pawl.core.drain.planning.throttle import PodStart
from pawl.core.drain.state.watch_cache import RECHECK, Subscription
from pawl.core.engine import ownership
from pawl.core.engine.context import Context
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.plural import counted
from pawl.core.ports.kube import EvictionResult, Pod, ReplicaStatus
from pawl.core.ports.watch import WatchedBudget, WatchedNode, WatchEvent
from pawl.core.report.drain_times import EVIDENCE, DrainTimes

MIN_READY_TIMEOUT_SECONDS = 60.0
"""The minimum time in seconds that a drain waits for the last replacement pods to become Ready,
even if the drain timeout is shorter."""


class DrainTimeout(StepFailed):
    """The drain made no progress within its timeout. The message names the blocked pods and
    PDBs."""


def is_deletion_waived(pod: Pod, ctx: Context) -> bool:
    """Return whether a waiver in the plan permits deleting this pod, which has no controller."""
    return ctx.plan.accepts("PAWL-W105", f"pod {pod.namespace}/{pod.name}", pod.uid)


async def drain(ctx: Context, node: str, *, node_returns: bool) -> None:
    """Move all evictable pods off a node and wait until their replacements are Ready.

    Args:
        ctx: The context of the running step.
        node: The name of the cordoned node.
        node_returns: Whether the node is uncordoned afterward. If so, a replacement pod that fits
            on no other node may stay Pending until then.

    Raises:
        StepFailed: Some pods could not be moved. Detached pods are reattached and temporary changes
            are reverted first.
    """
    await ctx.drains.begin()
    node_drain = _Drain(ctx, node, await drain_order(ctx, node), node_returns)
    try:
        await node_drain.run()
    except (Temporary, Unreachable):
        raise  # The step is retried and continues from the current state.
    except StepFailed:
        await reattach_pods(ctx, node)
        await node_drain.changes.end()
        raise
    finally:
        node_drain.close()


class _Drain:
    """The state and the control loop of one node's drain."""

    def __init__(self, ctx: Context, node: str, order: DrainOrder, node_returns: bool) -> None:
        self.ctx, self.node, self.order, self.node_returns = ctx, node, order, node_returns
        self.seen_uids: set[str] = set()
        """The UIDs of all pods that this drain has had to move off the node."""
        self.next_try: dict[str, float] = {}
        self.retry_delays: dict[str, float] = {}
        self.blocking_pdbs: dict[str, str] = {}
        """Pod UID -> the PDB ("namespace/name") that rejected its eviction."""
        self.reasons: dict[str, str] = {}
        self.moves: dict[str, tuple[str, str, int]] = {}
        """Maps the UID of each pod that is moving to its namespace, its controller, and the number
        of that controller's pods that must be Ready for the move to finish."""
        self.unschedulable_since: dict[str, float] = {}
        self.replacement_ready_at: dict[str, float] = {}
        """UID of a single-replica pod -> the time at which its replacement became Ready."""
        self.tiers = TierProgress(ctx, order, self._is_moving, node_returns)
        self.namespaces: set[str] = set()
        self.last = (-1, -1)
        self.dependency_load = DependencyLoad(ctx)
        self.changes = DrainChanges(ctx, node)
        self.subscription: Subscription | None = None

    async def run(self) -> None:
        ctx = self.ctx
        started_at = progressed_at = ctx.now()
        with ctx.drains.cache.subscribe(self._is_relevant) as self.subscription:
            while True:
                self.subscription.clear()
                ctx.safe_point()
                await restore_markers(ctx, self.node)
                on_node = await ctx.tools.kube.pods_on(self.node)
                pods = [
                    ownership.without_foreign_labels(ctx, p)
                    for p in on_node
                    if not self._stays_on_node(p)
                ]
                self.namespaces |= {p.namespace for p in pods}
                self.seen_uids |= {p.uid for p in pods}
                self._reject_bare_pods(pods)
                await self._finish_completed_moves({p.uid: p for p in pods})
                if not pods and not self.moves:
                    await self.changes.end()
                    self._record_evidence(started_at)
                    return
                invariant_blocker = ctx.drains.invariants.move_blocker() if pods else None
                blocker = invariant_blocker or (await self.tiers.blocker(pods) if pods else None)
                if pods and not blocker:
                    await self._move_due_pods(pods)
                progress = (len(pods), len(self.moves))
                is_expected_wait = (
                    self._is_throttled_by_other_drains(pods)
                    or self.tiers.settling
                    or self._has_only_running_jobs(pods)
                )
                if progress != self.last or is_expected_wait or invariant_blocker:
                    # Progress or an expected wait resets the timeout.
                    self.last, progressed_at = progress, ctx.now()
                reasons = self._report_wait(pods, blocker)
                timeout = ctx.timeouts.eviction
                if not pods:
                    timeout = max(timeout, MIN_READY_TIMEOUT_SECONDS)
                if ctx.now() - progressed_at >= timeout:
                    raise DrainTimeout(
                        timeout_message(self.node, self.order, pods, timeout, reasons.rstrip("."))
                    )
                await self.subscription.wait(self._sleep_seconds(pods, progressed_at + timeout))

    def _stays_on_node(self, p: Pod) -> bool:
        """Return whether the drain leaves the pod on the node.

        That includes a replacement pod that bypassed the cordon, with a toleration or with
        `nodeName` in its template, because its own replacement would start here too.
        """
        bypasses = p.tolerates_cordon or (self.node_returns and self.order.of(p).pinned)
        return p.stays_on_node or (
            bypasses and bool(self.seen_uids) and p.uid not in self.seen_uids
        )

    def close(self) -> None:
        """Clean up after a drain: free its share of the limit on concurrent pod starts, mark its
        temporary changes as unused, and stop monitoring the workloads that it was surging."""
        self.ctx.drains.throttle.forget(self.moves)
        self._wake_waiting_drains()
        self.changes.release()
        for namespace, owner, _ in self.moves.values():
            self.ctx.drains.invariants.surge_ended(namespace, owner)

    def _record_evidence(self, started_at: float) -> None:
        """Record the duration of the drain in the journal."""
        throttle = self.ctx.drains.throttle
        times = DrainTimes(
            node=self.node,
            moved=len(self.seen_uids),
            seconds=round(self.ctx.now() - started_at, 2),
            peak=throttle.peak,
            cap=throttle.cap,
            settled=round(self.tiers.settle_seconds, 2),
        )
        self.ctx.evidence(EVIDENCE, times)

    # -- waiting -----------------------------------------------------------------------------

    def _is_relevant(self, change: WatchEvent) -> bool:
        """Return whether a watch event should wake this drain.

        Relevant events concern the node, its pods, or the pods and PDBs in the namespaces of those
        pods. When a PDB allows evictions again, the retry delay of the pods that it blocked is
        canceled.
        """
        item = getattr(change, "item", None)
        match item:
            case Pod():
                return item.node == self.node or item.namespace in self.namespaces
            case WatchedBudget():
                key = f"{item.namespace}/{item.name}"
                if item.allowed > 0:
                    for uid, budget in self.blocking_pdbs.items():
                        if budget == key:
                            self.next_try.pop(uid, None)
                return item.namespace in self.namespaces
            case WatchedNode():
                return item.name == self.node
        return item is None

    def _sleep_seconds(self, pods: list[Pod], deadline: float) -> float:
        """Return the seconds that the drain may sleep before it must retry an eviction, end a wait
        for pods to stay Ready (`handover` or `settle`), or time out."""
        now = self.ctx.now()
        remaining = {p.uid for p in pods}
        due = [at for uid, at in self.next_try.items() if uid in remaining and at > now]
        pace = self.ctx.drains.pace
        handovers = [
            since + pace.handover
            for uid, since in self.replacement_ready_at.items()
            if uid in remaining
        ]
        due += [at for at in handovers if at > now]
        if self.tiers.settling:
            due.append(self.tiers.settling[1])
        return max(0.02, min([deadline, now + RECHECK, *due]) - now)

    def _is_throttled_by_other_drains(self, pods: list[Pod]) -> bool:
        """Return whether this drain is idle only because replacement pods from the drains of other
        nodes are still starting."""
        starting = self.ctx.drains.throttle.starting
        return bool(pods) and not self.moves and any(k not in self.moves for k in starting)

    def _has_only_running_jobs(self, pods: list[Pod]) -> bool:
        """Return whether all pods that remain on the draining node belong to Jobs and are running.

        Readiness is ignored, because a Job's pod stops being Ready when one of its containers
        exits.
        """
        return bool(pods) and all(
            self.order.runs_to_completion(p) and not p.pending and not p.terminating for p in pods
        )

    def _report_wait(self, pods: list[Pod], blocker: str | None) -> str:
        """Report up to three reasons why the drain is waiting, and return all reasons as text."""
        remaining = {p.uid for p in pods} | set(self.moves)
        reasons = (
            [blocker] if blocker else [why for u, why in self.reasons.items() if u in remaining]
        )
        terminating = [p for p in pods if p.terminating]
        reasons += [termination_reason(p) for p in terminating] if not reasons else []
        summary = "; ".join(sorted(set(reasons))[:3])
        if not pods:
            self.ctx.waiting(f"{self.node} is drained; {summary}")
        elif summary:
            self.ctx.waiting(f"{counted(len(pods), 'pod', 'are')} left on {self.node}; {summary}")
        return "; ".join(sorted(set(reasons))) or pod_names(pods) + " did not terminate"

    def _reject_bare_pods(self, pods: list[Pod]) -> None:
        bare = [
            p
            for p in pods
            if not p.owner
            and not p.released
            and not p.terminating
            and not is_deletion_waived(p, self.ctx)
        ]
        if bare:
            raise StepFailed(
                f"{pod_names(bare)} on {self.node} has no controller to recreate it on another "
                "node. Delete or move the pod, then run `pawl resume`."
            )

    # -- selecting pods ----------------------------------------------------------------------

    def _is_moving(self, namespace: str, owner: str) -> bool:
        starting = self.ctx.drains.throttle.starting
        return any(f[:2] == (namespace, owner) and u in starting for u, f in self.moves.items())

    async def _move_due_pods(self, pods: list[Pod]) -> None:
        """Start or continue moving each pod whose turn has come in the drain order."""
        candidates = [
            p
            for p in pods
            if not p.terminating
            and (self.order.runs_to_completion(p) or self.order.of(p).tier <= self.tiers.current)
        ]
        candidates.sort(key=lambda p: (p.priority, p.namespace, p.name))
        due: list[Pod] = []
        for p in candidates:
            settings = self.order.of(p)
            if p.released:
                self._track_detached(p, settings)
                if await self._is_replacement_ready(p) and self._is_due(p):
                    due.append(p)
            elif self.order.runs_to_completion(p):
                stuck = "belongs to a Job and has not started; delete the pod if it cannot start"
                status = stuck if p.pending else "is running to completion"
                self.reasons[p.uid] = f"pod {p.namespace}/{p.name} {status}"
            elif can_surge(p, settings.method):
                await self.dependency_load.slow_down(settings)
                await self._detach(p, settings)
            elif self._is_due(p) and await self._prepare_eviction(p, settings):
                due.append(p)
        await self._evict(due[:MAX_CONCURRENT_EVICTIONS])

    def _is_due(self, p: Pod) -> bool:
        return self.next_try.get(p.uid, 0.0) <= self.ctx.now()

    async def _prepare_eviction(self, p: Pod, settings: WorkloadDrain) -> bool:
        """Prepare a pod's eviction and return whether to evict it now. This reserves a slot in the
        limit on concurrent pod starts, and applies any temporary changes to its workload or PDB.

        The slot is reserved first because concurrent drains compete for slots.
        """
        if p.uid not in self.moves:
            if not self._throttle_allows(p, settings):
                return False
            self._start_move(p, settings, "", 0)
            if p.owner.startswith(COUNTABLE_OWNERS):
                status = await self.ctx.tools.kube.replica_status(p.namespace, p.owner)
                self.moves[p.uid] = (p.namespace, p.owner, min(status.ready, settings.ready))
        why = await self.changes.eviction_blocker(p, settings)
        if why:
            self.reasons[p.uid] = why
        return not why

    # -- evicting ----------------------------------------------------------------------------

    async def _evict(self, due: list[Pod]) -> None:
        self.ctx.drains.invariants.evicted.update(p.uid for p in due if not p.released)
        for pod, response in await evict(self.ctx, due):
            if response.ok:
                for by_uid in (self.reasons, self.blocking_pdbs, self.retry_delays, self.next_try):
                    by_uid.pop(pod.uid, None)
                continue
            if not pod.released:  # The pod was not evicted, so no replacement is starting.
                self._cancel_move(pod.uid)
            if response.overlapping and pod.released:
                await self._delete_within_budgets(pod)
            elif not response.retry:
                raise StepFailed(
                    f"pod {pod.namespace}/{pod.name} on {self.node} cannot be evicted: "
                    f"{response.why}"
                )
            else:
                self._retry_later(pod, response)

    async def _delete_within_budgets(self, pod: Pod) -> None:
        """Delete a pod that several PDBs select, if all of them allow a disruption.

        The Eviction API always rejects such a pod. Its replacement is already Ready, so pawl checks
        the PDBs itself.
        """
        allowed = await self.ctx.tools.kube.allowed_disruptions(pod)
        if not allowed or min(allowed.values()) < 1:
            exhausted = min(allowed, key=lambda b: allowed[b], default="")
            reason = f"PDB {exhausted}, one of {len(allowed)} matching PDBs, allows no disruption"
            self._retry_later(pod, EvictionResult(ok=False, why=reason))
            return
        async with self.ctx.effect("delete", f"{pod.namespace}/{pod.name}", on_host=False):
            await self.ctx.tools.kube.delete(pod)
        self.reasons.pop(pod.uid, None)

    def _retry_later(self, pod: Pod, response: EvictionResult) -> None:
        wait = next_retry_delay(self.retry_delays.get(pod.uid, 0.0))
        self.retry_delays[pod.uid] = wait
        self.next_try[pod.uid] = self.ctx.now() + wait
        self.reasons[pod.uid] = f"pod {pod.namespace}/{pod.name}: {response.why}"
        if response.budget:
            self.blocking_pdbs[pod.uid] = f"{pod.namespace}/{response.budget}"
        if response.busy:
            self.ctx.drains.throttle.slow_down(
                "the API server is throttling requests", self.ctx.now()
            )

    # -- tracking moves ----------------------------------------------------------------------

    def _throttle_allows(self, p: Pod, settings: WorkloadDrain) -> bool:
        """Return whether the limits on concurrent pod starts let this pod's replacement start. If
        not, record why the pod is waiting."""
        why = self.ctx.drains.throttle.start_blocker(
            settings.workload,
            settings.max_concurrent,
            dict(settings.needs),
            dependency_blocker(self.ctx, settings, self.node_returns),
        )
        if why:
            self.reasons[p.uid] = f"pod {p.namespace}/{p.name} is waiting: {why}"
        return not why

    def _start_move(self, p: Pod, settings: WorkloadDrain, owner: str, ready: int) -> None:
        self.moves[p.uid] = (p.namespace, owner, ready)
        if settings.pinned and self.node_returns:
            self.ctx.drains.invariants.pinned.add((p.namespace, p.controller))
        self.ctx.drains.throttle.begin(
            p.uid,
            PodStart(
                workload=settings.workload,
                since=self.ctx.now(),
                expected=settings.seconds,
                needs=tuple(name for name, _ in settings.needs),
            ),
        )

    def _cancel_move(self, uid: str) -> None:
        self.moves.pop(uid, None)
        self.ctx.drains.throttle.forget([uid])
        self._wake_waiting_drains()

    def _wake_waiting_drains(self) -> None:
        if self.subscription is not None:
            self.subscription.wake_others()

    def _finish_move(self, uid: str) -> None:
        if self.ctx.drains.throttle.finish(uid, self.ctx.now()) is not None:
            self._wake_waiting_drains()

    def _track_detached(self, p: Pod, settings: WorkloadDrain) -> None:
        """Track the move of a pod that an earlier pawl process detached from its ReplicaSet."""
        if p.uid not in self.moves:
            self.ctx.drains.invariants.surge_began(p.namespace, p.released)
            self._start_move(p, settings, p.released, settings.ready)

    async def _detach(self, p: Pod, settings: WorkloadDrain) -> None:
        if not self._throttle_allows(p, settings):
            return
        name = f"{p.namespace}/{p.name}"
        self._start_move(p, settings, p.owner, settings.ready)
        self.ctx.drains.invariants.surge_began(p.namespace, p.owner)
        async with self.ctx.effect("detach", name, on_host=False):
            await self.ctx.tools.kube.release(p, self.ctx.owner)

    async def _is_replacement_ready(self, p: Pod) -> bool:
        status = await self.ctx.tools.kube.replica_status(p.namespace, p.released)
        name = f"{p.namespace}/{p.name}"
        if status.ready >= min(status.desired, self.order.of(p).ready):
            self.unschedulable_since.pop(p.uid, None)
            self._finish_move(p.uid)
            if status.desired != 1 or self._is_handover_complete(p.uid):
                return True
            self.reasons[p.uid] = f"pod {name} keeps serving until traffic reaches its replacement"
            return False
        self.replacement_ready_at.pop(p.uid, None)
        self.reasons[p.uid] = (
            f"pod {name} is waiting for its replacement: {format_readiness(status)}"
        )
        self._check_unschedulable(p.uid, status)
        return False

    def _is_handover_complete(self, uid: str) -> bool:
        since = self.replacement_ready_at.setdefault(uid, self.ctx.now())
        return self.ctx.now() - since >= self.ctx.drains.pace.handover - 0.001

    def _check_unschedulable(self, uid: str, status: ReplicaStatus) -> None:
        """Pause the run if a replacement pod has been unschedulable for too long."""
        timeout = self.ctx.drains.pace.unschedulable_timeout
        if not status.pending or self.node_returns:
            self.unschedulable_since.pop(uid, None)
        elif self.ctx.now() - self.unschedulable_since.setdefault(uid, self.ctx.now()) > timeout:
            self.unschedulable_since.pop(uid)
            self.ctx.pause(
                f"Pod {status.pending} It has been unschedulable for {timeout:.0f} s. Add "
                "capacity, "
                "then run `pawl resume`.",
                by="pawl",
            )

    async def _finish_completed_moves(self, pods: dict[str, Pod]) -> None:
        """Mark a pod's move to another node as finished once its workload has the expected number
        of Ready pods again."""
        for uid, (namespace, owner, ready) in list(self.moves.items()):
            pod = pods.get(uid)
            if pod is not None and not pod.terminating:
                continue
            if not owner:
                self._finish_move(uid)
                del self.moves[uid]
                continue
            status = await self.ctx.tools.kube.replica_status(namespace, owner)
            waits_for_node = self.node_returns and bool(status.pending)
            if status.ready >= min(ready, status.desired) or waits_for_node:
                del self.moves[uid]
                self.reasons.pop(uid, None)
                self._finish_move(uid)
                if not any(f[:2] == (namespace, owner) for f in self.moves.values()):
                    self.ctx.drains.invariants.surge_ended(namespace, owner)
            else:
                self.reasons[uid] = (
                    f"{namespace}/{owner} is not fully Ready yet: {format_readiness(status)}"
                )
                self._check_unschedulable(uid, status)
