"""The control loop that executes a plan.

    acquire the lock file, the Lease and the epoch on every host
    loop { observe -> decide -> perform -> journal }
    release

`decide` is a pure function of the current cluster state, and the runner only carries out its
decisions. If the process dies, the next one acquires the lock, raises the epoch, observes the
cluster and resumes. A step that was in progress starts again and skips the work that is complete.

The runner performs steps through a `StepExecutor`. `pawl.core.steps` implements that interface by
calling the function that is registered with `@performs` for the step's action.
"""

from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from functools import partial

import anyio
from msgspec.structs import replace

from pawl.core.decision.completion import Completion
from pawl.core.decision.decide import Done, Halt, Start, Wait, decide
from pawl.core.engine import plan_records, preparation, run_records, timing_records, upgrade_records
from pawl.core.engine.active_steps import ActiveSteps
from pawl.core.engine.cloud_access import AccessGuard
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.concurrent import first_exception
from pawl.core.engine.effects import EffectHook, Effects, NoHook
from pawl.core.engine.executor import StepExecutor
from pawl.core.engine.fence import Fence
from pawl.core.engine.finalizer import RunFinalizer
from pawl.core.engine.host_outages import HostOutages
from pawl.core.engine.monitors import Monitors
from pawl.core.engine.prober_load import regulate_prober
from pawl.core.engine.recovery import Recovery, is_lasting_wait
from pawl.core.engine.run_journal import CONCURRENCY_LIMIT, RunJournal, RunListener
from pawl.core.engine.run_scope import RunScope
from pawl.core.engine.state_cache import StateCache
from pawl.core.engine.step_runner import RECOVERY_STEP, StepRunner
from pawl.core.engine.worker_skips import WorkerSkips
from pawl.core.model import replay, run_state
from pawl.core.model.actions import Preflight
from pawl.core.model.conditions import Violated
from pawl.core.model.errors import JournalLost, PawlError, Refused, Unreachable
from pawl.core.model.events import Paused, RunEnded, RunStarted, StateObserved, StepDone, Waiting
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.pawl_version import __version__
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.planning.rollback.progress import urgent_repair
from pawl.core.ports.lock import LocalLock, LockRecord
from pawl.core.rules.drift import same_cluster
from pawl.core.rules.outages import is_api_down

TICK_SECONDS = 1.0
"""The seconds between observations of the cluster while the run is waiting."""
BUSY_TICK_SECONDS = 10.0
"""The seconds between the control loop's observations of the cluster while a step is running. The
step makes its own observations, and the loop wakes up as soon as it ends."""
MAX_STATE_AGE_SECONDS = 1.0
"""The maximum age in seconds of the cluster state from which the control loop starts further steps.
Each step then observes the cluster again."""


@dataclass
class StopRequest:
    """A request, usually from a signal handler, to stop the run at the next safe point."""

    why: str = ""

    def request(self, why: str) -> None:
        self.why = self.why or why

    def reason(self) -> str:
        return self.why


class Runner:
    """Executes one plan. `run()` returns when the plan is complete or the run cannot continue."""

    def __init__(
        self,
        *,
        ports: ClusterPorts,
        executor: StepExecutor,
        plan: Plan,
        run: str,
        holder: str,
        known_dead: Callable[[str], bool],
        lock: LocalLock,
        hook: EffectHook | None = None,
        listener: RunListener | None = None,
        stop: StopRequest | None = None,
        wait_for_approval: bool = True,
    ) -> None:
        self._plan, self._ports = plan, ports
        self._executor, self._lock = executor, lock
        self._stop = stop or StopRequest()
        self._wait_for_approval = wait_for_approval
        self._fence = Fence(ports.lease, ports.hosts, ports.clock, holder, known_dead)
        self._journal = RunJournal(
            ports.journal, ports.clock, self._fence, run, listener or RunListener()
        )
        self._recovery = Recovery(self._fence, plan, ports.config.load_balancer, executor)
        self._broken_links: dict[tuple[float | None, frozenset[str]], str | None] = {}
        self._active = ActiveSteps()
        self._access = AccessGuard(ports, plan)
        self._limit = ""
        self._completion = Completion(plan)
        self._cluster = StateCache(ports.observer, self._active, HostOutages(self._journal))
        self._run = RunScope(
            plan=plan,
            ports=ports,
            fence=self._fence,
            record=self._journal,
            effects=Effects(self._fence, self._journal, hook or NoHook()),
            live=self._active,
            cluster=self._cluster,
        )

    async def run(self) -> RunEnded:
        """Execute the plan until it completes or stops, and return the final event.

        Raises:
            Refused: Another pawl process holds the cluster.
            Fenced: Another pawl process took over during the run.
        """
        previous = self._lock.acquire()
        try:
            return await self._with_lock(previous)
        finally:
            self._lock.release()

    async def prepare(self, stage: preparation.Stage) -> RunEnded:
        """Perform only the plan's staging steps, with the same locks as `run`, and return the final
        event. Components that another process left out of service are not restored."""
        previous = self._lock.acquire()
        try:
            state = await self._cluster.observe_all()
            await self._acquire(state, 0, previous)
            outcome, why = await self._with_steps(
                lambda steps, _: preparation.prepare(self._run, steps, stage)
            )
            ended = RunEnded(outcome=outcome, why=why, **self._journal.stamp())
            self._journal.append(ended)
            await self._fence.release()
            return ended
        finally:
            self._lock.release()

    async def _acquire(
        self, state: ClusterState, journal_epoch: int, previous: LockRecord
    ) -> list[PawlError]:
        identity = same_cluster(self._plan.source, state, may_be_restored=True)
        if isinstance(identity, Violated):
            raise Refused([identity.reason])
        epochs = {h.name: h.epoch for h in state.hosts if h.reachable}
        lease_only = not any(h.ssh for h in state.hosts)
        return await self._fence.acquire(
            epochs,
            journal_epoch,
            previous,
            self._report_wait,
            lease_only=lease_only,
            restores_api=self._plan.replaces_without_api,
            is_api_down=self._plan.is_repair and is_api_down(state),
        )

    async def _with_lock(self, previous: LockRecord) -> RunEnded:
        state = await self._cluster.observe_all()
        if await run_records.close_if_superseded(self._ports, state, self._journal.run):
            reason = f"Run {self._journal.run} is closed, because a later run has superseded it."
            raise Refused([f"{reason} Check the cluster with `pawl status`."])
        initial_view = self._journal.view()
        if clock_errors := self._executor.clock_blockers(
            self._plan, initial_view, state, self._ports.config
        ):
            raise Refused(clock_errors)
        await self._access.require_access(initial_view, state)
        for error in await self._acquire(state, initial_view.epoch, previous):
            self._report_wait(str(error))
        self._lock.note(
            LockRecord(holder=self._fence.holder, epoch=self._fence.epoch, run=self._journal.run)
        )
        try:
            if not initial_view.aborted:
                await upgrade_records.note_served(self._ports, self._plan, state, self._fence.epoch)
            # If the API is down now, the last step of the rollback writes this record.
            if state.has_api and not initial_view.run:
                # An unstable API must not prevent its own repair.
                with suppress(Unreachable) if self._plan.is_repair else nullcontext():
                    await upgrade_records.record_rollback(self._ports, self._plan, state)
        except PawlError:
            await self._fence.release()
            raise
        trusted = plan_records.trusted_hosts(state)
        await plan_records.end_origin(self._ports, trusted, self._plan, self._fence.epoch)
        await plan_records.write(self._ports, trusted, self._plan, "running", self._fence.epoch)
        started = RunStarted(
            plan=self._plan.digest,
            operator=self._fence.holder,
            pawl_version=__version__,
            resumed=bool(initial_view.run),
            is_rollback=self._plan.is_rollback,
            waits=self._wait_for_approval,
            **self._journal.stamp(),
        )
        self._journal.append(started)
        await run_records.publish(self._ports, state, self._plan, started)
        if state.has_api and not initial_view.aborted:
            warning = await upgrade_records.write(self._ports.kube, self._plan, self._journal.run)
            if warning:
                self._report_wait(warning)
        try:
            has_preflight = any(isinstance(s.action, Preflight) for s in self._plan.steps)
            if not (has_preflight or initial_view.run):  # Otherwise, that step records the state.
                before = StateObserved(when="before", state=state, **self._journal.stamp())
                self._journal.append(before)
            ended = await self._with_steps(partial(self._loop, state))
        except JournalLost as lost:
            self._journal.lost = True
            notes = await self._with_steps(self._restore_components)
            await self._fence.release()
            raise JournalLost(" ".join([str(lost), *notes])) from lost
        except PawlError:
            raise
        except Exception:  # A bug in pawl has canceled all steps.
            with suppress(Exception):
                await self._with_steps(self._restore_components)
                await self._fence.release()
            raise
        if ended.outcome in run_state.ENDED:
            trusted = plan_records.trusted_hosts(self._cluster.state)
            await plan_records.write(self._ports, trusted, self._plan, "ended", self._fence.epoch)
        started = replace(started, epoch=self._fence.epoch)
        with suppress(JournalLost):
            final = self._cluster.state
            await run_records.publish(self._ports, final, self._plan, started, ended.outcome)
            if ended.outcome == "done":
                await timing_records.publish(self._ports, final, self._plan, self._journal.view())
        await self._fence.release()
        return ended

    async def _with_steps[T](self, operation: Callable[[StepRunner, Monitors], Awaitable[T]]) -> T:
        """Call `operation` with an object that executes the plan's steps, while the Lease is
        renewed in the background."""
        try:
            async with anyio.create_task_group() as group:
                group.start_soon(self._fence.keep)
                group.start_soon(self._fence.postpone_recovery)
                if (prober := self._ports.prober) and prober.runs():
                    group.start_soon(regulate_prober, prober, self._run)
                watchers = Monitors(group, self._run)
                steps = StepRunner(group, self._run, self._executor, watchers, self._stop.reason)
                result = await operation(steps, watchers)
                group.cancel_scope.cancel()
        except BaseExceptionGroup as errors:
            raise first_exception(errors) from errors
        return result

    async def _restore_components(self, steps: StepRunner, _: Monitors) -> list[str]:
        """Restart the components that this run stopped, and return a message about each."""
        return await self._recovery.restore_all(
            steps.context(steps.internal_step(RECOVERY_STEP), self._cluster.state)
        )

    def _report_wait(self, why: str) -> None:
        """Show the operator why pawl is waiting before the run starts, without recording that in
        the journal."""
        self._journal.listener.event(Waiting(step="", why=why, **self._journal.stamp()))

    def _report_limit(self, limit: str) -> None:
        if limit != self._limit:
            self._limit = limit
            self._journal.listener.progress(CONCURRENCY_LIMIT, limit)

    async def _loop(self, state: ClusterState, steps: StepRunner, watchers: Monitors) -> RunEnded:
        ending = RunFinalizer(self._run, self._executor, steps, self._recovery, watchers)
        skips = WorkerSkips(self._run)
        steps.applications.start()
        # A component may have been stopped after the last observation.
        if hosts := self._recovery.hosts:
            state = await self._ports.observer.refresh(state, *hosts)
        while True:
            if steps.stop_reason():
                for scope in self._active.cancelable.values():
                    scope.cancel()
            if self._active.fatal is not None:
                raise self._active.fatal
            if self._fence.lost is not None:
                raise self._fence.lost
            if self._active.over.is_set() and not steps.stop_reason():
                # A step has ended since the last observation started.
                state = await self._cluster.refresh(state)
                continue
            view = replay.mark_interrupted(self._journal.view(), self._active.steps)
            view = self._record_completed_steps(view, state)
            if self._pauses_for_credentials(view):
                continue
            is_restarting = any(s.action.on_control_plane for s in self._active.steps.values())
            if not (is_restarting or steps.stop_reason()) and urgent_repair(self._plan, state):
                self._active.failed = "The rollback has stopped, because a repair must come first."
            if not self._active.steps:
                if self._active.failed and (cause := self._access.failure(view)):
                    return await ending.end("paused", cause)  # The step could not read the cloud.
                if self._active.failed:  # A failure takes precedence over a stop request.
                    return await ending.end("failed", self._active.failed)
                if self._stop.reason() and not view.aborted:
                    return await ending.end("interrupted", self._stop.reason())
                if outages := self._recovery.pending(view, state):
                    ctx = steps.context(steps.internal_step(RECOVERY_STEP), state)
                    await self._recovery.restore(ctx, outages)
                    state = await self._cluster.observe_all(state)
                    continue
            if not steps.stop_reason() and skips.record(view, state):
                continue
            now, policy = self._ports.clock.now(), self._ports.config.policy
            decision = decide(self._plan, view, state, now, policy, self._completion)
            self._report_limit(decision.limit if isinstance(decision, Wait) else "")
            match decision:
                case Done():
                    return await ending.end("done", decision.why)
                case Halt() if not self._active.steps:
                    if decision.outcome == "aborted":
                        return await ending.abort(view, state, decision.why)
                    why = await self._with_broken_link(decision.why, view, state)
                    return await ending.end(decision.outcome, why)
                case Start() if shortage := await steps.capacity_blocker(decision.step, state):
                    self._journal.waiting("", shortage)
                case Start() if not steps.stop_reason() and steps.can_start(decision.step):
                    if not self._pauses_for_credentials(view, decision.step):
                        steps.begin(decision, view, state)
                    if self._cluster.age > MAX_STATE_AGE_SECONDS:
                        state = await self._cluster.refresh(state)
                    continue
                case Wait() if self._should_pause_for_approval(decision):
                    return await ending.end("paused", decision.why)
                case Wait(unhealthy=True) if not self._active.steps and self._recovery.is_stalled(
                    view, state, now
                ):
                    ctx = steps.context(steps.internal_step(RECOVERY_STEP), state)
                    await self._recovery.restore_stalled(ctx)
                    state = await self._cluster.observe_all(state)
                    continue
                case Wait() if decision.step not in self._active.steps:
                    self._journal.waiting(
                        decision.step,
                        await self._with_broken_link(decision.why, view, state),
                        unhealthy=decision.unhealthy,
                        approval=decision.approval,
                    )
            await self._sleep(decision, steps)
            if self._active.fatal is not None or self._fence.lost is not None:
                continue
            for_cluster = isinstance(decision, Wait) and decision.until is not None
            state = await self._cluster.refresh(state, for_cluster=for_cluster)

    def _pauses_for_credentials(self, view: RunState, step: Step | None = None) -> bool:
        """Pause the run if its cloud credentials require that, and return whether it did."""
        why = None if view.paused else self._access.pause_reason(view, step)
        if why:
            self._journal.append(Paused(why=why, by="pawl", **self._journal.stamp()))
        return why is not None

    async def _with_broken_link(self, why: str, view: RunState, state: ClusterState) -> str:
        """Add the broken link, if any, for which a running etcd member has stayed unhealthy.

        A measurement takes several seconds, so it is reused while the same members are unhealthy.
        """
        cut_off = frozenset(m.host for m in state.voters if m.version and not m.healthy)
        is_lasting = is_lasting_wait(view, self._ports.clock.now())
        if view.paused or not (state.etcd_access and is_lasting and cut_off):
            return why
        wait = (view.waiting_since, cut_off)
        if wait not in self._broken_links:
            self._broken_links = {wait: await self._executor.link_blocker(self._ports.etcd, state)}
        link = self._broken_links[wait]
        return f"{why} Likely cause: {link}" if link else why

    def _should_pause_for_approval(self, decision: Wait) -> bool:
        """Return whether the run is blocked only by a missing approval, and is configured to exit
        rather than wait for it."""
        return not self._wait_for_approval and not self._active.steps and decision.until is None

    async def _sleep(self, decision: object, steps: StepRunner) -> None:
        """Sleep until a step ends or must be canceled, or the next poll of the cluster is due."""
        seconds = BUSY_TICK_SECONDS if self._active.steps else TICK_SECONDS
        if isinstance(decision, Wait) and decision.until is not None:
            seconds = min(TICK_SECONDS, max(0.1, decision.until - self._ports.clock.now()))
        with anyio.move_on_after(seconds):
            while not self._active.over.is_set():
                with anyio.move_on_after(TICK_SECONDS):
                    await self._active.over.wait()
                if self._fence.lost or (self._active.cancelable and steps.stop_reason()):
                    return

    def _record_completed_steps(self, view: RunState, state: ClusterState) -> RunState:
        """Record in the journal the steps whose intended result the cluster already has, and return
        the updated run state.

        Such a step was completed manually, or by a process that died before journaling it.
        Recording it prevents the step from appearing incomplete while a later step changes the same
        host.
        """
        unrecorded = self._completion.update(view, state).unrecorded
        completed = [step_id for step_id in unrecorded if step_id not in self._active.steps]
        for step in self._completion.in_order(completed):
            note = "Skipped." if view.skips(step.action) else "Already done."
            self._journal.append(StepDone(step=step.id, note=note, **self._journal.stamp()))
        return (
            replay.mark_interrupted(self._journal.view(), self._active.steps) if completed else view
        )
