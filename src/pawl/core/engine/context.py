"""The interface that the code of each upgrade step uses to read the cluster state, make fenced and
journaled changes, and wait for conditions.

An executor observes, acts and verifies. It never relies on state that it read before a side effect;
`observe` reads the state again. Every wait polls a condition that returns the reason for waiting,
or "" once the condition holds. That reason is shown to the operator.
"""

import copy
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager

import anyio
import msgspec

from pawl.core.decision import dead_workers
from pawl.core.drain.state.shared_state import DrainState
from pawl.core.engine.application_monitor import ApplicationMonitor
from pawl.core.engine.concurrent import gather
from pawl.core.engine.recent_reads import RecentReads
from pawl.core.engine.run_scope import RunScope
from pawl.core.model import waivers
from pawl.core.model.actions import ReplaceMachine
from pawl.core.model.actions.action import Action
from pawl.core.model.changes import UnannouncedChange
from pawl.core.model.dates import iso_date
from pawl.core.model.errors import CheckExpired, ConfigError, StepFailed, Unreachable
from pawl.core.model.events import AnyEvent, ChangeFound, Milestone, Paused, Quarantined
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.markers import OWNER_PREFIX
from pawl.core.model.findings import Finding
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.plan import Step
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig, TimeoutConfig
from pawl.core.planning.rollback import advice
from pawl.core.ports.journal import Stamp
from pawl.core.ports.observer import ALL_PARTS, StatePart
from pawl.core.rules import diagnosis
from pawl.core.rules.excluded_workers import Exclusion

Condition = Callable[[ClusterState], str | None]
"""A check of the cluster state that returns None if it holds, and otherwise the reason for
waiting."""

POLL_SECONDS = 0.2
"""The default pause between polls of the cluster state. A poll itself takes 50-500 ms, depending on
how much it reads, which limits the load on the cluster."""
MAX_POLL_SECONDS = 1.0
"""The pause up to which polling slows down during a long wait."""
READ_ATTEMPTS, READ_RETRY_SECONDS = 3, 2.0
"""The maximum number of attempts to read all workloads, and the seconds between attempts."""
CHECK_THEN_ACT_ATTEMPTS = 3
"""The maximum number of attempts for a command whose safety check expires before it reaches the
host. Each attempt is allowed more time than the previous one."""
HOSTS_ONLY: frozenset[StatePart] = frozenset()
"""An empty selection of cluster state parts. Pass it as `parts` to poll only the named hosts."""


def poll_pause(every: float, waited: float) -> float:
    """Return the seconds until the next poll of a wait that has lasted `waited` seconds.

    The pause is at least `every`. Slowing down prolongs a wait by at most a third.
    """
    return max(every, min(waited / 3, MAX_POLL_SECONDS))


class WaitTimeout(StepFailed):
    """A wait timed out. The message includes the last reason for waiting."""


class Interrupted(Exception):
    """The run received a stop request, and the step has reached a safe point."""


class Context:
    """The state and services that the code of an upgrade step uses during one attempt of that
    step."""

    def __init__(
        self,
        run: RunScope,
        step: Step,
        state: ClusterState,
        *,
        stopping: Callable[[], str | None],
        drains: DrainState,
        applications: ApplicationMonitor,
        gates: Callable[[float], str | None],
    ) -> None:
        self.plan, self.ports = run.plan, run.ports
        self.step, self.state = step, state
        self.drains, self.applications = drains, applications
        self._effects, self._record = run.effects, run.record
        self._readings, self._outages = run.cluster.readings, run.cluster.outages
        self.fence, self.resize_lock = run.fence, run.live.resize_lock
        self.fetches = run.live.fetches
        self._running, self._milestone_prefix = run.live.steps, ""
        self._stopping, self._cluster = stopping, run.cluster
        self.recent_reads = RecentReads()
        self.gates = gates
        """A function that returns why the metric-based health checks since a given time block the
        run, or None if they do not. The time is a value of `now`."""

    @property
    def policy(self) -> PolicyConfig:
        return self.ports.config.policy

    @property
    def timeouts(self) -> TimeoutConfig:
        return self.ports.config.policy.timeouts

    @property
    def run(self) -> str:
        """Return the ID of this run."""
        return self._record.run

    @property
    def owner(self) -> str:
        """Return the owner ID that this run stores on the nodes that it cordons, to identify them
        as its own."""
        return f"{OWNER_PREFIX}{self._record.run}"

    def for_action(self, action: ReplaceMachine) -> Context:
        """Return a context for this step's work on a machine that may be chosen during the run.

        The run treats that machine as in progress. An unplanned machine has its own milestones.
        """
        other = copy.copy(self)
        other.step = msgspec.structs.replace(self.step, action=action)
        if action.host != self.step.action.host:
            other._milestone_prefix = f"{action.host}/"
        if self.step.id in self._running:
            self._running[self.step.id] = other.step
        return other

    async def concurrently(self, *tasks: Callable[[Context], Awaitable[None]]) -> None:
        """Run independent parts of this step at the same time, each with its own observations.

        The first error is raised after all tasks have ended, so that none skips its cleanup.
        """
        errors: list[Exception] = []

        async def run(task: Callable[[Context], Awaitable[None]]) -> None:
            try:
                await task(copy.copy(self))
            except (StepFailed, Unreachable, Interrupted) as error:
                errors.append(error)

        await gather(run, tasks)
        if errors:
            raise errors[0]

    def now(self) -> float:
        """Return the monotonic time in seconds, which is used for timeouts and soaks.

        A jump of the wall clock therefore cannot end a soak early or time out a healthy component.
        """
        return anyio.current_time()

    async def observe(
        self,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        """Poll the given hosts and the given `parts` of the cluster state again. The rest of the
        cluster state keeps its previous values. See `Observer.refresh` for `nodes`."""
        if nodes and not all(map(self.state.is_worker, nodes)):
            # A step on the control plane also needs the Leases and the other nodes.
            parts, nodes = parts | {"nodes"}, None
        began = self.now()
        self.state = await self.ports.observer.refresh(self.state, *hosts, parts=parts, nodes=nodes)
        self._readings.note(self.now(), parts, self.state)
        self._outages.observe(self.state, hosts)
        for host in filter(None, map(self.state.host, hosts)):
            self.recent_reads.record(host, began, has_startup="startup" in parts)
        return self.state

    async def observe_all(self) -> ClusterState:
        """Read the current state of the whole cluster."""
        self.state = await self.ports.observer.observe(self.state)
        self._readings.note(self.now(), ALL_PARTS, self.state)
        self._outages.observe(self.state)
        return self.state

    async def workloads(self) -> Workloads:
        """Read all workloads, and raise `Unreachable` if that is not possible.

        An incomplete read is retried, so that a transient error does not cause a pod to be evicted
        out of order.
        """
        for attempts_left in reversed(range(READ_ATTEMPTS)):
            try:
                facts = await self.ports.workloads.read()
            except Unreachable:
                if not attempts_left:
                    raise
            else:
                if not facts.gaps or not attempts_left:
                    return facts
            await self.sleep(READ_RETRY_SECONDS)
        raise AssertionError("unreachable")

    @asynccontextmanager
    async def effect(self, name: str, target: str, *, on_host: bool = True) -> AsyncIterator[int]:
        """Return a context manager for making one change to the cluster. It checks that this
        process still controls the cluster, and records the change in the journal. See
        `Effects.effect`. A change to a host without SSH always requires the Lease."""
        if (host := self.state.host(target)) and not host.ssh:
            on_host = False
        with self.recent_reads.suspended():  # The checks of a gate are inside this block.
            async with self._effects.effect(self.step.id, name, target, on_host=on_host) as epoch:
                yield epoch

    async def check_then_act(self, operation: Callable[[], Awaitable[None]]) -> None:
        """Run an operation that makes a safety check and then changes the cluster, and retry it if
        the check's result is too old by the time of the change.

        Retrying here avoids restarting the whole step, possibly while a component is stopped.
        """
        for attempts_left in reversed(range(CHECK_THEN_ACT_ATTEMPTS)):
            try:
                return await operation()
            except CheckExpired as error:
                if not attempts_left:
                    raise
                self.waiting(f"{str(error).removesuffix('.')}. Retrying.")

    def safe_point(self) -> None:
        """Raise `Interrupted` if the run should stop. Call this only where stopping is safe."""
        if reason := self._stopping():
            raise Interrupted(reason)

    def pause(self, why: str, by: str) -> None:
        """Request a pause of the run. Each step stops at its next safe point."""
        self._record.append(Paused(why=why, by=by, **self._record.stamp()))

    @property
    def quarantined(self) -> set[str]:
        """Return the nodes that this run has quarantined and will not upgrade."""
        return set(self._record.view().quarantined)

    def view(self) -> RunState:
        """Return the current state of the run."""
        return self._record.view()

    def skips(self, action: Action) -> bool:
        """Return whether the action is for a node or a host that this run continues without."""
        return self._record.view().skips(action)

    def exclusion(self) -> Exclusion:
        """Return the workers in the latest observation whose state must not block the run."""
        return dead_workers.exclusion(self.plan, self._record.view(), self.state, self.policy)

    def unavailable_worker_blocker(self) -> str | None:
        """Return an error message if a worker that the run changed is now unavailable."""
        view = self._record.view()
        return dead_workers.verification_blocker(self.plan, view, self.state, self.policy)

    def quarantine(self, node: str, why: str) -> bool:
        """Quarantine a node: leave it cordoned and exclude it from the upgrade. Returns False if
        the configured maximum of quarantined nodes is reached."""
        undrained = self.quarantined.difference(self._record.view().skipped_hosts.values())
        if len(undrained | {node}) > self.policy.limits.max_quarantined:
            return False
        stamp = self._record.stamp()
        self._record.append(Quarantined(step=self.step.id, node=node, why=why, **stamp))
        return True

    def intended(self, owner: str, effect: str, target: str) -> bool:
        """Return whether the journal shows that the run identified by `owner` was about to make
        this change to the cluster."""
        return self._record.intended(owner.removeprefix(OWNER_PREFIX), effect, target)

    @property
    def accepted_regressions(self) -> frozenset[str]:
        """Return the subjects of the application regressions that an operator has accepted."""
        return frozenset(self._record.view().accepted_regressions)

    def accepts(self, found: Finding, *, is_late: bool = False) -> bool:
        """Return whether a blocker is waived. Raises `StepFailed` if the waiver file is invalid.

        A rollback must not have to wait for a new plan, so it also uses the current waiver file,
        and journals each waiver that it uses. So does a finding that a plan may be unable to know
        (`is_late`).
        """
        is_planned = self.plan.accepts(found.code, found.subject, found.uid)
        if is_planned or not (is_late or self.plan.is_rollback):
            return is_planned
        try:
            (found,), *_ = waivers.mark(
                [found], self.ports.waivers, iso_date(self.ports.clock.now())
            )
        except ConfigError as error:
            raise StepFailed(str(error)) from error
        if found.waived:
            self.reach(f"{found.code} {found.subject}", found.waived)
        return bool(found.waived)

    def describe_blocker(self, found: Finding) -> str:
        """Return a blocker's message, with the command that waives it if `accepts` would use it."""
        return waivers.format_blocker(found) if self.plan.is_rollback else found.sentence()

    def pods_moved(self) -> int:
        """Return how many pods this step has moved, over all its attempts."""
        return self._record.view().step(self.step.id).moved

    def reach(self, milestone: str, value: str = "") -> None:
        """Record progress within this step in the journal, so that later attempts can read it."""
        if self.milestone(milestone) != value:
            name = self._milestone_prefix + milestone
            self.record(Milestone(step=self.step.id, name=name, value=value, **self.stamp()))

    def milestone(self, name: str) -> str | None:
        """Return the value with which this step reached a milestone, or None if it has not."""
        return self._record.view().step(self.step.id).milestones.get(self._milestone_prefix + name)

    def milestones(self, prefix: str) -> dict[str, str]:
        """Return the values of this step's milestones with a prefix, by the rest of their name."""
        prefix, reached = self._milestone_prefix + prefix, self.view().step(self.step.id).milestones
        return {k.removeprefix(prefix): v for k, v in reached.items() if k.startswith(prefix)}

    def has_reached(self, milestone: str) -> bool:
        return self.milestone(milestone) is not None

    def rollback_advice(self) -> str:
        """Return a sentence that describes how to roll back the upgrade from its current state."""
        return advice.rollback_advice(self.plan, self._record.view(), self.state)

    def control_plane_crash(self) -> str | None:
        """Describe a component that crashes on all of its hosts, from the control loop's polls."""
        return diagnosis.crash_loop(self._cluster.state, everywhere=True)

    def waiting(self, why: str) -> None:
        """Report why this step is waiting, and any outage that keeps the wait from ending."""
        cause = self.control_plane_crash()
        if cause and not self.step.action.on_control_plane:
            why = f"{why.removesuffix('.')}. Likely cause: {cause}"
        self._record.waiting(self.step.id, why)

    def progress(self, activity: str) -> None:
        """Show routine work in the live view. Unlike a wait, it is not journaled."""
        self._record.listener.progress(self.step.id, activity)

    async def sleep(self, seconds: float) -> None:
        with self.recent_reads.suspended():
            await self.ports.clock.sleep(seconds)

    def stamp(self) -> Stamp:
        """Return the fields that every event of this run carries."""
        return self._record.stamp()

    def record(self, event: AnyEvent) -> None:
        """Write an event to the journal."""
        self._record.append(event)

    def report_change(self, change: UnannouncedChange) -> None:
        """Record a change that the plan did not announce, for the run's report and verdict."""
        self.record(ChangeFound(step=self.step.id, change=change, **self.stamp()))
        if change.foreign_at is not None:
            self.waiting(f"{change.foreign_sentence()} Stop the tool that writes it.")

    async def poll(
        self,
        check: Callable[[], Awaitable[str | None]],
        seconds: float,
        every: float = POLL_SECONDS,
    ) -> str | None:
        """Poll a condition that is not part of the cluster state until it returns None.

        Returns:
            None on success, or the last reason if `seconds` have passed.
        """
        started = self.now()
        deadline = started + seconds
        while reason := await check():
            self.waiting(reason)
            if self.now() >= deadline:
                break
            await self.sleep(poll_pause(every, self.now() - started))
        return reason

    async def wait_for(self, check: Callable[[], Awaitable[str | None]], seconds: float) -> None:
        """Poll like `poll`, but allow the run to stop, and raise `WaitTimeout` after `seconds`."""

        async def interruptible() -> str | None:
            self.safe_point()
            return await check()

        if reason := await self.poll(interruptible, seconds):
            raise WaitTimeout(f"{reason} This did not change for {seconds:.0f} s.")

    async def wait_until_stable(
        self,
        condition: Condition,
        *hosts: str,
        stable_seconds: float,
        seconds: float,
        parts: frozenset[StatePart],
        why: str = "",
    ) -> ClusterState:
        """Wait until a condition has held in every observation for `stable_seconds` seconds.

        Observations that earlier steps made count as well. The run may be stopped during this wait.
        `why` is displayed while the condition holds. The other arguments are those of `until`.
        """
        deadline = self.now() + seconds
        while True:
            state = await self.until(
                condition,
                *hosts,
                seconds=max(0.0, deadline - self.now()),
                interruptible=True,
                parts=parts,
            )
            since = self._readings.satisfied_since(condition, parts)
            remaining = (
                stable_seconds - (self.now() - since) if since is not None else stable_seconds
            )
            if remaining <= 0:
                return state
            if why:
                self.waiting(why)
            await self.sleep(remaining)

    async def until(
        self,
        condition: Condition,
        *hosts: str,
        seconds: float,
        times: int = 1,
        every: float = POLL_SECONDS,
        abort_if: Condition | None = None,
        interruptible: bool = False,
        parts: frozenset[StatePart] = ALL_PARTS,
        hosts_every: float = 0.0,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        """Poll the cluster until a condition holds, and return the last cluster state.

        Args:
            condition: The condition to wait for.
            hosts: The hosts to refresh.
            seconds: The timeout.
            times: The number of consecutive polls in which the condition must hold.
            every: The initial polling interval in seconds (see `poll_pause`).
            abort_if: Ends the wait early by returning a reason, for example a crash loop.
            interruptible: Whether the run may be stopped during this wait.
            parts: The parts of the cluster state that `condition` and `abort_if` read, other than
                the hosts.
            hosts_every: The interval in seconds for refreshing the hosts while the condition does
                not hold.
            nodes: The individual nodes to refresh.

        Raises:
            WaitTimeout: The timeout passed, or `abort_if` returned a reason.
        """
        started = self.now()
        deadline = started + seconds
        successes, hosts_due = 0, started
        while True:
            if interruptible:
                self.safe_point()
            began = self.now()
            read_hosts = successes > 0 or began >= min(hosts_due, deadline)
            state = await self.observe(*(hosts if read_hosts else ()), parts=parts, nodes=nodes)
            hosts_due = self.now() + hosts_every if read_hosts else hosts_due
            reason = condition(state)
            successes = 0 if reason else successes + 1
            if successes >= times:
                return state
            if abort_if is not None and (failure := abort_if(state)):
                raise WaitTimeout(failure)
            if reason:
                self.waiting(reason)
                if read_hosts and self.now() >= deadline:
                    raise WaitTimeout(f"{reason} This did not change for {seconds:.0f} s.")
            pause = poll_pause(every, self.now() - started)
            await self.sleep(pause if reason else max(0.0, began + every - self.now()))
