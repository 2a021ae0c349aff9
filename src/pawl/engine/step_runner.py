"""Start the steps of a run, and execute each in its own task.

Errors are handled by type:

- `Temporary` and `Unreachable` are retried a few times here. They then count as a failed attempt,
  which `decide` retries up to its limit.
- `StepFailed` is final. The run stops immediately and explains how to continue.
- `Fenced` means that another process controls the cluster. The run stops without any cleanup.
"""

from __future__ import annotations

import contextlib
import traceback
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TypeVar

import anyio
import msgspec
from anyio.abc import TaskGroup

from pawl.drain.shared_state import DrainState
from pawl.engine.context import Context, Interrupted
from pawl.engine.executor import StepExecutor
from pawl.engine.one_run import OneRun
from pawl.engine.watchers import Watchers
from pawl.gates.gate_watch import with_addresses
from pawl.model.actions import BackupEtcd, Landed, StageBinaries, StageImages
from pawl.model.errors import (
    ArtifactError,
    PawlError,
    Refused,
    StepFailed,
    Temporary,
    Unclassifiable,
    Unreachable,
)
from pawl.model.events import Evidence, Paused, StepDone, StepStarted
from pawl.model.events import StepFailed as StepFailedEvent
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Step
from pawl.rules import hours, invariants
from pawl.rules.decide import Start
from pawl.rules.predict import UPLOADS
from pawl.rules.run_view import RunView

T = TypeVar("T")
LOOK_AGAIN = 6
"""How often a step is attempted after transient errors before the attempt counts as failed."""
UNREACHABLE_DELAY = 2.0
BREAKABLE = (StageBinaries, StageImages, BackupEtcd)
"""Steps that are canceled immediately when the run stops. Their transfers can take minutes, and
canceling leaves only a temporary directory."""
LEFT = "left-out"
"""The ID of the internal step that restores out-of-service components. It cannot be stopped."""
ABORT = "abort"
"""The ID of the internal step that reverts an aborted run's changes. Only a signal stops it."""


class StepRunner:
    """Executes the steps of one run as tasks of `group`."""

    def __init__(
        self,
        group: TaskGroup,
        run: OneRun,
        executor: StepExecutor,
        watchers: Watchers,
        stop: Callable[[], str],
    ) -> None:
        self._executor = executor
        self._group, self._run, self._watchers, self._stop = group, run, watchers, stop
        self._plan, self._tools, self._record = run.plan, run.tools, run.record
        self._live, self._cluster = run.live, run.cluster
        self._drains = DrainState(
            run.plan,
            run.tools.kube,
            group,
            busy=lambda: with_addresses(run.cluster.state, run.live.hosts()),
            behind=lambda: set(run.record.view().quarantined),
            pause=self._pause,
            recovers=run.tools.config.policy.recovery_timeout,
        )

    def _pause(self, why: str) -> None:
        """Pause the run because an invariant is violated, unless the run is already paused."""
        if not self._record.view().paused:
            self._record.append(Paused(why=why, by="pawl", **self._record.stamp()))

    def stopping(self) -> str:
        """Return why the run must stop at the next safe point, or "" if it can continue."""
        if self._stop():
            return self._stop()
        if self._live.failed:
            return self._live.failed
        view = self._record.view()
        return view.paused or view.aborted

    def _leaving(self, step: Step) -> str:
        """Return why this step must stop at the next safe point, or "" if it can continue."""
        closed = step.id in self._live.bound and self._closed()
        return self.stopping() or ("The window has closed." if closed else "")

    def _closed(self) -> bool:
        """Return whether a maintenance window or freeze blocks the run. Both can change at any
        time."""
        schedule, now = self._tools.config.policy.schedule, self._tools.clock.now()
        if hours.closes(schedule, now) > now:
            return False
        return not hours.free(self._plan, self._record.view(), schedule)

    def may_begin(self, step: Step) -> bool:
        """Return whether the step can run concurrently with the running steps.

        Two steps never work on the same host. Binaries are uploaded only while no host is being
        changed, for example during a soak, because an upload slows down a restart.
        """
        running = self._live.steps.values()
        uploads = [s for s in running if isinstance(s.action, StageBinaries)]
        busy = {
            h for s in running if not isinstance(s.action, StageBinaries) for h in s.action.touches
        }
        if isinstance(step.action, StageBinaries):
            return len(uploads) < UPLOADS and not busy
        touches = step.action.touches
        return not touches or (not uploads and not busy.intersection(touches))

    def begin(self, start: Start, view: RunView, state: ClusterState) -> None:
        """Journal the start of a step and execute it in a new task."""
        step = start.step
        self._record.append(
            StepStarted(
                step=step.id,
                attempt=view.step(step.id).attempts + 1,
                why=start.why,
                **self._record.stamp(),
            )
        )
        self._live.steps[step.id] = step
        self._cluster.touch(step.action.touches)
        # Steps that only observe, or that complete half-completed work, may run past the window.
        if not step.action.ALWAYS and not self._closed():
            self._live.bound.add(step.id)
        self._watchers.begun()
        is_first_attempt = not view.step(step.id).attempts
        scope = anyio.CancelScope()
        if isinstance(step.action, BREAKABLE):
            self._live.breakable[step.id] = scope
        self._group.start_soon(self._perform, step, state, is_first_attempt, scope)

    async def _perform(
        self, step: Step, state: ClusterState, fresh: bool, scope: anyio.CancelScope
    ) -> None:
        try:
            if fresh:
                self._assert_invariants(step, state)
            with scope:  # A canceled step stays in progress.
                note = await self.insist(step, state, partial(self._executor.perform, step.action))
                self._record.append(StepDone(step=step.id, note=note, **self._record.stamp()))
        except Interrupted:
            return  # The step stays in progress, and starts again when the run resumes.
        except (Temporary, Unreachable) as error:
            self._failed(step, str(error))
        except (StepFailed, ArtifactError, Refused) as error:
            self._live.failed = self._live.failed or f"{step.id}: {error}"
            self._failed(step, str(error))
        except PawlError as error:
            self._live.fatal = error  # The process was fenced, or the journal failed.
        # A bug must not cancel other steps while they are half complete.
        except Exception as error:
            why = self._mistake(error)
            self._live.failed = self._live.failed or f"{step.id}: {why}"
            self._failed(step, why)
        finally:
            self._cluster.touch(step.action.touches)
            self._live.steps.pop(step.id, None)
            self._live.breakable.pop(step.id, None)
            self._live.bound.discard(step.id)
            self._live.over.set()

    def _failed(self, step: Step, why: str) -> None:
        try:
            self._record.append(StepFailedEvent(step=step.id, why=why, **self._record.stamp()))
        except PawlError as error:
            self._live.fatal = error

    def _mistake(self, error: Exception) -> str:
        """Journal the traceback of an unexpected error, and return a message for the operator."""
        with contextlib.suppress(PawlError):
            trace = "".join(traceback.format_exception(error))
            data = msgspec.json.encode(trace).decode()
            self._record.append(Evidence(name="mistake", data=data, **self._record.stamp()))
        return f"this is a bug in pawl: {error!r}. The traceback is in the journal."

    async def insist(
        self, step: Step, state: ClusterState, act: Callable[[Context], Awaitable[T]]
    ) -> T:
        """Run an operation, retrying after transient errors.

        The state is refreshed before each retry, because the failed call may have taken effect.
        """
        for attempt in range(LOOK_AGAIN):
            ctx = self.context(step, state)
            try:
                return await act(ctx)
            except (Temporary, Unreachable) as error:
                if (lost := self._run.guard.lost) is not None:
                    raise lost from error  # Losing the fence is the root cause of the error.
                if attempt == LOOK_AGAIN - 1:
                    raise
                delay = error.delay if isinstance(error, Temporary) else UNREACHABLE_DELAY
                self._record.waiting(step.id, f"{error} Retrying.")
                await self._tools.clock.sleep(delay)
                state = await self._tools.observer.refresh(ctx.state, *step.action.touches)
        raise AssertionError("unreachable")

    def _assert_invariants(self, step: Step, state: ClusterState) -> None:
        """Raise unless the invariants hold during the step and after it.

        The planner has already checked this. The check is repeated here against the live state.
        """
        broken = invariants.broken_by(step.action, state)
        if broken and self._live.steps.keys() <= {step.id}:
            raise Unclassifiable(f"it would break an invariant: {' '.join(broken)}")

    def aside(self, name: str) -> Step:
        """Return a step that is not part of the plan, for cleanup and recovery work."""
        return Step(id=name, phase="landed", action=Landed())

    def context(self, step: Step, state: ClusterState) -> Context:
        """Create the context for one attempt of a step."""
        stopping = {ABORT: self._stop, LEFT: lambda: ""}
        return Context(
            self._run,
            step,
            state,
            stopping=stopping.get(step.id, lambda: self._leaving(step)),
            drains=self._drains,
            gates=self._watchers.hold,
        )
