"""Start the steps of a run, and execute each in its own task.

Errors are handled by type:

- `Temporary` and `Unreachable` are retried a few times here. They then count as a failed attempt,
  which `decide` retries up to its limit.
- `StepFailed` is final. The run stops immediately and explains how to continue.
- `Fenced` means that another process controls the cluster. The run stops without any cleanup.
"""

import contextlib
import traceback
from collections.abc import Awaitable, Callable
from functools import partial

import anyio
from anyio.abc import TaskGroup

from pawl.core.decision import dead_workers
from pawl.core.decision.decide import Start
from pawl.core.drain.state.shared_state import DrainState
from pawl.core.engine.application_monitor import ApplicationMonitor
from pawl.core.engine.context import HOSTS_ONLY, Context, Interrupted
from pawl.core.engine.executor import StepExecutor
from pawl.core.engine.monitors import Monitors
from pawl.core.engine.run_scope import RunScope
from pawl.core.model.actions import STAGING_ACTIONS, BackupEtcd, StageBinaries, VerifyUpgrade
from pawl.core.model.actions.action import Action, ComponentAction
from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.errors import (
    ArtifactError,
    ChangedOutside,
    PawlError,
    Refused,
    StepFailed,
    Temporary,
    UnexpectedState,
    Unreachable,
)
from pawl.core.model.events import InternalError, Paused, StepDone, StepStarted
from pawl.core.model.events import StepFailed as StepFailedEvent
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.flags import emulated_minor
from pawl.core.model.plan import Step
from pawl.core.model.replay import mark_interrupted
from pawl.core.model.run_state import RunState
from pawl.core.rules import drift, invariants
from pawl.core.scheduling import scheduling
from pawl.core.verify.checks.monitor import with_addresses

TRANSIENT_ATTEMPTS = 6
"""The maximum number of tries for a step that keeps raising transient errors. After that, the
step's attempt counts as failed."""
UNREACHABLE_DELAY = 2.0
CANCELABLE_ACTIONS = (*STAGING_ACTIONS, BackupEtcd)
"""The types of step that are canceled immediately when the run stops. Their file transfers can take
minutes, and canceling leaves only a temporary directory."""
RECOVERY_STEP = "left-out"
"""The ID of the internal step that restores out-of-service components. It cannot be stopped."""
ABORT_STEP = "abort"
"""The ID of the internal step that reverts an aborted run's changes. Only a signal stops it."""


class StepRunner:
    """Executes the steps of one run as concurrent tasks in the task group `group`."""

    def __init__(
        self,
        group: TaskGroup,
        run: RunScope,
        executor: StepExecutor,
        watchers: Monitors,
        stop: Callable[[], str],
    ) -> None:
        self._executor = executor
        self._group, self._run, self._watchers, self._stop = group, run, watchers, stop
        self._plan, self._ports, self._journal = run.plan, run.ports, run.record
        self._active, self._cluster = run.live, run.cluster
        self._drains = DrainState(
            run.plan,
            run.ports.kube,
            group,
            busy_nodes=lambda: with_addresses(run.cluster.state, run.live.hosts()),
            skipped_nodes=self._skipped_nodes,
            pause=self._pause,
            recovery_seconds=run.ports.config.policy.recovery_timeout,
        )
        self.applications = ApplicationMonitor(group, run, self._drains.cache)

    def _skipped_nodes(self) -> set[str]:
        """Return the nodes that the run continues without, for now or for good."""
        view, policy = self._journal.view(), self._ports.config.policy
        excluded = dead_workers.exclusion(self._plan, view, self._cluster.state, policy)
        return {*view.quarantined, *(w.node for w in excluded.workers)}

    def _pause(self, why: str) -> None:
        """Pause the run because an invariant is violated, unless the run is already paused."""
        if not self._journal.view().paused:
            self._journal.append(Paused(why=why, by="pawl", **self._journal.stamp()))

    def stop_reason(self) -> str | None:
        """Return why the run must stop at the next safe point, or None if it can continue."""
        if self._stop():
            return self._stop()
        if self._active.failed:
            return self._active.failed
        view = self._journal.view()
        return view.paused or view.aborted or None

    def _step_stop_reason(self, step: Step) -> str | None:
        """Return why this step must stop at the next safe point, or None if it can continue."""
        closed = step.id in self._active.window_bound and self._is_outside_window()
        return self.stop_reason() or ("The window has closed." if closed else None)

    def _is_outside_window(self) -> bool:
        """Return whether a maintenance window or freeze blocks the run. Both can change at any
        time."""
        schedule, now = self._ports.config.policy.schedule, self._ports.clock.now()
        if scheduling.window_end(schedule, now) > now:
            return False
        return not scheduling.is_exempt(self._plan, self._journal.view(), schedule)

    def can_start(self, step: Step) -> bool:
        """Return whether the step can run concurrently with the running steps.

        A step that changes a host never shares it. Staging slows a host down, so it overlaps with a
        change only if it is on a worker and the change is on the control plane.
        """
        return all(self._can_overlap(step.action, s.action) for s in self._active.steps.values())

    def _can_overlap(self, a: Action, b: Action) -> bool:
        if isinstance(b, StageBinaries):
            return isinstance(a, StageBinaries) or self._can_overlap(b, a)
        if isinstance(a, StageBinaries) and b.affected_hosts:
            state = self._cluster.state
            spares_workers = b.on_control_plane or all(map(state.api_server, b.affected_hosts))
            return spares_workers and a.is_on_worker(state)
        return set(a.affected_hosts).isdisjoint(b.affected_hosts)

    async def capacity_blocker(self, step: Step, state: ClusterState) -> str | None:
        """Return why the cluster lacks the spare capacity to start the step now, or None."""
        return await self._drains.capacity_blocker(step, state)

    def begin(self, start: Start, view: RunState, state: ClusterState) -> None:
        """Journal the start of a step and execute it in a new task."""
        step = start.step
        self._journal.append(
            StepStarted(
                step=step.id,
                attempt=view.step(step.id).attempts + 1,
                why=start.why,
                **self._journal.stamp(),
            )
        )
        self._active.steps[step.id] = step
        self._cluster.touch(step.action)
        # Steps that only observe, or that complete half-completed work, may run past the window.
        if not step.action.NON_DISRUPTIVE and not self._is_outside_window():
            self._active.window_bound.add(step.id)
        self._watchers.on_step_started()
        is_first_attempt = not view.step(step.id).attempts
        scope = anyio.CancelScope()
        if isinstance(step.action, CANCELABLE_ACTIONS):
            self._active.cancelable[step.id] = scope
        reverted = drift.reverted_outside(self._plan, view, step, state)
        self._group.start_soon(self._perform, step, state, is_first_attempt, reverted, scope)

    async def _perform(
        self,
        step: Step,
        state: ClusterState,
        is_first_attempt: bool,
        reverted: list[ComponentAction],
        scope: anyio.CancelScope,
    ) -> None:
        try:
            if is_first_attempt and not self._plan.is_repair:  # It stops nothing that serves.
                self._assert_invariants(step, state)
            with scope:  # A canceled step stays in progress.
                for change in reverted:
                    await self.with_retries(step, state, partial(_name_reverted_file, change))
                note = await self.with_retries(
                    step, state, partial(self._executor.perform, step.action)
                )
                self._journal.append(StepDone(step=step.id, note=note, **self._journal.stamp()))
        except Interrupted:
            return  # The step stays in progress, and starts again when the run resumes.
        except (Temporary, Unreachable) as error:
            self._record_failure(step, str(error))
            if step.action.on_control_plane:  # Its components are restored only if no step runs.
                for transfer in self._active.cancelable.values():
                    transfer.cancel()
        except (StepFailed, ArtifactError, Refused) as error:
            if not await self._has_lost_worker(step):
                self._active.failed = self._active.failed or f"{step.id}: {error}"
            self._record_failure(step, str(error))
        except PawlError as error:
            self._active.fatal = error  # The process was fenced, or the journal failed.
        # A bug must not cancel other steps while they are half complete.
        except Exception as error:
            why = self._record_bug(error)
            self._active.failed = self._active.failed or f"{step.id}: {why}"
            self._record_failure(step, why)
        finally:
            self.applications.note_api_outage()
            self._cluster.touch(step.action)
            self._active.steps.pop(step.id, None)
            self._active.cancelable.pop(step.id, None)
            self._active.window_bound.discard(step.id)
            self._active.over.set()

    async def _has_lost_worker(self, step: Step) -> bool:
        """Return whether a failed step's worker is gone, and the run can continue without it.

        A worker that is reachable does not count, because the failure may then recur on others.
        """
        action, state = step.action, self._cluster.state
        host = state.host(action.location)
        if not action.location or (host is not None and host.roles != ("worker",)):
            return False
        state = await self._ports.observer.refresh(state, *action.affected_hosts)
        view = mark_interrupted(self._journal.view(), self._active.steps.keys() - {step.id})
        return any(
            dead_workers.needs(step, worker)
            and not (state.node(worker.node) and (h := state.host(worker.host)) and h.reachable)
            for worker in dead_workers.lost_workers(self._plan, view, state, self._ports.config)
        )

    def _record_failure(self, step: Step, why: str) -> None:
        try:
            self._journal.append(StepFailedEvent(step=step.id, why=why, **self._journal.stamp()))
        except PawlError as error:
            self._active.fatal = error

    def _record_bug(self, error: Exception) -> str:
        """Journal the traceback of an unexpected error, and return a message for the operator."""
        with contextlib.suppress(PawlError):
            trace = "".join(traceback.format_exception(error))
            self._journal.append(InternalError(traceback=trace, **self._journal.stamp()))
        return f"this is a bug in pawl: {error!r}. The traceback is in the journal."

    async def with_retries[T](
        self, step: Step, state: ClusterState, operation: Callable[[Context], Awaitable[T]]
    ) -> T:
        """Run an operation, retrying after transient errors.

        The state is refreshed before each retry, because the failed call may have taken effect.
        """
        for attempt in range(TRANSIENT_ATTEMPTS):
            ctx = self.context(step, state)
            try:
                return await operation(ctx)
            except (Temporary, Unreachable) as error:
                if (lost := self._run.fence.lost) is not None:
                    raise lost from error  # Losing the fence is the root cause of the error.
                if isinstance(error, ChangedOutside):
                    ctx.report_change(error.change)
                if attempt == TRANSIENT_ATTEMPTS - 1:
                    raise
                delay = error.delay if isinstance(error, Temporary) else UNREACHABLE_DELAY
                self._journal.waiting(step.id, f"{str(error).removesuffix('.')}. Retrying.")
                await self._ports.clock.sleep(delay)
                state = await self._ports.observer.refresh(ctx.state, *step.action.affected_hosts)
        raise AssertionError("unreachable")

    def _assert_invariants(self, step: Step, state: ClusterState) -> None:
        """Raise `UnexpectedState` if the step would violate a safety invariant while or after it
        runs.

        The planner has already checked this. The check is repeated here against the live state.
        """
        if broken := invariants.broken_by(step.action, state):  # A skipped worker may be the cause.
            view, policy = self._journal.view(), self._ports.config.policy
            state = dead_workers.exclusion(self._plan, view, state, policy).apply(state)
            broken = invariants.broken_by(step.action, state)
        others = (s.action for s in self._active.steps.values() if s.id != step.id)
        if broken and all(isinstance(other, StageBinaries) for other in others):
            raise UnexpectedState(f"it would break an invariant: {' '.join(broken)}")

    def internal_step(self, name: str) -> Step:
        """Return a step that is not part of the plan, for cleanup and recovery work."""
        return Step(id=name, phase="verify", action=VerifyUpgrade())

    def context(self, step: Step, state: ClusterState) -> Context:
        """Create the object that gives one attempt of a step access to the cluster and the
        journal."""
        stopping: dict[str, Callable[[], str | None]] = {
            ABORT_STEP: self._stop,
            RECOVERY_STEP: lambda: None,
        }
        return Context(
            self._run,
            step,
            state,
            stopping=stopping.get(step.id, lambda: self._step_stop_reason(step)),
            drains=self._drains,
            applications=self.applications,
            gates=self._watchers.health_check_blocker,
        )


async def _name_reverted_file(change: ComponentAction, ctx: Context) -> None:
    """Report the file with which another process has reverted a change, before pawl edits it."""
    host = change.on(ctx.state)
    installed = (await ctx.observe(host, parts=HOSTS_ONLY)).installed(host, change.component)
    if installed.selected_version == change.target and not emulated_minor(installed.flags):
        return  # The files are intact, but the component does not run from them.
    if times := await ctx.ports.hosts.change_times(host, installed):
        path = max(times, key=times.__getitem__)
        ctx.report_change(
            UnannouncedChange(subject=f"{host}:{path}", diff=(), foreign_at=times[path])
        )
