"""Poll all clusters of a fleet and share their status between all pages and users of the web UI."""

from __future__ import annotations

import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread
from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.app.fleet.launch import Launcher
from pawl.app.fleet.members import (
    PromotionBlockerCache,
    resume_orphaned_runs,
    rollout_members,
    start_decisions,
    start_ready_runs,
)
from pawl.app.fleet.notifications import notify_status
from pawl.app.fleet.tracked_cluster import LOADING
from pawl.core.adapters.config.fleet import clusters_of
from pawl.core.decision.cluster_status import COMPLETED, KINDS, NEEDS_OPERATOR, Kind
from pawl.core.model.errors import PawlError
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.fleet import Fleet, Wave
from pawl.core.scheduling.forecast import Forecast
from pawl.fleet.calendar import predict_calendar
from pawl.fleet.scheduler import RolloutMember, StartDecision, StartNow, Wait
from pawl.web.available_actions import scheduler_delay_reason
from pawl.web.dashboard_cluster import DashboardCluster

POLL_INTERVAL = 0.5
"""Seconds between polls of the clusters' journals."""
TIME_SLICE = 0.01
"""Seconds after which a poll yields to the event loop, so that the web UI stays responsive while it
first reads a thousand journals."""
RELOAD_INTERVAL = 5.0
"""Seconds between checks for changes to fleet.yaml."""
SCHEDULE_INTERVAL = 20.0
"""Seconds between scheduler passes when no cluster's status has changed."""
NOT_SCHEDULED_YET = Wait(
    "No scheduling decision is available yet. The fleet is still loading or cannot be read; "
    "run `pawl fleet status` for details."
)
MAX_COMPARED_RUNS = 12
"""Number of recently completed upgrade runs that the web UI compares with a plan."""
NOTIFY_DELAY = 60.0
"""Seconds for which a cluster's status must persist before `pawl serve` sends a notification."""
MAX_NOTIFY_AGE = 86_400.0
"""No notification is sent for a run that finished more than this many seconds ago."""
NOTIFIED_KINDS = (*NEEDS_OPERATOR, *COMPLETED)
EMPTY_FLEET = Fleet(clusters=())
DEFAULT_WAVE = Wave(name="all", clusters=("*",))
"""The wave that is used when `pawl serve` starts runs and fleet.yaml defines no waves. It upgrades
one cluster at a time."""


class Dashboard:
    """The status of all clusters in a fleet, as the web UI shows it.

    Attributes:
        version: A counter that increases whenever the status of a cluster changes.
        updated: An event that is set, and then replaced, whenever displayed data changes.
        decisions: The scheduler's decisions, if fleet.yaml defines `waves`.
        starts_runs: Whether this server starts the runs that the scheduler allows.
        config_error: The current error in fleet.yaml, or None. The last valid configuration stays
            in use.
    """

    def __init__(
        self,
        clusters: Sequence[DashboardCluster],
        fleet: Fleet = EMPTY_FLEET,
        *,
        starts_runs: bool = False,
    ) -> None:
        self.starts_runs = starts_runs
        self.config_error: str | None = None
        self.last_scheduled_at = time.time()
        """Unix time of the last scheduler pass, or of the server's start."""
        self._status_changed, self._changed_clusters = anyio.Event(), set[str]()
        self.version = 0
        self._set_clusters(fleet, clusters)
        self.updated, self._first_poll_done = anyio.Event(), anyio.Event()
        self.closing = False
        """Whether the server is shutting down, which ends all event streams."""

    @classmethod
    def from_fleet(cls, fleet: Fleet, *, starts_runs: bool = False) -> Dashboard:
        """Create the dashboard for a fleet. Raises ConfigError if two clusters have the same
        name."""
        fleet = _with_waves(fleet, starts_runs=starts_runs)
        files = clusters_of(fleet).items()
        return cls(
            [DashboardCluster(file, name, fleet) for name, file in files],
            fleet,
            starts_runs=starts_runs,
        )

    def _set_clusters(self, fleet: Fleet, clusters: Iterable[DashboardCluster]) -> None:
        """Replace the displayed fleet and its clusters, and discard the scheduler's decisions."""
        self.fleet = fleet
        self.clusters = {c.name: c for c in clusters}
        self.waves = {name: fleet.wave_of(name) for name in self.clusters}
        self.decisions: dict[str, StartDecision] = {}
        """The scheduler's decisions, except for clusters whose status has changed since."""
        self._members: tuple[RolloutMember, ...] = ()
        self._forecasts: dict[str, Forecast] | None = None
        self.version += 1

    async def reload_forever(
        self, read: Callable[[], Fleet], interval: float = RELOAD_INTERVAL
    ) -> None:
        """Reload fleet.yaml periodically and apply any changes.

        `read` returns the parsed file, or raises PawlError if the file is invalid.
        """
        while True:
            since = time.monotonic()
            try:
                fleet = _with_waves(await to_thread.run_sync(read), starts_runs=self.starts_runs)
                if fleet != self.fleet or any(c.renamed for c in self.clusters.values()):
                    await self._apply_fleet(fleet, await to_thread.run_sync(clusters_of, fleet))
                problem = None
            except Exception as error:  # A reload error must not stop the web UI.
                problem = str(error) if isinstance(error, PawlError) else repr(error)
            if problem != self.config_error:
                print(f"pawl: {problem or 'fleet.yaml is valid again'}", file=sys.stderr)
                self.config_error = problem
                self.version += 1
                self.publish_update()
            await anyio.sleep(max(interval, 20 * (time.monotonic() - since)))

    async def _apply_fleet(self, fleet: Fleet, files: Mapping[str, Path]) -> None:
        """Switch to a new set of clusters, keeping the journals of unchanged clusters open."""
        before, current = self.clusters, list[DashboardCluster]()
        for name, file in files.items():
            cluster = before.get(name)
            if cluster is None or cluster.path != file or cluster.renamed:
                cluster = DashboardCluster(file, name, fleet)
            cluster.set_fleet(fleet)
            current.append(cluster)
        self._set_clusters(fleet, current)
        self.publish_update()
        for cluster in before.values():
            if cluster not in current:
                await cluster.aclose()

    async def poll(self) -> None:
        """Poll the journal of every cluster once."""
        now, since = time.time(), time.monotonic()
        before = self.version, sum(c.version for c in self.clusters.values())
        for cluster in self.clusters.values():
            if self.clusters.get(cluster.name) is cluster:  # A reload may have removed it.
                self.version += await cluster.poll(now)
            if time.monotonic() - since > TIME_SLICE:
                await checkpoint()
                since = time.monotonic()
        self._first_poll_done.set()
        if changed := {c.name for c in self.clusters.values() if c.since == now}:
            self._changed_clusters |= changed
            self.decisions = {n: a for n, a in self.decisions.items() if n not in changed}
            self._status_changed.set()
        if self.closing or before != (self.version, sum(c.version for c in self.clusters.values())):
            self.publish_update()

    def publish_update(self) -> None:
        """Wake up all event streams that are waiting for an update."""
        self.updated.set()
        self.updated = anyio.Event()

    def decision(self, name: str) -> StartDecision | None:
        """Return the scheduler's decision for a cluster, or None if there are no waves or its run
        has started.

        If the scheduler has not evaluated the cluster yet, the decision is to wait.
        """
        default = (
            NOT_SCHEDULED_YET if self.fleet.waves and not self.clusters[name].status.run else None
        )
        return self.decisions.get(name, default)

    def scheduler_blocker(self, name: str) -> str | None:
        """Return the reason why the scheduler is delaying a cluster, or None if it is not."""
        return scheduler_delay_reason(self.decision(name), self.clusters[name].status)

    def status_message(self, name: str) -> str:
        """Return a cluster's status message, preferring the scheduler's reason if the cluster is
        waiting."""
        cluster_status = self.clusters[name].status
        return (
            cluster_status.kind == "waiting" and self.scheduler_blocker(name)
        ) or cluster_status.why

    def scheduled_forecast(self, name: str) -> Forecast | None:
        """Return a cluster's predicted start and end in the rollout calendar, or None if unknown.

        The calendar is computed on demand, because it takes half a second for a thousand clusters.
        """
        if self._forecasts is None:
            entries = predict_calendar(self.fleet.waves, self._members, time.time())
            self._forecasts = {
                e.cluster: Forecast(starts_at=e.starts_at, ends_at=e.ends_at)
                for e in entries
                if e.starts_at and e.ends_at
            }
        return self._forecasts.get(name)

    async def schedule_forever(self, launcher: Launcher | None) -> None:
        """Run the scheduler periodically and after each status change. If a launcher is given,
        start the runs that the scheduler allows."""
        blocker_cache: PromotionBlockerCache = {}
        await self._first_poll_done.wait()
        while True:
            since, self._status_changed, self._changed_clusters = (
                time.monotonic(),
                anyio.Event(),
                set(),
            )
            try:
                if launcher is not None:
                    resume_orphaned_runs(self.clusters.values(), launcher)
                decisions = await self._schedule(blocker_cache) if self.fleet.waves else {}
                if launcher is not None:
                    start_ready_runs(self.clusters.values(), decisions, launcher)
            except PawlError as error:
                print(f"pawl: {error}", file=sys.stderr)
            except Exception as error:  # The next scheduler pass may succeed.
                print(f"pawl: the fleet scheduler failed: {error!r}", file=sys.stderr)
            pause = min(SCHEDULE_INTERVAL, 20 * (time.monotonic() - since))
            await anyio.sleep(pause)
            with anyio.move_on_after(SCHEDULE_INTERVAL - pause):
                await self._status_changed.wait()

    async def _schedule(self, blocker_cache: PromotionBlockerCache) -> dict[str, StartDecision]:
        """Run the scheduler, then store and return its decisions for the clusters whose status has
        not changed in the meantime.

        If the fleet cannot be read, the previous decisions are discarded, because they may no
        longer be safe.
        """
        all_decisions, current, fleet = (
            dict[str, StartDecision](),
            dict[str, StartDecision](),
            self.fleet,
        )
        snapshot: tuple[RolloutMember, ...] = ()
        try:
            snapshot = await rollout_members(fleet, self.clusters.values(), blocker_cache)
            if fleet is self.fleet:  # fleet.yaml may have been reloaded in the meantime.
                self.last_scheduled_at = time.time()
                all_decisions = start_decisions(
                    fleet, self.clusters.values(), snapshot, self.last_scheduled_at
                )
                current = {
                    n: a for n, a in all_decisions.items() if n not in self._changed_clusters
                }
        finally:
            self._members, self._forecasts = snapshot if all_decisions else (), None
            for cluster in self.clusters.values():
                cluster.set_may_start(allowed=isinstance(all_decisions.get(cluster.name), StartNow))
            if current != self.decisions:
                self.decisions = current
                self.version += 1
                self.publish_update()
        return current

    async def notify_forever(self, launcher: Launcher) -> None:
        """Send notifications for clusters that need attention or have finished.

        Clusters with a live runner process are skipped, because that process sends its own
        notifications.
        """
        while True:
            await anyio.sleep(NOTIFY_DELAY)
            for cluster in self.clusters.values():
                now = time.time()
                settled = now - cluster.since >= NOTIFY_DELAY and not cluster.alive
                if (
                    cluster.status.kind not in NOTIFIED_KINDS
                    or not settled
                    or cluster.status == LOADING
                ):
                    continue
                if (
                    cluster.status.kind in COMPLETED
                    and now - (cluster.view.ended_at or 0.0) > MAX_NOTIFY_AGE
                ):
                    continue
                try:
                    if not launcher.is_alive(cluster.session.state_dir):
                        url = self.fleet.web_ui.url
                        await notify_status(cluster.session, cluster.summary, cluster.status, url)
                except Exception as error:  # A notification error must not stop the web UI.
                    print(f"pawl: {cluster.name}: notification failed: {error}", file=sys.stderr)

    async def poll_forever(self) -> None:
        """Poll all clusters until the task is canceled, then close their journals."""
        try:
            while True:
                await self.poll()
                await anyio.sleep(POLL_INTERVAL)
        finally:
            for cluster in self.clusters.values():
                with anyio.CancelScope(shield=True):
                    await cluster.aclose()

    def rows(self, only: str = "", name: str = "", wave: str = "") -> list[DashboardCluster]:
        """Return the clusters that match the filters, with those that need attention first.

        Args:
            only: "attention" for clusters that need operator action, or "" for all.
            name: A case-insensitive substring of the cluster name.
            wave: The name of a wave, or "" for all.
        """
        matching = [
            c
            for c in self.clusters.values()
            if (only != "attention" or c.status.kind in NEEDS_OPERATOR)
            and name.lower() in c.name.lower()
            and wave in ("", _name(self.waves[c.name]))
        ]
        return sorted(matching, key=lambda c: (KINDS.index(c.status.kind), c.name))

    def progress(self) -> list[tuple[str, Counter[Kind]]]:
        """Return the name of each wave in order, with the number of its clusters in each status."""
        counts = {w.name: Counter[Kind]() for w in self.fleet.waves}
        for cluster in self.clusters.values():
            if (wave := self.waves[cluster.name]) is not None:
                counts[wave.name][cluster.status.kind] += 1
        return list(counts.items())

    def comparable_runs(self, reference: Plan) -> list[tuple[Plan, RunState]]:
        """Return the plan and state of recently completed runs that had the same target as the
        given plan."""
        done = [c for c in self.clusters.values() if c.view.outcome == "done"]
        newest = sorted(done, key=lambda c: c.view.ended_at or 0.0, reverse=True)[
            :MAX_COMPARED_RUNS
        ]
        runs = []
        for cluster in newest:
            with suppress(PawlError):  # The plan is from an incompatible version of pawl.
                plan = cluster.summary.plan(cluster.view.plan)
                if plan.target == reference.target:
                    runs.append((plan, cluster.full_run_state()))
        return runs


def _with_waves(fleet: Fleet, *, starts_runs: bool) -> Fleet:
    """Add a default wave if the server starts runs and the fleet has no waves, because only the
    scheduler can start a run."""
    return replace(fleet, waves=(DEFAULT_WAVE,)) if starts_runs and not fleet.waves else fleet


def _name(wave: Wave | None) -> str:
    return wave.name if wave else ""
