"""A fleet worker, which starts scheduled runs and resumes runs that have lost their process.

Any number of workers on any hosts poll the same journals. A worker locks a cluster until the run
ends or the worker exits. Only one worker at a time schedules new runs, so the concurrency limits of
the waves hold even if workers crash. There is no queue that could be lost: every poll starts from
the current status of the clusters.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

import anyio
from anyio.abc import TaskGroup
from msgspec.structs import replace

from pawl.adapters.config.fleet import load_fleet
from pawl.app import wiring
from pawl.app.cluster import Cluster
from pawl.app.drive import Orders
from pawl.app.fleet.followed import Followed
from pawl.app.fleet.members import Landed, followed, members
from pawl.app.fleet.notifications import telling
from pawl.app.progress import Result
from pawl.app.run import run
from pawl.engine.concurrent import beside
from pawl.engine.runner import Stop
from pawl.fleet.decide import Answer, Begin, decide
from pawl.model.errors import Busy, Fenced, JournalLost, PawlError, Unreachable
from pawl.model.settings.fleet import Fleet
from pawl.ports.turns import Turns
from pawl.rules import hours
from pawl.rules.approvals import of_plan
from pawl.rules.run_view import WAITING

LOOK = 1.0
"""Seconds between a worker's polls of the journals."""
AT_ONCE = 4
"""Maximum number of runs that a worker claims per poll, so that other workers get a share."""
AGAIN = 60.0
"""Seconds before a worker retries a run that it could not execute."""
DECIDES = "the campaign"

Drive = Callable[[Path, str, Orders], Awaitable[Result]]
"""A function that executes a run or plan on the cluster of a pawl.yaml until it ends or is
stopped."""


class Worker:
    """Claims clusters in a fleet and executes their runs. Call `work` to start the worker."""

    def __init__(
        self,
        file: Path,
        names: Sequence[str],
        turns: Turns,
        drive: Drive,
        say: Callable[[str], None],
        every: float = LOOK,
    ) -> None:
        """Create a fleet worker.

        Args:
            file: The path of fleet.yaml.
            names: The names or glob patterns of the clusters that this worker can reach.
            turns: The locks that are shared with other workers.
            drive: The function that executes a run.
            say: Called with a log line when a run is claimed or ends.
            every: Seconds between polls.
        """
        self._file, self._names = file, names
        self._turns, self._drive, self._say = turns, drive, say
        self._every = every
        self._driven: dict[str, Stop] = {}
        self._not_before: dict[str, float] = {}
        self._landed: Landed = {}
        self._left: set[str] = set()
        self._unread = ""
        self._ends = Stop()

    async def work(self, ends: Stop) -> None:
        """Run the worker until `ends` is set.

        On shutdown, each run stops at its next safe point and another worker resumes it. A polling
        error, such as an invalid fleet.yaml, does not stop active runs.
        """
        await beside(self._show, partial(self._work, ends))

    async def _show(self) -> None:
        """Query the database periodically, so that this worker keeps its locks while it is not
        polling."""
        while True:
            with suppress(PawlError):
                self._turns.taken(DECIDES)
            await anyio.sleep(self._every)

    async def _work(self, ends: Stop) -> None:
        self._ends = ends
        async with anyio.create_task_group() as group, anyio.create_task_group() as self._aside:
            while not ends.asked():
                try:
                    await self._follow(group)
                except Exception as error:  # The next poll may succeed.
                    cause = str(error) if isinstance(error, PawlError) else repr(error)
                    self._say(f"cannot pick up new runs: {cause}")
                    await anyio.sleep(5 * self._every)
            self._aside.cancel_scope.cancel()
            for stop in self._driven.values():
                stop.ask(ends.asked())

    async def _follow(self, group: TaskGroup) -> None:
        """Start and resume runs until the configuration changes or the worker shuts down.

        Resuming is a separate task, so that started runs never wait for reports or for the
        scheduler lock.
        """
        fleet = load_fleet(self._file)
        async with followed(fleet) as clusters:

            async def start_new_runs() -> None:
                await self._ask(fleet, clusters)  # Build the slow reports before taking the lock.
                while True:
                    if self._turns.take(DECIDES):
                        try:
                            await self._take_up(group, fleet, clusters, begins=True)
                        finally:
                            self._turns.give_back(DECIDES)
                    await anyio.sleep(self._every)

            async def resume_runs() -> None:
                while not self._ends.asked() and load_fleet(self._file) == fleet:
                    if any(c.renamed for c in clusters):
                        return
                    await self._take_up(group, fleet, clusters, begins=False)
                    await anyio.sleep(self._every)

            await beside(start_new_runs, resume_runs)

    async def _ask(self, fleet: Fleet, clusters: Sequence[Followed]) -> dict[str, Answer]:
        """Return the scheduler's decision for each cluster that has not started.

        The result is empty while a cluster is unreadable or the local clock is skewed. No new run
        starts in that case, but started runs continue.
        """
        try:
            if skew_error := self._turns.clock_off():
                raise Unreachable(skew_error)
            snapshot, self._unread = await members(fleet, clusters, self._landed), ""
            return decide(fleet.waves, snapshot, time.time())
        except PawlError as error:
            if str(error) != self._unread:
                self._say(f"cannot start new runs: {error}")
            self._unread = str(error)
            return {}

    async def _take_up(
        self, group: TaskGroup, fleet: Fleet, clusters: Sequence[Followed], *, begins: bool
    ) -> None:
        """Claim the clusters that have a run to resume, or a plan to start if `begins` is true, and
        execute those runs."""
        claimed, reconnects = 0, self._turns.lost()
        self._turns.look()
        if not self._turns.settled():  # The preceding query detects a database outage.
            return
        now = time.time()
        for cluster in clusters:
            await cluster.look(now)
        decisions = await self._ask(fleet, clusters) if begins else {}
        for cluster in clusters:
            if cluster.unread:
                continue
            self._keep(cluster)
            if claimed < AT_ONCE and (
                plan_or_run := await self._take(cluster, decisions, reconnects)
            ):
                group.start_soon(self._run, cluster, plan_or_run)
                claimed += 1

    async def _take(self, cluster: Followed, answers: Mapping[str, Answer], lost: int) -> str:
        """Lock a cluster that has work due, and return the plan digest or run ID, or "" if nothing
        was claimed.

        The journal is read again after locking: the previous owner may have finished the run, or an
        operator may have approved a plan that the scheduler has not seen. The claim is also dropped
        if the database connection was lost in the meantime, because other workers may have
        scheduled runs since.
        """
        name, now = cluster.name, time.time()
        due = self._next(cluster, answers.get(name), now)
        if not due or self._turns.taken(name) or not self._turns.take(name):
            return ""
        claimed = ""
        try:
            self._turns.look()
            await cluster.look(now)
            stale = cluster.unread or self._turns.lost() != lost
            if not stale and self._next(cluster, answers.get(name), now) == due:
                claimed = due
        finally:
            if not claimed:
                self._turns.give_back(name)
        return claimed

    def _next(self, cluster: Followed, answer: Answer | None, now: float) -> str:
        """Return the run ID or plan digest that is due on a cluster, or "" if there is none.

        A started run is due unless it is waiting for an operator or a maintenance window. A plan is
        due when it is approved and scheduled.
        """
        name, pending = cluster.name, cluster.to_do(now)
        is_reachable = any(fnmatchcase(name, pattern) for pattern in self._names)
        if not pending or not is_reachable or time.monotonic() < self._not_before.get(name, 0.0):
            return ""
        plan, view = pending
        if not view.run:
            may_start = isinstance(answer, Begin) or view.approved(plan.digest, hours.NOW)
            return plan.digest if may_start and not of_plan(plan, view, cluster.policy) else ""
        return view.run if hours.goes_on(plan, view, now, cluster.policy.schedule) else ""

    def _keep(self, cluster: Followed) -> None:
        """Keep copying the measurements of a local prober that has no active run in this worker.

        Such a prober belongs to a worker that was killed, or to a run that is waiting for an
        operator.
        """
        name, prober = cluster.name, cluster.session.prober
        if name in self._left or name in self._driven or not prober.runs():
            return

        async def copy_measurements() -> None:
            await prober.keep()
            self._left.discard(name)

        self._left.add(name)
        self._aside.start_soon(copy_measurements)

    async def _run(self, cluster: Followed, what: str) -> None:
        name, retry_delay = cluster.name, 0.0
        self._say(f"{name}: picked up {what}")
        try:

            async def listen(stop: Stop, _: anyio.CancelScope) -> None:
                self._driven[name] = stop
                if self._ends.asked():
                    stop.ask(self._ends.asked())

            result = await self._drive(cluster.path, what, listen)
            if result.ended:
                why = cluster.completed(result.ended.why)
                self._say(f"{name}: {result.ended.outcome}: {why}")
            retry_delay = AGAIN if result.until else 0.0
        except Busy as error:
            retry_delay = error.RETRY_AFTER
        except PawlError as error:
            self._say(f"{name}: {error}")
            # Retry soon: the new owner may exit at any time, and the database may recover.
            retry_delay = 5 * self._every if isinstance(error, Fenced | JournalLost) else AGAIN
        except Exception as error:  # A bug in one run must not stop the other runs.
            self._say(f"{name}: {what} failed with an internal error in pawl: {error!r}")
            retry_delay = AGAIN
        finally:
            self._not_before[name] = time.monotonic() + retry_delay
            self._driven.pop(name, None)
            self._turns.give_back(name)


async def drive(fleet: Path, cluster: Path, what: str, orders: Orders) -> Result:
    """Execute a run like `pawl run`, also applying the fleet's maintenance windows and freezes.

    An interrupted run is handed over to other workers.
    """
    async with wiring.open_session(cluster, fleet=fleet) as session, telling(session):
        result = await run(session, what, orders=orders)
        await hand_on(session, result)
        return result


async def hand_on(cluster: Cluster, result: Result) -> None:
    """Mark a run or rollback that this worker interrupted as waiting, so that another worker
    resumes it.

    Unlike `pawl resume`, this does not clear pauses, failures or metric check results. The prober
    is stopped, because the next worker starts its own.
    """
    for part in (result, result.back):
        if part and part.ended and part.ended.outcome == "interrupted":
            cluster.journal.append(replace(part.ended, at=cluster.clock.now(), outcome=WAITING))
            if cluster.prober is not None:
                await cluster.prober.stop()
