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

from pawl.app import wiring
from pawl.app.cluster import Cluster
from pawl.app.execution import StopListener
from pawl.app.fleet.members import PromotionBlockerCache, open_tracked_clusters, rollout_members
from pawl.app.fleet.notifications import run_notifications
from pawl.app.fleet.tracked_cluster import TrackedCluster
from pawl.app.progress import RunResult
from pawl.app.run import run
from pawl.core.adapters.config.fleet import load_fleet
from pawl.core.decision.approvals import plan_blocker
from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import Busy, Fenced, JournalLost, PawlError, Unreachable
from pawl.core.model.run_state import WAITING
from pawl.core.model.settings.fleet import Fleet
from pawl.core.scheduling import scheduling
from pawl.fleet.scheduler import StartDecision, StartNow, decide
from pawl.fleet.work_claims import WorkClaims

POLL_INTERVAL = 1.0
"""Seconds between a worker's polls of the journals."""
MAX_CLAIMS_PER_POLL = 4
"""Maximum number of runs that a worker claims per poll, so that other workers get a share."""
RETRY_DELAY = 60.0
"""Seconds before a worker retries a run that it could not execute."""
SCHEDULER_LOCK = "the campaign"

RunExecutor = Callable[[Path, str, StopListener], Awaitable[RunResult]]
"""A function that executes a run or plan on the cluster of a pawl.yaml until it ends or is
stopped."""


class Worker:
    """Claims clusters in a fleet and executes their runs. Call `work` to start the worker."""

    def __init__(
        self,
        file: Path,
        names: Sequence[str],
        locks: WorkClaims,
        execute: RunExecutor,
        log: Callable[[str], None],
        poll_interval: float = POLL_INTERVAL,
    ) -> None:
        """Create a fleet worker.

        Args:
            file: The path of fleet.yaml.
            names: The names or glob patterns of the clusters that this worker can reach.
            locks: The locks that are shared with other workers.
            execute: The function that executes a run.
            log: Called with a log line when a run is claimed or ends.
            poll_interval: Seconds between polls.
        """
        self._file, self._names = file, names
        self._locks, self._execute, self._log = locks, execute, log
        self._poll_interval = poll_interval
        self._active_runs: dict[str, StopRequest] = {}
        self._not_before: dict[str, float] = {}
        self._blocker_cache: PromotionBlockerCache = {}
        self._orphaned_probers: set[str] = set()
        self._last_error = ""
        self._shutdown = StopRequest()

    async def work(self, shutdown: StopRequest) -> None:
        """Run the worker until `shutdown` is set.

        On shutdown, each run stops at its next safe point and another worker resumes it. A polling
        error, such as an invalid fleet.yaml, does not stop active runs.
        """
        await with_background_task(self._keep_session_alive, partial(self._work, shutdown))

    async def _keep_session_alive(self) -> None:
        """Query the database periodically, so that this worker keeps its locks while it is not
        polling."""
        while True:
            with suppress(PawlError):
                self._locks.is_claimed(SCHEDULER_LOCK)
            await anyio.sleep(self._poll_interval)

    async def _work(self, shutdown: StopRequest) -> None:
        self._shutdown = shutdown
        async with (
            anyio.create_task_group() as group,
            anyio.create_task_group() as self._background,
        ):
            while not shutdown.reason():
                try:
                    await self._poll_fleet(group)
                except Exception as error:  # The next poll may succeed.
                    cause = str(error) if isinstance(error, PawlError) else repr(error)
                    self._log(f"cannot pick up new runs: {cause}")
                    await anyio.sleep(5 * self._poll_interval)
            self._background.cancel_scope.cancel()
            for stop in self._active_runs.values():
                stop.request(shutdown.reason())

    async def _poll_fleet(self, group: TaskGroup) -> None:
        """Start and resume runs until the configuration changes or the worker shuts down.

        Resuming is a separate task, so that started runs never wait for reports or for the
        scheduler lock.
        """
        fleet = load_fleet(self._file)
        async with open_tracked_clusters(fleet) as clusters:

            async def start_new_runs() -> None:
                await self._schedule(
                    fleet, clusters
                )  # Build the slow reports before taking the lock.
                while True:
                    if self._locks.claim(SCHEDULER_LOCK):
                        try:
                            await self._claim_runs(group, fleet, clusters, start_new=True)
                        finally:
                            self._locks.release(SCHEDULER_LOCK)
                    await anyio.sleep(self._poll_interval)

            async def resume_runs() -> None:
                while not self._shutdown.reason() and load_fleet(self._file) == fleet:
                    if any(c.renamed for c in clusters):
                        return
                    await self._claim_runs(group, fleet, clusters, start_new=False)
                    await anyio.sleep(self._poll_interval)

            await with_background_task(start_new_runs, resume_runs)

    async def _schedule(
        self, fleet: Fleet, clusters: Sequence[TrackedCluster]
    ) -> dict[str, StartDecision]:
        """Return the scheduler's decision for each cluster that has not started.

        The result is empty while a cluster is unreadable or the local clock is skewed. No new run
        starts in that case, but started runs continue.
        """
        try:
            if skew_error := self._locks.clock_skew_error():
                raise Unreachable(skew_error)
            snapshot, self._last_error = (
                await rollout_members(fleet, clusters, self._blocker_cache),
                "",
            )
            return decide(fleet.waves, snapshot, time.time())
        except PawlError as error:
            if str(error) != self._last_error:
                self._log(f"cannot start new runs: {error}")
            self._last_error = str(error)
            return {}

    async def _claim_runs(
        self, group: TaskGroup, fleet: Fleet, clusters: Sequence[TrackedCluster], *, start_new: bool
    ) -> None:
        """Claim the clusters that have a run to resume, or a plan to start if `start_new` is true,
        and execute those runs."""
        claimed, reconnects = 0, self._locks.lost_count()
        self._locks.refresh()
        if not self._locks.is_settled():  # The preceding query detects a database outage.
            return
        now = time.time()
        for cluster in clusters:
            await cluster.poll(now)
        decisions = await self._schedule(fleet, clusters) if start_new else {}
        for cluster in clusters:
            if cluster.is_unreadable:
                continue
            self._adopt_orphaned_prober(cluster)
            if claimed < MAX_CLAIMS_PER_POLL and (
                plan_or_run := await self._claim(cluster, decisions, reconnects)
            ):
                group.start_soon(self._run, cluster, plan_or_run)
                claimed += 1

    async def _claim(
        self, cluster: TrackedCluster, decisions: Mapping[str, StartDecision], reconnects: int
    ) -> str:
        """Lock a cluster that has work due, and return the plan digest or run ID, or "" if nothing
        was claimed.

        The journal is read again after locking: the previous owner may have finished the run, or an
        operator may have approved a plan that the scheduler has not seen. The claim is also dropped
        if the database connection was lost in the meantime, because other workers may have
        scheduled runs since.
        """
        name, now = cluster.name, time.time()
        due = self._due_work(cluster, decisions.get(name), now)
        if not due or self._locks.is_claimed(name) or not self._locks.claim(name):
            return ""
        claimed = ""
        try:
            self._locks.refresh()
            await cluster.poll(now)
            stale = cluster.is_unreadable or self._locks.lost_count() != reconnects
            if not stale and self._due_work(cluster, decisions.get(name), now) == due:
                claimed = due
        finally:
            if not claimed:
                self._locks.release(name)
        return claimed

    def _due_work(self, cluster: TrackedCluster, decision: StartDecision | None, now: float) -> str:
        """Return the run ID or plan digest that is due on a cluster, or "" if there is none.

        A started run is due unless it is waiting for an operator or a maintenance window. A plan is
        due when it is approved and scheduled.
        """
        name, pending = cluster.name, cluster.pending_plan(now)
        is_reachable = any(fnmatchcase(name, pattern) for pattern in self._names)
        if not pending or not is_reachable or time.monotonic() < self._not_before.get(name, 0.0):
            return ""
        plan, view = pending
        if not view.run:
            may_start = isinstance(decision, StartNow) or view.approved(
                plan.digest, scheduling.OVERRIDE_APPROVAL
            )
            return plan.digest if may_start and not plan_blocker(plan, view, cluster.policy) else ""
        return (
            view.run if scheduling.should_resume(plan, view, now, cluster.policy.schedule) else ""
        )

    def _adopt_orphaned_prober(self, cluster: TrackedCluster) -> None:
        """Keep copying the measurements of a local availability prober to the fleet's database if
        this worker is not executing an upgrade of the probed cluster.

        Such a prober belongs to a worker that was killed, or to a run that is waiting for an
        operator.
        """
        name, prober = cluster.name, cluster.session.prober
        if name in self._orphaned_probers or name in self._active_runs or not prober.runs():
            return

        async def copy_measurements() -> None:
            await prober.keep()
            self._orphaned_probers.discard(name)

        self._orphaned_probers.add(name)
        self._background.start_soon(copy_measurements)

    async def _run(self, cluster: TrackedCluster, plan_or_run: str) -> None:
        name, retry_delay = cluster.name, 0.0
        self._log(f"{name}: picked up {plan_or_run}")
        try:

            async def listen(stop: StopRequest, _: anyio.CancelScope) -> None:
                self._active_runs[name] = stop
                if self._shutdown.reason():
                    stop.request(self._shutdown.reason())

            result = await self._execute(cluster.path, plan_or_run, listen)
            if result.ended:
                why = cluster.with_config_option(result.ended.why)
                self._log(f"{name}: {result.ended.outcome}: {why}")
            retry_delay = RETRY_DELAY if result.until else 0.0
        except Busy as error:
            retry_delay = error.RETRY_AFTER
        except PawlError as error:
            self._log(f"{name}: {error}")
            # Retry soon: the new owner may exit at any time, and the database may recover.
            retry_delay = (
                5 * self._poll_interval if isinstance(error, Fenced | JournalLost) else RETRY_DELAY
            )
        except Exception as error:  # A bug in one run must not stop the other runs.
            self._log(f"{name}: {plan_or_run} failed with an internal error in pawl: {error!r}")
            retry_delay = RETRY_DELAY
        finally:
            self._not_before[name] = time.monotonic() + retry_delay
            self._active_runs.pop(name, None)
            self._locks.release(name)


async def execute_run(
    fleet: Path, cluster: Path, plan_or_run: str, orders: StopListener
) -> RunResult:
    """Execute an upgrade in the same way as `pawl run`, and also apply the fleet's maintenance
    windows and change freezes.

    An interrupted run is handed over to other workers.
    """
    async with wiring.open_session(cluster, fleet=fleet) as session, run_notifications(session):
        result = await run(session, plan_or_run, stop_listener=orders)
        await hand_over(session, result)
        return result


async def hand_over(cluster: Cluster, result: RunResult) -> None:
    """Mark a run or rollback that this worker interrupted as waiting, so that another worker
    resumes it.

    Unlike `pawl run`, this does not clear pauses, failures or metric check results. The prober
    is stopped, because the next worker starts its own.
    """
    for part in (result, result.rollback):
        if part and part.ended and part.ended.outcome == "interrupted":
            cluster.journal.append(replace(part.ended, at=cluster.clock.now(), outcome=WAITING))
            if cluster.prober is not None:
                await cluster.prober.stop()
