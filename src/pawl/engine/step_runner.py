"""Begin the steps of a run and perform each in a task of its own.

How a step may fail, and what follows:
  Temporary, Unreachable   looked at again here, a few times; then it counts as a failure, which
                           `decide` retries within its budget
  StepFailed               a definite answer: the run stops at once and says how to go on
  Fenced                   somebody else owns the cluster: stop, touch nothing, give back nothing
"""

from __future__ import annotations

import contextlib
import traceback
from collections.abc import Awaitable, Callable
from typing import TypeVar

import anyio
import msgspec
from anyio.abc import TaskGroup

from pawl.drain.shared_state import DrainState
from pawl.engine.context import Context, Interrupted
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
from pawl.steps import perform

T = TypeVar("T")
LOOK_AGAIN = 6
"""Times that a step is looked at again after a lost answer, before that counts as a failure."""
UNREACHABLE_DELAY = 2.0
BREAKABLE = (StageBinaries, StageImages, BackupEtcd)
"""Steps that are broken off wherever they are when the run is to stop: an upload or a download may
take minutes, and leaves nothing but a throw-away directory."""
LEFT = "left-out"
"""The step in which it puts back what was left out of service; nothing stops this one."""
ABORT = "abort"
"""The step in which a run gives back what it took: that it was aborted does not stop this one."""


class StepRunner:
    """The steps of one run. Their tasks belong to `group`."""

    def __init__(
        self, group: TaskGroup, run: OneRun, watchers: Watchers, stop: Callable[[], str]
    ) -> None:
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
        """Pause the run because an invariant is broken; say it once until somebody resumes."""
        if not self._record.view().paused:
            self._record.append(Paused(why=why, by="pawl", **self._record.stamp()))

    def stopping(self) -> str:
        """Return why no step may begin and long ones must stop at a safe point; "" to go on."""
        if self._stop():
            return self._stop()
        if self._live.failed:
            return self._live.failed
        view = self._record.view()
        return view.paused or view.aborted

    def _leaving(self, step: Step) -> str:
        """Return why this step must stop at a safe point; "" to go on."""
        closed = step.id in self._live.bound and self._closed()
        return self.stopping() or ("The window has closed." if closed else "")

    def _closed(self) -> bool:
        """Return whether windows or freezes hold the run now; they may change while a step runs."""
        schedule, now = self._tools.config.policy.schedule, self._tools.clock.now()
        if hours.closes(schedule, now) > now:
            return False
        return not hours.free(self._plan, self._record.view(), schedule)

    def may_begin(self, step: Step) -> bool:
        """Return whether the step may run beside the live ones.

        Two steps never work on one machine at once. Binaries are uploaded only while no machine is
        worked on (during a soak, say), because an upload slows a swap down.
        """
        live = self._live.steps.values()
        laying = [s for s in live if isinstance(s.action, StageBinaries)]
        busy = {
            h for s in live if not isinstance(s.action, StageBinaries) for h in s.action.touches
        }
        if isinstance(step.action, StageBinaries):
            return len(laying) < UPLOADS and not busy
        touches = step.action.touches
        return not touches or (not laying and not busy.intersection(touches))

    def begin(self, start: Start, view: RunView, state: ClusterState) -> None:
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
        # One that only watches may outlast the window, and so may one that ends half-done work.
        if not step.action.ALWAYS and not self._closed():
            self._live.bound.add(step.id)
        self._watchers.begun()
        fresh = not view.step(step.id).attempts
        scope = anyio.CancelScope()
        if isinstance(step.action, BREAKABLE):
            self._live.breakable[step.id] = scope
        self._group.start_soon(self._perform, step, state, fresh, scope)

    async def _perform(
        self, step: Step, state: ClusterState, fresh: bool, scope: anyio.CancelScope
    ) -> None:
        try:
            if fresh:
                self._assert_invariants(step, state)
            with scope:  # a step that is broken off stays begun too
                note = await self.insist(step, state, lambda ctx: perform(step.action, ctx))
                self._record.append(StepDone(step=step.id, note=note, **self._record.stamp()))
        except Interrupted:
            return  # it stays begun: whoever goes on begins it again
        except (Temporary, Unreachable) as error:
            self._failed(step, str(error))
        except (StepFailed, ArtifactError, Refused) as error:
            self._live.failed = self._live.failed or f"{step.id}: {error}"
            self._failed(step, str(error))
        except PawlError as error:
            self._live.fatal = error  # Fenced, or the journal is lost
        except Exception as error:  # it must not break off what other steps have half done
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
        """Journal the traceback of an unexpected error; return the error as a sentence."""
        with contextlib.suppress(PawlError):
            told = "".join(traceback.format_exception(error))
            data = msgspec.json.encode(told).decode()
            self._record.append(Evidence(name="mistake", data=data, **self._record.stamp()))
        return f"this is a mistake in pawl: {error!r}. The journal holds its traceback."

    async def insist(
        self, step: Step, state: ClusterState, act: Callable[[Context], Awaitable[T]]
    ) -> T:
        """Perform the step, and look again after a lost answer: the work may be done or not."""
        for turn in range(LOOK_AGAIN):
            ctx = self.context(step, state)
            try:
                return await act(ctx)
            except (Temporary, Unreachable) as error:
                if (lost := self._run.guard.lost) is not None:
                    raise lost from error  # that is why, whatever was seen meanwhile
                if turn == LOOK_AGAIN - 1:
                    raise
                delay = error.delay if isinstance(error, Temporary) else UNREACHABLE_DELAY
                self._record.waiting(step.id, f"{error} Looking again.")
                await self._tools.clock.sleep(delay)
                state = await self._tools.observer.refresh(ctx.state, *step.action.touches)
        raise AssertionError("unreachable")

    def _assert_invariants(self, step: Step, state: ClusterState) -> None:
        """Raise unless the invariants hold at the step's worst moment and at its end.

        The planner has asserted the same; this is the second time, right before the effect.
        """
        broken = invariants.broken_by(step.action, state)
        if broken and self._live.steps.keys() <= {step.id}:
            raise Unclassifiable(f"it would break an invariant: {' '.join(broken)}")

    def aside(self, name: str) -> Step:
        """Return a step that is in no plan, for what a run does beside its steps."""
        return Step(id=name, phase="landed", action=Landed())

    def context(self, step: Step, state: ClusterState) -> Context:
        stopping = {ABORT: self._stop, LEFT: lambda: ""}
        return Context(
            self._run,
            step,
            state,
            stopping=stopping.get(step.id, lambda: self._leaving(step)),
            drains=self._drains,
            gates=self._watchers.hold,
        )
