"""Drains one node, workload by workload.

Pods move in dependency order: only the lowest tier on the node moves, and the next tier waits until
the replacement pods are Ready. Some Deployments move by a rolling restart (`RollingRestarts`).

Other pods leave through the Eviction API, which enforces PodDisruptionBudgets (PDBs). On a 429
response, pawl reports which PDB blocks the pod and waits for that PDB to change. Webhook denials
and server errors are also retried; only a permanent rejection fails the step. DaemonSet pods and
mirror pods stay on the node, and Jobs run to completion. Temporary changes to PDBs are in
`DrainChanges`.

Each iteration reads the cluster, acts, and sleeps until a relevant watch event arrives.
"""

import random
from dataclasses import dataclass
from datetime import UTC, datetime

import anyio
from msgspec.structs import replace

from pawl.core.drain.execution import unavailable_pods
from pawl.core.drain.execution.drain_messages import (
    EVICT_REMEDY,
    DrainTimeout,
    format_readiness,
    pod_names,
    termination_reason,
    timeout_message,
)
from pawl.core.drain.execution.drain_order import (
    DrainOrder,
    WorkloadDrain,
    drain_order,
)
from pawl.core.drain.execution.move_checks import NodePods
from pawl.core.drain.execution.node_markers import restore_markers
from pawl.core.drain.execution.switchovers import Switchovers
from pawl.core.drain.execution.temporary_changes import DrainChanges
from pawl.core.drain.execution.tier_progress import TierProgress
from pawl.core.drain.execution.unavailable_pods import MIN_READY_TIMEOUT_SECONDS
from pawl.core.drain.planning.throttle import PodStart
from pawl.core.drain.state.watch_cache import RECHECK, Subscription
from pawl.core.engine import gate
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.errors import PawlError, StepFailed, Temporary, Unreachable
from pawl.core.model.events import Drained, DrainTimes
from pawl.core.model.plural import counted
from pawl.core.ports.kube import EvictionResult, ReplicaStatus
from pawl.core.ports.pod import Pod
from pawl.core.ports.watch import WatchedBudget, WatchedNode, WatchEvent

RECREATE_SECONDS = 30.0
"""How long a drain waits for a custom controller to recreate a pod. Some never do."""
MAX_CONCURRENT_EVICTIONS = 8
"""The maximum number of concurrent eviction requests, which limits the load on an API server during
its upgrade. This is not a setting, because the limits in `policy.pace` apply first and rejected
evictions are retried."""
MIN_RETRY_SECONDS, MAX_RETRY_SECONDS = 1.0, 30.0
"""Bounds of the delay before a rejected eviction is retried. `kubectl drain` uses 5 s."""
STARTUP_MARGIN = 3
"""A running pod gets this many times its predicted startup time to become Ready, in addition to
twice `policy.pace.unschedulable_timeout`, or half of it for a standby."""
POLL_INTERVAL_SECONDS = 10.0
"""Seconds between queries of CPU usage. This is not a setting, because metrics-server only samples
every 15 s (--metric-resolution)."""
BUSY_CPU_RATIO = 0.8
"""The fraction of its CPU limit above which a pod counts as short of CPU. It applies to the pods
that a moving workload depends on."""


@dataclass
class _Move:
    """A pod that is moving, and the number of its workload's pods that must be Ready afterward."""

    pod: Pod
    ready: int
    gone_at: float | None = None
    checked_at: float = float("-inf")


async def drain(ctx: Context, node: str, order: DrainOrder, *, node_returns: bool) -> None:
    """Move all evictable pods off a node and wait until their replacements are Ready.

    Args:
        ctx: The context of the running step.
        node: The name of the cordoned node.
        order: The plan for this drain, which was made after the cordon.
        node_returns: Whether the node is uncordoned afterward. If so, a replacement pod that fits
            on no other node may stay Pending until then.

    Raises:
        StepFailed: Some pods could not be moved. Temporary changes are reverted first.
    """
    node_drain = _Drain(ctx, node, order, node_returns)
    try:
        await node_drain.run()
    except Temporary, Unreachable:
        raise  # The step is retried and continues from the current state.
    except StepFailed:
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
        self.kept_uids: set[str] = set()
        """The pods that tolerate the cordon and stay, because their eviction would be downtime."""
        self.next_try: dict[str, float] = {}
        self.retry_delays: dict[str, float] = {}
        self.blocking_pdbs: dict[str, str] = {}
        """Pod UID -> the PDB ("namespace/name") that rejected its eviction."""
        self.reasons: dict[str, str] = {}
        self.moves: dict[str, _Move] = {}
        self.blocked_since: dict[str, float] = {}
        self.pods = NodePods(ctx, node, order)
        self.restarts = RollingRestarts(ctx, self.pods.can_move)
        self.switchovers = Switchovers(ctx, order.databases)
        self.holds_pod = False
        self.tiers = TierProgress(ctx, order, self._is_moving, node_returns)
        self.database_namespaces = {key.partition("/")[0] for key in order.databases}
        self.workloads: set[str] = set()
        """The workloads of the pods that this drain moves, and their dependencies."""
        self.budgets: set[tuple[str, str]] = set()
        """The namespace and name of each PDB of those pods."""
        self.changed: set[str] = set()
        """The workloads that have had a pod event since the last pass of the loop."""
        self.last = (-1, -1, -1)
        self.dependency_load = DependencyLoad(ctx)
        self.changes = DrainChanges(ctx)
        self.subscription: Subscription | None = None

    async def run(self) -> None:
        ctx = self.ctx
        started_at = progressed_at = ctx.now()
        with ctx.drains.cache.subscribe(self._is_relevant) as self.subscription:
            while True:
                self.subscription.clear()
                changed, self.changed = self.changed, set()
                ctx.safe_point()
                await restore_markers(ctx, self.node)
                on_node = await self.pods.read()
                pods = [p for p in on_node if not self._stays_on_node(p)]
                self._follow(pods)
                self.seen_uids |= {p.uid for p in pods}
                self.subscription.needs_slots = any(p.uid not in self.moves for p in pods)
                await self._finish_completed_moves({p.uid: p for p in pods}, changed)
                if not pods and not self.moves:
                    await self.changes.end()
                    self._record_evidence(started_at)
                    return
                invariant_blocker = ctx.drains.invariants.move_blocker() if pods else None
                blocker = invariant_blocker or (await self.tiers.blocker(pods) if pods else None)
                self.holds_pod = False
                if pods and not blocker:
                    await self._move_due_pods(pods)
                progress = (len(pods), len(self.moves), len(self.restarts.ready_uids))
                is_expected_wait = (
                    self._is_throttled_by_other_drains(pods)
                    or self.tiers.settling
                    or self.holds_pod
                    or (
                        pods
                        and all(self._is_running_job(p) and "/Job/" in p.workload for p in pods)
                    )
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
        if p.uid in self.kept_uids:
            return True
        bypasses = p.tolerates_cordon or (self.node_returns and self.order.of(p).pinned)
        return p.stays_on_node or (
            bypasses and bool(self.seen_uids) and p.uid not in self.seen_uids
        )

    def close(self) -> None:
        """Clean up after a drain: free its share of the limit on concurrent pod starts, and mark
        its temporary changes as unused."""
        self.ctx.drains.throttle.forget(self.moves)
        self._wake_waiting_drains()
        self.changes.release()
        self.ctx.drains.restarting.difference_update(self.moves)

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
        self.ctx.record(Drained(times=times, **self.ctx.stamp()))

    # -- waiting -----------------------------------------------------------------------------

    def _follow(self, pods: list[Pod]) -> None:
        """Make the events of these pods' workloads, dependencies and PDBs wake this drain."""
        for p in pods:
            settings = self.order.of(p)
            self.workloads.update((p.workload, *settings.dependencies))
            self.budgets.update((p.namespace, name) for name in settings.budgets)

    def _is_relevant(self, change: WatchEvent) -> bool:
        """Return whether a watch event should wake this drain.

        Relevant events concern the node, the objects of `_follow`, or a database. A namespace can
        have thousands of other pods. When a PDB allows evictions again, the retry delay of the pods
        that it blocked is canceled.
        """
        item = getattr(change, "item", None)
        match item:
            case Pod():
                self.changed.add(item.workload)
                is_followed = item.node == self.node or item.workload in self.workloads
                return is_followed or item.namespace in self.database_namespaces
            case WatchedBudget():
                key = f"{item.namespace}/{item.name}"
                if item.allowed > 0:
                    for uid, budget in self.blocking_pdbs.items():
                        if budget == key:
                            self.next_try.pop(uid, None)
                is_own = (item.namespace, item.name) in self.budgets
                return is_own or key in self.blocking_pdbs.values()
            case WatchedNode():
                return item.name == self.node
            case None:  # A watch has failed or restarted, so any pod may have changed.
                self.changed |= self.workloads
        return item is None

    def _sleep_seconds(self, pods: list[Pod], deadline: float) -> float:
        """Return the seconds that the drain may sleep before it must retry an eviction, end a wait
        for pods to stay Ready (`settle`), or time out."""
        now = self.ctx.now()
        remaining = {p.uid for p in pods}
        due = [at for uid, at in self.next_try.items() if uid in remaining and at > now]
        if self.tiers.settling:
            due.append(self.tiers.settling[1])
        return max(0.02, min([deadline, now + RECHECK, *due]) - now)

    def _is_throttled_by_other_drains(self, pods: list[Pod]) -> bool:
        """Return whether this drain is idle only because replacement pods from the drains of other
        nodes are still starting."""
        starting = self.ctx.drains.throttle.starting
        return bool(pods) and not self.moves and any(k not in self.moves for k in starting)

    def _is_running_job(self, p: Pod) -> bool:
        """Return whether the pod is running to completion. Readiness is ignored, because such a
        pod stops being Ready when one of its containers exits."""
        return self.order.runs_to_completion(p) and not p.pending and not p.terminating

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

    # -- selecting pods ----------------------------------------------------------------------

    def _is_moving(self, workload: str) -> bool:
        return any(m.pod.workload == workload for m in self.moves.values())

    async def _move_due_pods(self, pods: list[Pod]) -> None:
        """Start or continue moving each pod whose turn has come in the drain order."""
        candidates = [
            p
            for p in pods
            if not p.terminating
            and (self.order.runs_to_completion(p) or self.order.of(p).tier <= self.tiers.current)
        ]
        candidates.sort(key=lambda p: (p.priority, p.primary, p.ready, p.namespace, p.name))
        due: list[Pod] = []
        for p in candidates:
            if p.uid in self.blocked_since or p.uid in self.blocking_pdbs:
                await self._replan_if_scaled(p)
            settings = self.order.of(p)
            if self.order.runs_to_completion(p):
                stuck = "runs to completion and has not started; delete the pod if it cannot start"
                status = stuck if p.pending else "is running to completion"
                self.reasons[p.uid] = f"pod {p.namespace}/{p.name} {status}"
            elif settings.node_bound and self.node_returns and any(map(self._is_running_job, pods)):
                # An eviction now would keep the pod down for as long as the Job runs.
                self.reasons[p.uid] = f"pod {p.namespace}/{p.name} is evicted after the node's Jobs"
                self.holds_pod = True
            elif len(due) < MAX_CONCURRENT_EVICTIONS and await self._begin_move(p, settings):
                is_restarting = p.uid in self.ctx.drains.restarting
                if is_restarting and (why := await self.restarts.advance(p, settings)):
                    self.reasons[p.uid] = why
                else:
                    await self.changes.apply(p, settings)
                    due.append(p)
        await self._evict(due)

    async def _replan_if_scaled(self, p: Pod) -> None:
        """Choose the method for a blocked pod again if its workload has been scaled down."""
        old, replicas = self.order.of(p), self.ctx.applications.replicas(p.workload)
        if replicas is not None and replicas < old.replicas:
            new = (await drain_order(self.ctx, self.node)).of(p)
            if new.replicas:  # Otherwise, the workloads could not be read.
                self.order.workloads[p.workload] = replace(new, tier=old.tier)

    async def _begin_move(self, p: Pod, settings: WorkloadDrain) -> bool:
        """Return whether a pod may move now. If so, reserve its slot in the limit on concurrent pod
        starts. Otherwise, record why the pod is waiting."""
        ctx = self.ctx
        if p.uid in self.moves:
            return True
        await self.dependency_load.slow_down(settings)
        if self.next_try.get(p.uid, 0.0) > ctx.now() or not self._throttle_allows(p, settings):
            return False
        status = await ctx.ports.kube.replica_status(p.workload)
        # Another drain may have taken the slot during the request. Nothing is awaited after this.
        if not self._throttle_allows(p, settings):
            return False
        if settings.is_operator and (why := self.switchovers.operator_blocker()):
            self.reasons[p.uid], self.holds_pod = why, True
            return False
        is_ready = p.uid in status.ready_uids
        if is_ready and settings.method == "restart":
            ctx.drains.restarting.add(p.uid)
        elif is_ready and (why := self._availability_blocker(p, settings, status)):
            self.reasons[p.uid] = why
            return False
        if is_ready and (settings.method == "restart") != (p.workload in ctx.plan.rolling_restarts):
            method = "a rolling restart" if settings.method == "restart" else "eviction"
            ctx.waiting(
                f"{p.workload} moves by {method}, which differs from the plan. {settings.why}"
            )
        self._start_move(p, settings, min(status.ready, settings.ready))
        if settings.node_bound and self.node_returns and status.ready:
            # A former primary is not Ready at its eviction, but is expected to recover.
            ready = min(status.ready + (not is_ready), settings.ready)
            unavailable_pods.record_node_bound(ctx, p.workload, ready)
        return True

    def _availability_blocker(
        self, p: Pod, settings: WorkloadDrain, status: ReplicaStatus
    ) -> str | None:
        """Return why the workload cannot lose this Ready pod now, or None."""
        if unavailable_pods.is_at_limit(self.ctx, p, settings, status):
            self.blocked_since.pop(p.uid, None)
            return f"{p.workload} cannot lose pod {p.name} yet: {format_readiness(status)}"
        if settings.must_stay_up and (
            role := unavailable_pods.describe_last_pod(self.ctx, p, status)
        ):
            if p.tolerates_cordon and self.node_returns and status.desired == 1:
                # The cordon itself can cause a scale-down, as it does for Calico's Typha. The plan
                # has announced that this workload may run on a drained node (PAWL-W125).
                self.kept_uids.add(p.uid)
                return f"pod {p.name} is {role} and tolerates the cordon, so it stays on the node"
            why = (
                f"{p.name} is {role}, and the plan announces no downtime for it. "
                f"{status.pending or settings.why}"
            )
            self._limit_wait(p.uid, f"Pod {why} {EVICT_REMEDY}")
            return f"pod {why}"
        self.blocked_since.pop(p.uid, None)
        return None

    def _limit_wait(self, uid: str, message: str) -> None:
        """End the drain if a pod has been blocked for `policy.pace.unschedulable_timeout`."""
        now = self.ctx.now()
        if (
            now - self.blocked_since.setdefault(uid, now)
            >= self.ctx.drains.pace.unschedulable_timeout
        ):
            raise DrainTimeout(message)

    # -- evicting ----------------------------------------------------------------------------

    async def _evict(self, due: list[Pod]) -> None:
        for pod, response in await evict(self.ctx, due, self.pods.can_move):
            if response.ok:
                for by_uid in (self.reasons, self.blocking_pdbs, self.retry_delays, self.next_try):
                    by_uid.pop(pod.uid, None)
                continue
            self._cancel_move(pod.uid)
            if not response.retry:
                raise StepFailed(
                    f"pod {pod.namespace}/{pod.name} on {self.node} cannot be evicted: "
                    f"{response.why}"
                )
            self._retry_later(pod, response)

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

    def _start_move(self, p: Pod, settings: WorkloadDrain, ready: int) -> None:
        self.moves[p.uid] = _Move(p, ready)
        if settings.pinned and self.node_returns:
            self.ctx.drains.invariants.pinned.add(p.workload)
        self.ctx.drains.throttle.begin(
            p.uid,
            PodStart(
                workload=settings.workload,
                since=self.ctx.now(),
                expected=settings.seconds,
                needs=tuple(name for name, _ in settings.needs),
                is_operator=settings.is_operator,
            ),
        )

    def _cancel_move(self, uid: str) -> None:
        self.moves.pop(uid, None)
        self.ctx.drains.restarting.discard(uid)
        self.ctx.drains.throttle.forget([uid])
        self._wake_waiting_drains()

    def _wake_waiting_drains(self) -> None:
        if self.subscription is not None:
            self.subscription.wake_others()

    async def _finish_completed_moves(self, pods: dict[str, Pod], changed: set[str]) -> None:
        """Mark a pod's move to another node as finished once its workload has the expected number
        of Ready pods again, or its replacement waits for this node.

        While the watches work, a workload that has not `changed` is read only every `RECHECK`.
        """
        ctx = self.ctx
        for uid, move in list(self.moves.items()):
            pod, workload = pods.get(uid), move.pod.workload
            if pod is not None and not pod.terminating:
                continue
            ctx.drains.restarting.discard(uid)
            if pod is None and move.gone_at is None:
                move.gone_at = ctx.now()
            is_due = ctx.now() - move.checked_at >= RECHECK or ctx.drains.cache.incomplete_reason
            if workload not in changed and not is_due:
                continue
            move.checked_at = ctx.now()
            status = await ctx.ports.kube.replica_status(workload)
            is_recent = move.gone_at is None or ctx.now() - move.gone_at < RECREATE_SECONDS
            may_return = not status.has_scale and move.pod.owner and is_recent
            if status.ready < (move.ready if may_return else min(move.ready, status.desired)):
                self.reasons[uid] = f"{workload} is not fully Ready yet: {format_readiness(status)}"
                # A terminating pod can be the reason why its replacement is Pending.
                if pod is not None or not status.pending:
                    self.blocked_since.pop(uid, None)
                    continue
                if not self.node_returns:
                    self._limit_wait(
                        uid,
                        f"Pod {status.pending} It has been unschedulable for "
                        f"{ctx.drains.pace.unschedulable_timeout:.0f} s. Add capacity, then run "
                        "`pawl run`.",
                    )
                    continue
                unavailable_pods.record_node_bound(ctx, workload, move.ready)
            elif self.order.of(move.pod).must_stay_up and unavailable_pods.is_short(
                workload, status, move.ready
            ):
                self.reasons[uid] = f"the controller of {workload} has not replaced {move.pod.name}"
                if not self.node_returns:
                    continue
                unavailable_pods.record_node_bound(ctx, workload, move.ready)
                ctx.drains.missing_pods[workload] = self.node
            del self.moves[uid]
            self.reasons.pop(uid, None)
            ctx.drains.throttle.finish(uid, ctx.now())
            self._wake_waiting_drains()


class _EvictionRejected(Exception):
    """Raised when the API server rejects an eviction, so that the journal does not record the
    eviction as done."""

    def __init__(self, answer: EvictionResult) -> None:
        self.answer = answer
        super().__init__(answer.why)


async def evict(
    ctx: Context, pods: list[Pod], can_move: gate.Check
) -> list[tuple[Pod, EvictionResult]]:
    """Evict the pods concurrently and return each pod with the API server's response.

    If one request fails, the others are still awaited because they may succeed. The first permanent
    error is then raised, or else the first temporary one.
    """
    responses: list[tuple[Pod, EvictionResult]] = []
    errors: list[PawlError | Interrupted] = []

    async def evict_one(pod: Pod) -> None:
        async with ctx.drains.evictions:
            try:
                async with gate.destructive(
                    ctx, "evict", f"{pod.namespace}/{pod.name}", [can_move], on_host=False
                ):
                    answer = await ctx.ports.kube.evict(pod)
                    if not answer.ok:
                        raise _EvictionRejected(answer)
            except _EvictionRejected as refused:
                answer = refused.answer
            except (PawlError, Interrupted) as error:
                errors.append(error)
                return
        responses.append((pod, answer))

    async with anyio.create_task_group() as group:
        for pod in pods:
            group.start_soon(evict_one, pod)
    if errors:
        raise next((e for e in errors if not isinstance(e, Temporary | Unreachable)), errors[0])
    return responses


def next_retry_delay(previous: float) -> float:
    """Return a random delay before an eviction is retried. It is up to three times the previous
    delay, to spread out retries."""
    longest = 3 * max(previous, MIN_RETRY_SECONDS)
    return min(MAX_RETRY_SECONDS, random.uniform(MIN_RETRY_SECONDS, longest))


class RollingRestarts:
    """The rolling restarts of one node's drain.

    A rollout that is in progress is awaited instead of restarted. A resumed run and a concurrent
    drain therefore cause no second restart, and pawl needs no marker on the Deployment.
    """

    def __init__(self, ctx: Context, can_move: gate.Check) -> None:
        self._ctx, self._can_move = ctx, can_move
        self._previous: dict[str, str] = {}
        """Each restarted Deployment's restart annotation from before the restart."""
        self._states: dict[str, tuple[object, float]] = {}
        """The state of each Deployment's rollout, and the time at which it last changed."""
        self._failed: set[str] = set()
        """The Deployments whose new pod has failed. Between crashes, it looks like a standby."""
        self.ready_uids: set[str] = set()
        """All pods that were seen Ready. The set grows while the rollouts make progress."""

    async def advance(self, pod: Pod, settings: WorkloadDrain) -> str | None:
        """Restart the pod's Deployment if necessary, and return why the pod is still on its node.
        Return None if the plan announces the eviction of a leader, and that eviction is due.

        Raises:
            DrainTimeout: The restart was rejected or reverted, or makes no progress.
        """
        ctx, workload = self._ctx, pod.workload
        status = await ctx.ports.kube.replica_status(workload)
        self.ready_uids |= status.ready_uids
        if self._previous.get(workload) == status.restarted_at:
            raise _stalled(pod, "another client, such as a GitOps controller, reverted the restart")
        if not status.rolling and pod.uid in status.ready_uids and workload not in self._previous:
            at = datetime.fromtimestamp(ctx.ports.clock.now(), UTC).isoformat()
            async with gate.destructive(ctx, "restart", workload, [self._can_move], on_host=False):
                if rejection := await ctx.ports.kube.restart(workload, at):
                    raise _stalled(pod, rejection)
            self._previous[workload] = status.restarted_at
        state = (status.ready_uids, status.initializing)
        if workload not in self._states or self._states[workload][0] != state:
            self._states[workload] = (state, ctx.now())
        waited, timeout = (
            ctx.now() - self._states[workload][1],
            ctx.drains.pace.unschedulable_timeout,
        )
        if status.failure:
            self._failed.add(workload)
        is_standby = status.starting and not (status.initializing or workload in self._failed)
        is_late = waited >= timeout / 2 + STARTUP_MARGIN * settings.seconds
        if settings.may_evict_leader and is_standby and is_late:
            ctx.waiting(f"evicting the leader of {workload}: {format_readiness(status)}")
            return None
        if not (status.pending or status.failure):
            timeout = 2 * timeout + STARTUP_MARGIN * settings.seconds
        # Pulling an image can take any time, so only the timeout of the drain limits it.
        if waited >= timeout and not status.initializing:
            raise _stalled(pod, f"after {waited:.0f} s, {format_readiness(status)}")
        return f"waiting for the rolling restart of {workload}: {format_readiness(status)}"


def _stalled(pod: Pod, cause: str) -> DrainTimeout:
    return DrainTimeout(
        f"The rolling restart of {pod.workload} cannot move pod {pod.name} off {pod.node}: "
        f"{cause.rstrip('.')}. {EVICT_REMEDY}"
    )


class DependencyLoad:
    """Polls, at a limited rate, the CPU usage of the pods that the workloads on a draining node
    depend on.

    Each client that starts opens new connections to its dependencies, which costs them CPU.
    """

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._polled_at = float("-inf")

    async def slow_down(self, settings: WorkloadDrain) -> None:
        """Halve the number of concurrent pod starts if a dependency of the workload is short of
        CPU."""
        drains, now = self._ctx.drains, self._ctx.now()
        if not settings.dependencies or now - self._polled_at < POLL_INTERVAL_SECONDS:
            return
        self._polled_at = now
        dependency_pods = {
            f"{p.namespace}/{p.name}"
            for p in drains.cache.pods.values()
            if p.owner and p.workload in settings.dependencies
        }
        for namespace in {name.partition("/")[0] for name in dependency_pods}:
            for pod, load in (await self._ctx.ports.kube.cpu_utilization(namespace)).items():
                if load > BUSY_CPU_RATIO and f"{namespace}/{pod}" in dependency_pods:
                    drains.throttle.slow_down(f"{pod} uses {load:.0%} of its CPU", now)


def dependency_blocker(ctx: Context, settings: WorkloadDrain, node_returns: bool) -> str | None:
    """Describe a pod of the workload's dependencies that is not Ready, or return None.

    Clients of a dependency do not move while one of its pods is not Ready. An additional pod,
    such as that of a failing rollout, does not count.
    """
    moving = {start.workload for start in ctx.drains.throttle.starting.values()}
    weakened = {w for w in settings.dependencies if w in moving or ctx.applications.is_degraded(w)}
    if not weakened:
        return None
    for p in ctx.drains.cache.unready_pods.values():
        if node_returns and not p.node:
            continue  # The pod is Pending until this node is uncordoned.
        starting = p.owner and not (p.terminating or p.finished)
        if starting and p.workload in weakened:
            return f"{p.namespace}/{p.name} of {p.workload} is not Ready"
    return None
