"""What an executor sees of the engine: fresh facts, guarded effects, and waits with a reason.

An executor is find -> perform -> verify. It never trusts what it read before an effect: `look`
reads again, and every wait is a predicate over fresh facts that answers with the reason why not
yet, "" when it stands. That reason is what the person at the terminal reads.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager

import anyio
import msgspec

from pawl.drain.shared_state import DrainState
from pawl.engine.one_run import OneRun
from pawl.model.errors import Outdated, StepFailed, Unreachable
from pawl.model.events import Evidence, Paused, Quarantined
from pawl.model.facts.cluster import ClusterState
from pawl.model.facts.marks import OWNER_PREFIX
from pawl.model.plan import Step
from pawl.model.settings.policy import PolicyConfig, TimeoutConfig
from pawl.planning.ways_back import ways
from pawl.ports.observer import EVERYTHING, Part
from pawl.workloads.facts import Workloads

Why = Callable[[ClusterState], str]
"""A predicate over fresh facts: "" when it holds, else the reason for waiting."""

POLL = 0.2
"""Seconds between two looks at something that takes seconds. A look itself takes 50-500 ms, by the
parts that it reads, and is what bounds the load on the cluster."""
READINGS, READ_AGAIN = 3, 2.0
"""Times that facts are read which could not be read as a whole, and seconds between them."""
ORDERS = 3
"""Times that an order is given which comes too long after its look: each gives the next one more
time."""
HOSTS: frozenset[Part] = frozenset()
"""Parts of a look at nothing but the named hosts."""


class Late(StepFailed):
    """A wait passed its deadline; the message ends with the last reason."""


class Interrupted(Exception):
    """The run was asked to stop, and the step stands at a safe point."""


class Context:
    def __init__(
        self,
        run: OneRun,
        step: Step,
        state: ClusterState,
        *,
        stopping: Callable[[], str],
        drains: DrainState,
        gates: Callable[[float], str],
    ) -> None:
        self.plan, self.tools = run.plan, run.tools
        self.step, self.state = step, state
        self.drains = drains
        self._effects, self._record = run.effects, run.record
        self._readings, self._outages = run.cluster.readings, run.cluster.outages
        self._stopping = stopping
        self.gates = gates
        """Why the gates hold what was watched until then (a time of `now`), "" when they do not."""

    @property
    def policy(self) -> PolicyConfig:
        return self.tools.config.policy

    @property
    def timeouts(self) -> TimeoutConfig:
        return self.tools.config.policy.timeouts

    @property
    def run(self) -> str:
        """Return this run's id."""
        return self._record.run

    @property
    def owner(self) -> str:
        """Return the mark that this run puts on its cordons."""
        return f"{OWNER_PREFIX}{self._record.run}"

    def now(self) -> float:
        """Return the seconds of the monotonic clock, which measures deadlines and soaks.

        A jump of the machine's own clock can neither end a soak early nor make a healthy binary
        look late.
        """
        return anyio.current_time()

    async def look(self, *hosts: str, parts: frozenset[Part] = EVERYTHING) -> ClusterState:
        """Read `parts` and these hosts again; the rest stays as it was read before."""
        self.state = await self.tools.observer.refresh(self.state, *hosts, parts=parts)
        self._readings.note(self.now(), parts, self.state)
        self._outages.observe(self.state, hosts)
        return self.state

    async def look_everywhere(self) -> ClusterState:
        self.state = await self.tools.observer.observe(self.state)
        self._readings.note(self.now(), EVERYTHING, self.state)
        self._outages.observe(self.state)
        return self.state

    async def workloads(self) -> Workloads:
        """Return the facts about all workloads; raise `Unreachable` if they cannot be read.

        An incomplete reading is repeated, because a gap of a moment must not cost a pod its surge.
        """
        for left in reversed(range(READINGS)):
            try:
                facts = await self.tools.workloads.read()
            except Unreachable:
                if not left:
                    raise
            else:
                if not facts.gaps or not left:
                    return facts
            await self.sleep(READ_AGAIN)
        raise AssertionError("unreachable")

    def effect(
        self, name: str, target: str, *, on_host: bool = True
    ) -> AbstractAsyncContextManager[int]:
        return self._effects.effect(self.step.id, name, target, on_host=on_host)

    async def promptly(self, order: Callable[[], Awaitable[None]]) -> None:
        """Look and give an order, and do both again where it came too long after the look. The step
        need not begin anew for that, maybe with something stopped."""
        for left in reversed(range(ORDERS)):
            try:
                return await order()
            except Outdated as error:
                if not left:
                    raise
                self.waiting(f"{error} Looking again.")

    def safe_point(self) -> None:
        """Raise `Interrupted` if the run was asked to stop; nothing is half done here."""
        if self._stopping():
            raise Interrupted(self._stopping())

    def pause(self, why: str, by: str) -> None:
        """Ask the run to pause; whoever is at a safe point leaves there."""
        self._record.append(Paused(why=why, by=by, **self._record.stamp()))

    @property
    def quarantined(self) -> set[str]:
        """Return the nodes that this run leaves behind."""
        return set(self._record.view().quarantined)

    def quarantine(self, node: str, why: str) -> bool:
        """Leave the node behind, closed; False when the policy allows no more of them."""
        if len(self.quarantined | {node}) > self.policy.limits.max_quarantined:
            return False
        stamp = self._record.stamp()
        self._record.append(Quarantined(step=self.step.id, node=node, why=why, **stamp))
        return True

    def intended(self, owner: str, effect: str, target: str) -> bool:
        """Return whether the journal says that the run behind `owner` meant to do this."""
        return self._record.intended(owner.removeprefix(OWNER_PREFIX), effect, target)

    def unhealthy_before(self) -> tuple[str, ...]:
        """Return the workloads that were already unhealthy at this run's preflight."""
        return self._record.view().unhealthy_before

    def pods_moved(self) -> int:
        """Return how many pods this step has moved, over all its attempts."""
        return self._record.view().step(self.step.id).moved

    def way_back(self) -> str:
        """Return the nearest way back that is open now, as a sentence for a person."""
        return ways.told(self.plan, self._record.view(), self.state)

    def waiting(self, why: str) -> None:
        self._record.waiting(self.step.id, why)

    async def sleep(self, seconds: float) -> None:
        await self.tools.clock.sleep(seconds)

    def evidence(self, name: str, value: object) -> None:
        """Keep an observation for the report."""
        data = msgspec.json.encode(value, order="sorted").decode()
        self._record.append(Evidence(name=name, data=data, **self._record.stamp()))

    async def asked(
        self, why: Callable[[], Awaitable[str]], seconds: float, every: float = POLL
    ) -> str:
        """Ask something that no look reads by itself, until it answers "" or `seconds` have passed;
        returns the last reason."""
        end = self.now() + seconds
        while reason := await why():
            self.waiting(reason)
            if self.now() >= end:
                break
            await self.sleep(every)
        return reason

    async def until_stable(
        self, why: Why, *hosts: str, apart: float, seconds: float, parts: frozenset[Part]
    ) -> ClusterState:
        """Look until `why` answers "" now, did so `apart` seconds ago, and in all readings since,
        whoever made them; else as `until`. The run may be stopped while this wait lasts."""
        deadline = self.now() + seconds
        while True:
            state = await self.until(
                why, *hosts, seconds=max(0.0, deadline - self.now()), safe=True, parts=parts
            )
            since = self._readings.stood_since(why, parts)
            rest = apart - (self.now() - since) if since is not None else apart
            if rest <= 0:
                return state
            await self.sleep(rest)

    async def until(
        self,
        why: Why,
        *hosts: str,
        seconds: float,
        times: int = 1,
        every: float = POLL,
        stop: Why | None = None,
        safe: bool = False,
        parts: frozenset[Part] = EVERYTHING,
        hosts_every: float = 0.0,
    ) -> ClusterState:
        """Look until `why` answers "" `times` in a row; `Late` with its last reason after
        `seconds`. `stop` ends the wait early with its reason (a crash loop needs no deadline).
        `safe`: the run may be stopped while this wait lasts. `parts`: all that `why` and `stop`
        look at, beside the hosts. `hosts_every`: seconds between two readings of the hosts for as
        long as `why` gives a reason. Looks at which it answers "" begin `every` seconds apart."""
        deadline = self.now() + seconds
        good, hosts_due = 0, self.now()
        while True:
            if safe:
                self.safe_point()
            began = self.now()
            whole = good > 0 or began >= min(hosts_due, deadline)
            state = await self.look(*(hosts if whole else ()), parts=parts)
            hosts_due = self.now() + hosts_every if whole else hosts_due
            reason = why(state)
            good = 0 if reason else good + 1
            if good >= times:
                return state
            if stop is not None and (end := stop(state)):
                raise Late(end)
            if reason:
                self.waiting(reason)
                if whole and self.now() >= deadline:
                    raise Late(f"{reason} This did not change for {seconds:.0f} s.")
            await self.sleep(every if reason else max(0.0, began + every - self.now()))
