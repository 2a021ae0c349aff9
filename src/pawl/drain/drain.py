"""Draining a node: workload by workload, and no pod before its successor where that is legal.

Pods leave in the order of their workloads' dependencies: only those of the lowest tier on the node
are touched, and the next tier waits until what left is Ready again elsewhere. A pod that may surge
is released from its ReplicaSet first, which makes another at once; the old one serves until the new
one is Ready. Then it is evicted, as every other pod: by the Eviction API alone, which keeps every
disruption budget. A 429 is the budget speaking: pawl waits for that budget to change, and says
which pod waits for which. Webhook denials and server errors are tried again as well; only a refusal
that no wait can change fails the step. Pods of DaemonSets and mirror pods belong to the node and
stay; Jobs complete. What the plan temporary_changes for a workload is in `loosen`.

Waits watch: a pass reads the cluster, does what is due, and sleeps until something of it changes.
A release is a mark on the pod itself, so that whoever resumes goes on with it and releases nobody
twice.
"""

from __future__ import annotations

import random

from pawl.drain.evicting import AT_ONCE, evict
from pawl.drain.order import DrainOrder, WorkloadDrain, drain_order, workload_of
from pawl.drain.provider_load import ProviderLoad
from pawl.drain.releasing import surges, take_back
from pawl.drain.temporary_changes import DrainChanges
from pawl.drain.tiers import COUNTED, Tiers, of_wanted
from pawl.drain.watch_cache import RECHECK, Subscription
from pawl.engine import own_marks
from pawl.engine.context import Context
from pawl.model.errors import StepFailed, Temporary, Unreachable
from pawl.model.plural import counted, some
from pawl.moves.throttle import PodStart
from pawl.ports.kube import Evicted, Pod, ReplicaStatus
from pawl.ports.watch import Change, WatchedBudget, WatchedNode
from pawl.report.drain_times import EVIDENCE, DrainTimes
from pawl.steps.node_marks import keep_closed


class Stalled(StepFailed):
    """Nothing has moved for as long as a drain may wait; the message says which pod, which budget,
    how many it needs and how many it has."""


def accepted_bare(pod: Pod, ctx: Context) -> bool:
    """Return whether a person has accepted that exactly this pod ends for good."""
    return ctx.plan.accepts("PAWL-W105", f"pod {pod.namespace}/{pod.name}", pod.uid)


async def drain(ctx: Context, node: str, *, comes_back: bool) -> None:
    """Move all pods that leave. `StepFailed` names those that did not, and what was loosened or
    released for nothing is given back first. `comes_back`: the node takes pods again afterwards, so
    that a successor without another place may wait for it."""
    await ctx.drains.begin()
    own = _Drain(ctx, node, await drain_order(ctx, node), comes_back)
    try:
        await own.run()
    except (Temporary, Unreachable):
        raise  # it goes on from where it stands
    except StepFailed:
        await take_back(ctx, node)
        await own.changes.end()
        raise
    finally:
        own.close()


class _Drain:
    def __init__(self, ctx: Context, node: str, order: DrainOrder, comes_back: bool) -> None:
        self.ctx, self.node, self.order, self.comes_back = ctx, node, order, comes_back
        self.seen: set[str] = set()
        """UIDs of all pods that had to leave."""
        self.next_try: dict[str, float] = {}
        self.wait: dict[str, float] = {}
        self.blocked: dict[str, str] = {}
        """UID -> the budget ("namespace/name") that said no."""
        self.reasons: dict[str, str] = {}
        self.moves: dict[str, tuple[str, str, int]] = {}
        """UID of the pod that goes -> (namespace, owner, Ready pods that must be there again)."""
        self.unschedulable_since: dict[str, float] = {}
        self.full_since: dict[str, float] = {}
        """UID of an only pod -> since when its successor is Ready."""
        self.tiers = Tiers(ctx, order, self._is_moving, comes_back)
        self.spaces: set[str] = set()
        self.last = (-1, -1)
        self.provider_load = ProviderLoad(ctx)
        self.changes = DrainChanges(ctx, node)
        self.subscription: Subscription | None = None

    async def run(self) -> None:
        ctx = self.ctx
        began = moved = ctx.now()
        with ctx.drains.cache.subscribe(self._is_relevant) as self.subscription:
            while True:
                self.subscription.clear()
                ctx.safe_point()
                await keep_closed(ctx, self.node)
                found = await ctx.tools.kube.pods_on(self.node)
                pods = [own_marks.seen(ctx, p) for p in found if not self._stays(p)]
                self.spaces |= {p.namespace for p in pods}
                self.seen |= {p.uid for p in pods}
                self._refuse_bare(pods)
                await self._finish_arrived({p.uid: p for p in pods})
                if not pods and not self.moves:
                    await self.changes.end()
                    self._record_evidence(began)
                    return
                held = ctx.drains.invariants.why_not_move() if pods else ""
                said = held or (await self.tiers.why_not(pods) if pods else "")
                if pods and not said:
                    await self._move_due_pods(pods)
                at = (len(pods), len(self.moves))
                goes_on = self._queued(pods) or self.tiers.settling or self._only_jobs(pods)
                if at != self.last or goes_on or held:
                    self.last, moved = at, ctx.now()  # something moves: that is no stall
                told = self._report_wait(pods, said)
                patience = ctx.timeouts.eviction
                if not pods:
                    patience = max(patience, ctx.drains.pace.last_ready_timeout)
                if ctx.now() - moved >= patience:
                    raise Stalled(self._stalled(pods, patience, told.rstrip(".")))
                await self.subscription.wait(self._until_due(pods, moved + patience))

    def _stays(self, p: Pod) -> bool:
        """Return whether the drain leaves the pod on the node.

        That includes a replacement pod that bypassed the cordon, with a toleration or with
        `nodeName` in its template, because its own replacement would start here too.
        """
        bypasses = p.tolerant or (self.comes_back and self.order.of(p).pinned)
        return p.stays_on_node or (bypasses and bool(self.seen) and p.uid not in self.seen)

    def _stalled(self, pods: list[Pod], patience: float, told: str) -> str:
        if guarded := [p for p in pods if self.order.waits_for_operator(p) and not p.terminating]:
            budgets = {f"{p.namespace}/{b}" for p in guarded for b in self.order.of(p).budgets}
            return (
                f"The drain of {self.node} timed out after {patience:.0f} s: {told}. "
                f"Check why the operator has not opened PodDisruptionBudget {some(sorted(budgets))}"
                ", then run `pawl resume`."
            )
        if pods:
            return (
                f"{self.node} was not empty after {patience:.0f} s: {told}. Make room for them or "
                "relax the budget, then: pawl resume."
            )
        return (
            f"{self.node} is empty, but what left it is not Ready elsewhere after "
            f"{patience:.0f} s: {told}. Look at these pods, then: pawl resume."
        )

    def close(self) -> None:
        """Free everything that this drain still holds: slots, changes and watched surges."""
        self.ctx.drains.throttle.forget(self.moves)
        self._wake_waiting_drains()
        self.changes.let_go()
        for namespace, owner, _ in self.moves.values():
            self.ctx.drains.invariants.surge_ended(namespace, owner)

    def _record_evidence(self, began: float) -> None:
        """Journal how long the drain took."""
        throttle = self.ctx.drains.throttle
        times = DrainTimes(
            node=self.node,
            moved=len(self.seen),
            seconds=round(self.ctx.now() - began, 2),
            peak=throttle.peak,
            cap=throttle.cap,
            settled=round(self.tiers.settled, 2),
        )
        self.ctx.evidence(EVIDENCE, times)

    # -- waiting -----------------------------------------------------------------------------

    def _is_relevant(self, change: Change) -> bool:
        """Return whether a change matters to this drain.

        That is a change of the node, of its pods, and of pods and budgets in the namespaces whose
        pods it moves. If a budget allows evictions again, its pods are tried again at once.
        """
        item = getattr(change, "item", None)
        match item:
            case Pod():
                return item.node == self.node or item.namespace in self.spaces
            case WatchedBudget():
                key = f"{item.namespace}/{item.name}"
                if item.allowed > 0:
                    for uid, budget in self.blocked.items():
                        if budget == key:
                            self.next_try.pop(uid, None)
                return item.namespace in self.spaces
            case WatchedNode():
                return item.name == self.node
        return item is None

    def _until_due(self, pods: list[Pod], deadline: float) -> float:
        now = self.ctx.now()
        left = {p.uid for p in pods}
        due = [at for uid, at in self.next_try.items() if uid in left and at > now]
        pace = self.ctx.drains.pace
        known = [since + pace.handover for uid, since in self.full_since.items() if uid in left]
        due += [at for at in known if at > now]
        if self.tiers.settling:
            due.append(self.tiers.settling[1])
        return max(0.02, min([deadline, now + RECHECK, *due]) - now)

    def _queued(self, pods: list[Pod]) -> bool:
        """Return whether this node only waits for pods of other nodes to start."""
        starting = self.ctx.drains.throttle.starting
        return bool(pods) and not self.moves and any(k not in self.moves for k in starting)

    def _only_jobs(self, pods: list[Pod]) -> bool:
        """Return whether all that are left run, and end by themselves when their work is done. A
        Job's pod need not be Ready: it is not once one of its containers is done."""
        return bool(pods) and all(
            self.order.completes(p) and not p.pending and not p.terminating for p in pods
        )

    def _report_wait(self, pods: list[Pod], said: str) -> str:
        """Report what the drain waits for; return all reasons."""
        left = {p.uid for p in pods} | set(self.moves)
        told = [said] if said else [why for u, why in self.reasons.items() if u in left]
        ending = [p for p in pods if p.terminating]
        told += [_ending(p) for p in ending] if not told else []
        more = "; ".join(sorted(set(told))[:3])
        if not pods:
            self.ctx.waiting(f"{self.node} is empty; {more}")
        elif more:
            self.ctx.waiting(f"{counted(len(pods), 'pod', 'are')} left on {self.node}; {more}")
        return "; ".join(sorted(set(told))) or _names(pods) + " did not end"

    def _refuse_bare(self, pods: list[Pod]) -> None:
        bare = [
            p
            for p in pods
            if not p.owner
            and not p.released
            and not p.terminating
            and not accepted_bare(p, self.ctx)
        ]
        if bare:
            raise StepFailed(
                f"{_names(bare)} on {self.node} has no controller that would make it again "
                "elsewhere: delete or move it, then: pawl resume."
            )

    # -- whose turn it is --------------------------------------------------------------------

    def _is_moving(self, namespace: str, owner: str) -> bool:
        starting = self.ctx.drains.throttle.starting
        return any(f[:2] == (namespace, owner) and u in starting for u, f in self.moves.items())

    async def _move_due_pods(self, pods: list[Pod]) -> None:
        """Move every pod that is due."""
        turn = [
            p
            for p in pods
            if not p.terminating
            and (self.order.completes(p) or self.order.of(p).tier <= self.tiers.now)
        ]
        turn.sort(key=lambda p: (p.priority, p.namespace, p.name))
        due: list[Pod] = []
        for p in turn:
            own = self.order.of(p)
            if p.released:
                self._track_released(p, own)
                if await self._successor_ready(p) and self._is_due(p):
                    due.append(p)
            elif self.order.completes(p):
                stuck = "is a Job's and has not started: delete it if it cannot"
                what = stuck if p.pending else "is left to complete"
                self.reasons[p.uid] = f"pod {p.namespace}/{p.name} {what}"
            elif surges(p, own.method):
                await self.provider_load.slow_down(own)
                await self._release(p, own)
            elif self._is_due(p) and await self._may_leave(p, own):
                due.append(p)
        await self._evict(due[:AT_ONCE])

    def _is_due(self, p: Pod) -> bool:
        return self.next_try.get(p.uid, 0.0) <= self.ctx.now()

    async def _may_leave(self, p: Pod, own: WorkloadDrain) -> bool:
        """Return whether the pod may be evicted now.

        Its successor gets a slot first, because other drains look for one too. Temporary changes
        that the plan makes for the workload come before the eviction.
        """
        if p.uid not in self.moves:
            if not self._has_room(p, own):
                return False
            self._start_move(p, own, "", 0)
            if p.owner.startswith(COUNTED):
                now = await self.ctx.tools.kube.replica_status(p.namespace, p.owner)
                self.moves[p.uid] = (p.namespace, p.owner, min(now.ready, own.ready))
        why = await self.changes.why_not_evict(p, own)
        if why:
            self.reasons[p.uid] = why
        return not why

    # -- leaving -----------------------------------------------------------------------------

    async def _evict(self, due: list[Pod]) -> None:
        for pod, answer in await evict(self.ctx, due):
            if answer.ok:
                for known in (self.reasons, self.blocked, self.wait, self.next_try):
                    known.pop(pod.uid, None)
                continue
            if not pod.released:  # it has not left: nothing starts for it
                self._cancel_move(pod.uid)
            if answer.overlapping and pod.released:
                await self._delete_within_budgets(pod)
            elif not answer.retry:
                raise StepFailed(
                    f"pod {pod.namespace}/{pod.name} on {self.node} cannot be evicted: {answer.why}"
                )
            else:
                self._retry_later(pod, answer)

    async def _delete_within_budgets(self, pod: Pod) -> None:
        """Delete a pod that two budgets select, if both allow it.

        The Eviction API never accepts such a pod. Its successor is Ready, so both budgets are
        checked here.
        """
        allowed = await self.ctx.tools.kube.allowances(pod)
        if not allowed or min(allowed.values()) < 1:
            full = min(allowed, key=lambda b: allowed[b], default="")
            said = f"budget {full} of its {len(allowed)} allows nothing now"
            self._retry_later(pod, Evicted(ok=False, why=said))
            return
        async with self.ctx.effect("delete", f"{pod.namespace}/{pod.name}", on_host=False):
            await self.ctx.tools.kube.delete(pod)
        self.reasons.pop(pod.uid, None)

    def _retry_later(self, pod: Pod, answer: Evicted) -> None:
        pace = self.ctx.drains.pace
        wait = self.wait.get(pod.uid, pace.retry_delay)
        wait = min(pace.max_retry_delay, random.uniform(pace.retry_delay, wait * 3))
        self.wait[pod.uid] = wait
        self.next_try[pod.uid] = self.ctx.now() + wait
        self.reasons[pod.uid] = f"pod {pod.namespace}/{pod.name}: {answer.why}"
        if answer.budget:
            self.blocked[pod.uid] = f"{pod.namespace}/{answer.budget}"
        if answer.busy:
            self.ctx.drains.throttle.slow_down("the API asks for fewer requests", self.ctx.now())

    # -- on the way --------------------------------------------------------------------------

    def _has_room(self, p: Pod, own: WorkloadDrain) -> bool:
        """Return whether one more pod may start; if not, note the reason."""
        why = self.ctx.drains.throttle.why_not(
            own.workload, own.at_once, dict(own.needs), self._provider_not_ready(own)
        )
        if why:
            self.reasons[p.uid] = f"pod {p.namespace}/{p.name} waits: {why}"
        return not why

    def _provider_not_ready(self, own: WorkloadDrain) -> str:
        """Return which pod of a provider is not Ready; it gets no new clients then. "" if none."""
        if not own.providers:
            return ""
        for p in self.ctx.drains.cache.pods.values():
            if self.comes_back and not p.node:
                continue  # it waits for the node itself
            starting = not p.ready and p.owner and not (p.terminating or p.finished)
            if starting and (workload := workload_of(p)) in own.providers:
                return f"{p.namespace}/{p.name} of {workload} is not Ready"
        return ""

    def _start_move(self, p: Pod, own: WorkloadDrain, owner: str, ready: int) -> None:
        self.moves[p.uid] = (p.namespace, owner, ready)
        if own.pinned and self.comes_back:
            self.ctx.drains.invariants.pinned.add((p.namespace, p.controller))
        self.ctx.drains.throttle.begin(
            p.uid,
            PodStart(
                workload=own.workload,
                since=self.ctx.now(),
                expected=own.seconds,
                needs=tuple(name for name, _ in own.needs),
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

    def _track_released(self, p: Pod, own: WorkloadDrain) -> None:
        """Track a pod that an earlier process released."""
        if p.uid not in self.moves:
            self.ctx.drains.invariants.surge_began(p.namespace, p.released)
            self._start_move(p, own, p.released, own.ready)

    async def _release(self, p: Pod, own: WorkloadDrain) -> None:
        if not self._has_room(p, own):
            return
        name = f"{p.namespace}/{p.name}"
        self._start_move(p, own, p.owner, own.ready)
        self.ctx.drains.invariants.surge_began(p.namespace, p.owner)
        async with self.ctx.effect("release", name, on_host=False):
            await self.ctx.tools.kube.release(p, self.ctx.owner)

    async def _successor_ready(self, p: Pod) -> bool:
        now = await self.ctx.tools.kube.replica_status(p.namespace, p.released)
        name = f"{p.namespace}/{p.name}"
        if now.ready >= min(now.wanted, self.order.of(p).ready):
            self.unschedulable_since.pop(p.uid, None)
            self._finish_move(p.uid)
            if now.wanted != 1:
                return True
            if self._handed_over(p.uid):
                return True
            self.reasons[p.uid] = f"pod {name} stays until its successor is known everywhere"
            return False
        self.full_since.pop(p.uid, None)
        self.reasons[p.uid] = f"pod {name} stays until its successor is Ready: {of_wanted(now)}"
        self._check_unschedulable(p.uid, now)
        return False

    def _handed_over(self, uid: str) -> bool:
        since = self.full_since.setdefault(uid, self.ctx.now())
        return self.ctx.now() - since >= self.ctx.drains.pace.handover - 0.001

    def _check_unschedulable(self, uid: str, now: ReplicaStatus) -> None:
        """Pause the run if a successor has had no node for too long."""
        most = self.ctx.drains.pace.unschedulable_timeout
        if not now.pending or self.comes_back:
            self.unschedulable_since.pop(uid, None)
        elif self.ctx.now() - self.unschedulable_since.setdefault(uid, self.ctx.now()) > most:
            self.unschedulable_since.pop(uid)
            self.ctx.pause(f"Pod {now.pending} For {most:.0f} s now. Make room.", by="pawl")

    async def _finish_arrived(self, pods: dict[str, Pod]) -> None:
        """Finish the moves whose workload has all its Ready pods again."""
        for uid, (namespace, owner, ready) in list(self.moves.items()):
            pod = pods.get(uid)
            if pod is not None and not pod.terminating:
                continue
            if not owner:
                self._finish_move(uid)
                del self.moves[uid]
                continue
            now = await self.ctx.tools.kube.replica_status(namespace, owner)
            back = self.comes_back and bool(now.pending)
            if now.ready >= min(ready, now.wanted) or back:
                del self.moves[uid]
                self.reasons.pop(uid, None)
                self._finish_move(uid)
                if not any(f[:2] == (namespace, owner) for f in self.moves.values()):
                    self.ctx.drains.invariants.surge_ended(namespace, owner)
            else:
                self.reasons[uid] = f"{namespace}/{owner} is not fully Ready yet: {of_wanted(now)}"
                self._check_unschedulable(uid, now)


def _ending(pod: Pod) -> str:
    """Return what may hold a pod that was asked to end."""
    if pod.finalizers:
        return f"pod {pod.namespace}/{pod.name} is held by its finalizer {pod.finalizers[0]}"
    return f"pod {pod.namespace}/{pod.name} is terminating, in {pod.grace_seconds:.0f} s at most"


def _names(pods: list[Pod]) -> str:
    return "pod " + some([f"{p.namespace}/{p.name}" for p in pods])
