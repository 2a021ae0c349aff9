"""The control loop that executes a plan.

    acquire the lock file, the Lease and the epoch on every host
    loop { observe -> decide -> perform -> journal }
    release

`decide` is a pure function of the current cluster state, and the runner only carries out its
decisions. If the process dies, the next one acquires the lock, raises the epoch, observes the
cluster and resumes. A step that was in progress starts again and skips the work that is complete.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

import anyio

from pawl.engine import plan_records
from pawl.engine.cluster_view import ClusterView
from pawl.engine.concurrent import innermost
from pawl.engine.effects import EffectHook, Effects, NoHook
from pawl.engine.ending import Ending
from pawl.engine.executor import StepExecutor
from pawl.engine.guard import Guard
from pawl.engine.host_outages import HostOutages
from pawl.engine.leftovers import Leftovers
from pawl.engine.live import Live
from pawl.engine.one_run import OneRun
from pawl.engine.run_journal import Narrator, RunJournal
from pawl.engine.step_runner import LEFT, StepRunner
from pawl.engine.tools import Tools
from pawl.engine.watchers import Watchers
from pawl.model.errors import JournalLost, PawlError, Refused
from pawl.model.events import RunEnded, RunStarted, StepDone, Waiting
from pawl.model.facts.cluster import ClusterState
from pawl.model.plan import Plan
from pawl.ports.lock import LocalLock, LockNote
from pawl.rules import run_view
from pawl.rules.decide import Done, Halt, Start, Wait, decide, finished
from pawl.rules.run_view import RunView

T = TypeVar("T")
TICK = 1.0
"""The interval between observations while the run is waiting."""
TICK_BUSY = 5.0
"""The interval while a step is running. The step makes its own observations, and the loop wakes up
as soon as it ends."""
FRESH = 1.0
"""How long one observation can be used to start several steps. Each step then observes again."""


@dataclass
class Stop:
    """A request, usually from a signal handler, to stop the run at the next safe point."""

    why: str = ""

    def ask(self, why: str) -> None:
        self.why = self.why or why

    def asked(self) -> str:
        return self.why


class Runner:
    """Executes one plan. `run()` returns when the plan is complete or the run cannot continue."""

    def __init__(
        self,
        *,
        tools: Tools,
        executor: StepExecutor,
        plan: Plan,
        run: str,
        holder: str,
        known_dead: Callable[[str], bool],
        lock: LocalLock,
        hook: EffectHook | None = None,
        narrator: Narrator | None = None,
        stop: Stop | None = None,
        wait_for_approval: bool = True,
    ) -> None:
        self._plan, self._tools = plan, tools
        self._executor, self._lock = executor, lock
        self._stop = stop or Stop()
        self._wait_for_approval = wait_for_approval
        self._guard = Guard(tools.lease, tools.hosts, tools.clock, holder, known_dead)
        self._record = RunJournal(
            tools.journal, tools.clock, self._guard, run, narrator or Narrator()
        )
        self._leftovers = Leftovers(self._guard, plan, tools.config.load_balancer, executor)
        self._live = Live()
        self._cluster = ClusterView(tools.observer, self._live, HostOutages(self._record))
        self._run = OneRun(
            plan=plan,
            tools=tools,
            guard=self._guard,
            record=self._record,
            effects=Effects(self._guard, self._record, hook or NoHook()),
            live=self._live,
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

    async def _with_lock(self, previous: LockNote) -> RunEnded:
        state = await self._cluster.read_fully()
        run_state = self._record.view()
        if clock_errors := self._executor.clock_blockers(
            self._plan, run_state, state, self._tools.config
        ):
            raise Refused(clock_errors)
        host_epochs = {h.name: h.epoch for h in state.hosts if h.reachable}
        for error in await self._guard.take(host_epochs, run_state.epoch, previous, self._tell):
            self._tell(str(error))
        self._lock.note(
            LockNote(holder=self._guard.holder, epoch=self._guard.epoch, run=self._record.run)
        )
        trusted = plan_records.trusted_hosts(state)
        await plan_records.end_origin(self._tools, trusted, self._plan, self._guard.epoch)
        await plan_records.write(
            self._tools.hosts, trusted, self._plan, "running", self._guard.epoch
        )
        self._record.append(
            RunStarted(
                plan=self._plan.digest,
                operator=self._guard.holder,
                resumed=bool(run_state.run),
                waits=self._wait_for_approval,
                **self._record.stamp(),
            )
        )
        try:
            ended = await self._with_steps(partial(self._loop, state))
        except JournalLost as lost:
            self._record.lost = True
            notes = await self._with_steps(self._put_back)
            await self._guard.give_back()
            raise JournalLost(" ".join([str(lost), *notes])) from lost
        except PawlError:
            raise
        except Exception:  # A bug in pawl has canceled all steps.
            with suppress(Exception):
                await self._with_steps(self._put_back)
                await self._guard.give_back()
            raise
        if ended.outcome in run_view.ENDED:
            trusted = plan_records.trusted_hosts(self._cluster.state)
            await plan_records.write(
                self._tools.hosts, trusted, self._plan, "ended", self._guard.epoch
            )
        await self._guard.give_back()
        return ended

    async def _with_steps(self, act: Callable[[StepRunner, Watchers], Awaitable[T]]) -> T:
        """Run an operation with a step runner, while the Lease is renewed in the background."""
        try:
            async with anyio.create_task_group() as group:
                group.start_soon(self._guard.keep)
                watchers = Watchers(group, self._run)
                steps = StepRunner(group, self._run, self._executor, watchers, self._stop.asked)
                result = await act(steps, watchers)
                group.cancel_scope.cancel()
        except BaseExceptionGroup as errors:
            raise innermost(errors) from errors
        return result

    async def _put_back(self, steps: StepRunner, _: Watchers) -> list[str]:
        """Restart the components that this run stopped, and return one sentence for each."""
        return await self._leftovers.leave_none(
            steps.context(steps.aside(LEFT), self._cluster.state)
        )

    def _tell(self, why: str) -> None:
        """Report a wait that occurs before the run starts, without journaling it."""
        self._record.narrator.event(Waiting(step="", why=why, **self._record.stamp()))

    async def _loop(self, state: ClusterState, steps: StepRunner, watchers: Watchers) -> RunEnded:
        ending = Ending(self._run, self._executor, steps, self._leftovers, watchers)
        # A component may have been stopped after the last observation.
        if hosts := self._leftovers.hosts:
            state = await self._tools.observer.refresh(state, *hosts)
        while True:
            if steps.stopping():
                for scope in self._live.breakable.values():
                    scope.cancel()
            if self._live.fatal is not None:
                raise self._live.fatal
            if self._guard.lost is not None:
                raise self._guard.lost
            if self._live.over.is_set() and not steps.stopping():
                # A step has ended since the last observation started.
                state = await self._cluster.read(state)
                continue
            view = run_view.left(self._record.view(), self._live.steps)
            view = self._found_done(view, state)
            if not self._live.steps:
                if self._live.failed:  # A failure takes precedence over a stop request.
                    return await ending.end("failed", self._live.failed)
                if self._stop.asked() and not view.aborted:
                    return await ending.end("interrupted", self._stop.asked())
                if outages := self._leftovers.due(view, state):
                    ctx = steps.context(steps.aside(LEFT), state)
                    await self._leftovers.put_back(ctx, outages)
                    state = await self._cluster.read_fully(state)
                    continue
            decision = decide(
                self._plan, view, state, self._tools.clock.now(), self._tools.config.policy
            )
            match decision:
                case Done():
                    return await ending.end("done", decision.why)
                case Halt() if not self._live.steps:
                    if decision.outcome == "aborted":
                        return await ending.abort(view, state, decision.why)
                    return await ending.end(decision.outcome, decision.why)
                case Start() if not steps.stopping() and steps.may_begin(decision.step):
                    steps.begin(decision, view, state)
                    if self._cluster.age > FRESH:
                        state = await self._cluster.read(state)
                    continue
                case Wait() if self._only_approval(decision):
                    return await ending.end("paused", decision.why)
                case Wait() if decision.step not in self._live.steps:
                    self._record.waiting(decision.step, decision.why, trouble=decision.trouble)
            await self._rest(decision)
            if self._live.fatal is not None or self._guard.lost is not None:
                continue
            for_cluster = isinstance(decision, Wait) and decision.until is not None
            state = await self._cluster.read(state, for_cluster=for_cluster)

    def _only_approval(self, answer: Wait) -> bool:
        """Return whether the run needs only an approval and is configured not to wait for it."""
        return not self._wait_for_approval and not self._live.steps and answer.until is None

    async def _rest(self, answer: object) -> None:
        """Sleep until a step ends or the next observation is due."""
        seconds = TICK_BUSY if self._live.steps else TICK
        if isinstance(answer, Wait) and answer.until is not None:
            seconds = min(TICK, max(0.1, answer.until - self._tools.clock.now()))
        with anyio.move_on_after(seconds):
            await self._live.over.wait()

    def _found_done(self, view: RunView, state: ClusterState) -> RunView:
        """Journal the steps whose end state already holds, and return the updated run state.

        Such a step was completed manually, or by a process that died before journaling it.
        Recording it prevents the step from appearing incomplete while a later step changes the same
        host.
        """
        completed = [
            step_id
            for step_id in finished(self._plan, view, state)
            if not view.step(step_id).done and step_id not in self._live.steps
        ]
        for step in self._plan.steps:
            if step.id in completed:
                note = "Already done."
                self._record.append(StepDone(step=step.id, note=note, **self._record.stamp()))
        return run_view.left(self._record.view(), self._live.steps) if completed else view
