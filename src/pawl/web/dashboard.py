"""Poll all clusters and share their status between all pages and users of the web UI."""

import sys
import time
from collections.abc import Callable
from contextlib import suppress

import anyio
from anyio import to_thread
from anyio.lowlevel import checkpoint

from pawl.app.reporting.notifications import notify_status
from pawl.app.runs.launch import Launcher
from pawl.core.decision.cluster_status import KINDS
from pawl.core.model.errors import PawlError
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, RunState
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.served_clusters import ServedClusters

POLL_INTERVAL = 0.5
"""Seconds between polls of the clusters' journals."""
TIME_SLICE = 0.01
"""Seconds after which a poll yields to the event loop, so that the web UI stays responsive while it
first reads a thousand journals."""
RELOAD_INTERVAL = 5.0
"""Seconds between checks for changes to the cluster names and the `web_ui` settings."""
MAX_COMPARED_RUNS = 12
"""Number of recently completed upgrade runs that the web UI compares with a plan."""
NOTIFY_DELAY = 60.0
"""Seconds for which a cluster's status must persist before `pawl serve` sends a notification."""
START_NOTIFY_DELAY = 900.0
"""The same for an approved plan that has not started. A job may be about to pick it up."""
MAX_NOTIFY_AGE = 86_400.0
"""No notification is sent for a run that finished more than this many seconds ago."""


class Dashboard:
    """The status of all clusters, as the web UI shows it.

    Attributes:
        version: A counter that increases whenever the status of a cluster changes.
        updated: An event that is set, and then replaced, whenever displayed data changes.
        config_error: The error of the latest reload, or None. The last valid configuration stays
            in use.
    """

    def __init__(self, served: ServedClusters, clock: Callable[[], float] = time.time) -> None:
        """Track the served clusters. `clock` returns the Unix time."""
        self.served, self.clock = served, clock
        self.clusters = {name: DashboardCluster(file, name) for name, file in served.files.items()}
        self.config_error: str | None = None
        self.version = 0
        self.updated = anyio.Event()
        self.closing = False
        """Whether the server is shutting down, which ends all event streams."""

    async def reload_forever(
        self, read: Callable[[], ServedClusters], interval: float = RELOAD_INTERVAL
    ) -> None:
        """Reload the cluster names and the `web_ui` settings periodically.

        `read` returns the parsed files, or raises PawlError if they are invalid.
        """
        while True:
            since = time.monotonic()
            try:
                if (served := await to_thread.run_sync(read)) != self.served:
                    await self._apply(served)
                problem = None
            except Exception as error:  # A reload error must not stop the web UI.
                problem = str(error) if isinstance(error, PawlError) else repr(error)
            if problem != self.config_error:
                print(f"pawl: {problem or 'the configuration is valid again'}", file=sys.stderr)
                self.config_error = problem
                self.version += 1
                self.publish_update()
            await anyio.sleep(max(interval, 20 * (time.monotonic() - since)))

    async def _apply(self, served: ServedClusters) -> None:
        """Switch to a new set of clusters, keeping the journals of unchanged clusters open."""
        before, current = self.clusters, list[DashboardCluster]()
        for name, file in served.files.items():
            cluster = before.get(name)
            if cluster is None or cluster.path != file:
                cluster = DashboardCluster(file, name)
            current.append(cluster)
        self.served, self.clusters = served, {c.name: c for c in current}
        self.version += 1
        self.publish_update()
        for cluster in before.values():
            if cluster not in current:
                await cluster.aclose()

    async def poll(self) -> None:
        """Poll the journal of every cluster once."""
        now, since = self.clock(), time.monotonic()
        before = self.version, sum(c.version for c in self.clusters.values())
        for cluster in self.clusters.values():
            if self.clusters.get(cluster.name) is cluster:  # A reload may have removed it.
                self.version += await cluster.poll(now)
            if time.monotonic() - since > TIME_SLICE:
                await checkpoint()
                since = time.monotonic()
        if self.closing or before != (self.version, sum(c.version for c in self.clusters.values())):
            self.publish_update()

    async def refresh(self, cluster: DashboardCluster) -> None:
        """Evaluate a cluster's status now, before or after an action."""
        cluster.invalidate_status()
        self.version += await cluster.poll(self.clock())
        self.publish_update()

    def publish_update(self) -> None:
        """Wake up all event streams that are waiting for an update."""
        self.updated.set()
        self.updated = anyio.Event()

    async def notify_forever(self, launcher: Launcher) -> None:
        """Send notifications for clusters that need attention or have finished.

        Clusters with a live runner process are skipped, because that process sends its own
        notifications.
        """
        while True:
            await anyio.sleep(NOTIFY_DELAY)
            launcher.reap()
            for cluster in self.clusters.values():
                try:
                    if _is_notification_due(cluster, self.clock()):
                        await notify_status(cluster.session, cluster.summary, cluster.status)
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

    def rows(self, only: str = "", name: str = "") -> list[DashboardCluster]:
        """Return the clusters that match the filters, with those that need attention first.

        Args:
            only: "attention" for clusters that need operator action, or "" for all.
            name: A case-insensitive substring of the cluster name.
        """
        matching = [
            c
            for c in self.clusters.values()
            if (only != "attention" or c.status.needs_attention) and name.lower() in c.name.lower()
        ]
        return sorted(matching, key=_urgency)

    def comparable_runs(self, reference: Plan) -> list[tuple[Plan, RunState]]:
        """Return the plan and state of recently completed runs that had the same target as the
        given plan."""
        done = [c for c in self.clusters.values() if c.view.outcome == "done"]
        done = [c for c in done if c.view.plan != reference.digest]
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


def _urgency(cluster: DashboardCluster) -> tuple[bool, int, str]:
    status = cluster.status
    is_over = not (status.needs_attention or status.steps)
    return not status.needs_attention, KINDS.index(status.kind) + is_over * len(KINDS), cluster.name


def _is_notification_due(cluster: DashboardCluster, now: float) -> bool:
    status, view = cluster.status, cluster.facts.view
    delay = START_NOTIFY_DELAY if status.kind == "approved" else NOTIFY_DELAY
    is_old = view.outcome in ENDED and now - (view.ended_at or 0.0) > MAX_NOTIFY_AGE
    has_process = cluster.facts.runner.presence in ("executing", "waiting")
    return bool(status.plan) and now - cluster.since >= delay and not (is_old or has_process)
