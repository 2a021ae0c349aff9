"""The state of one cluster in the web UI. Details for the cluster's own page are loaded on
demand."""

import time
from contextlib import suppress
from pathlib import Path

from pawl.app.reporting.report import read_report
from pawl.core.decision.cluster_status import ACTIVE
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import PawlError
from pawl.core.model.run_state import ENDED, RunState
from pawl.core.scheduling.forecast import Forecast, forecast
from pawl.web.available_actions import ActionContext
from pawl.web.progress import kubernetes_versions, releases_of
from pawl.web.run_history import RunHistory
from pawl.web.run_log import RunLog
from pawl.web.tracked_cluster import TrackedCluster
from pawl.web.user_impact import UserImpact

RECENTLY_VIEWED_SECONDS = 60.0
"""Seconds for which the web UI keeps reading a cluster's availability measurements after a user
views its page, even if no upgrade is running."""


class DashboardCluster(TrackedCluster):
    """A tracked cluster with the details that its page shows. `version` increases whenever that
    page changes."""

    def __init__(self, path: Path, name: str) -> None:
        super().__init__(path, name)
        self.version = 0
        self.now = 0.0
        """Unix time of the latest poll."""
        self.last_viewed_at = 0.0
        """Unix time when a user last requested this cluster's page."""
        self.user_impact = UserImpact()
        self._log: RunLog | None = None
        self._probes_read: tuple[RunLog, int] | None = None
        self._next_probe_read = 0.0
        self._full_run_state = RunState()
        self._forecast: Forecast | None = None
        self._forecast_is_current = False
        self._versions: dict[str, tuple[str, str]] = {}
        self.runs = RunHistory()

    async def open(self) -> None:
        self._log, self.runs = None, RunHistory()
        await super().open()
        self.user_impact = UserImpact(self.session.prober)

    async def poll(self, now: float) -> bool:
        """Read new journal entries and availability measurements, and return whether the cluster's
        row in the overview may have changed."""
        self.now = now
        changed = not self.is_unchanged(now) and await super().poll(now)
        self._forecast_is_current = self._forecast_is_current and not changed
        self.version += changed
        if (
            self.alive or now - self.last_viewed_at < RECENTLY_VIEWED_SECONDS
        ) and self.user_impact.read():
            self.version += 1
        if now - self.last_viewed_at < RECENTLY_VIEWED_SECONDS:
            with suppress(PawlError, OSError):  # The next poll retries.
                await self._read_probe_outages()
        return changed

    async def _read_probe_outages(self) -> None:
        """Evaluate all probe results of the run if requests have failed. That can take seconds, so
        it is limited to 5% of the time."""
        failed, began = sum(p.failed for p in self.user_impact.probes.values()), time.monotonic()
        if not failed or began < self._next_probe_read or (log := self.run_log()) is None:
            return
        if (log, self.version) != self._probes_read:
            log.set_probe_results((await read_report(self.session, log.run)).measured)
            self.version += 1
            self._probes_read = log, self.version
            self._next_probe_read = began + 20 * (time.monotonic() - began)

    def authors(self, plan: str = "") -> frozenset[str]:
        """Return the recorded authors of a plan, by default of the cluster's current plan."""
        return frozenset(self.summary.history.authors.get(plan or self.status.plan, ()))

    def open_approvals(self, digest: str) -> tuple[str, ...]:
        """Return the names of the approvals that can be given for a plan now."""
        if digest == self.status.plan and self.facts.plan:
            return self.status.pending_approvals
        can_replace = not (self.alive or self.status.kind in ACTIVE or self.config_error)
        return ("plan",) if can_replace and digest in self.summary.approvable() else ()

    def kubernetes_version(self) -> str:
        """Return "1.36.0 → 1.37.0" until a run has ended, the versions that it has left afterward,
        or "" if they are unknown. The plan is loaded only once."""
        stop = self.facts.stop
        if self.facts.plan is None and stop and (left := releases_of(stop.versions)):
            return ", ".join(left)
        if self.status.kind == "aborted":
            return ""
        digest = self.status.plan
        if digest and digest not in self._versions:
            with suppress(PawlError):
                self._versions = {digest: kubernetes_versions(self.summary.plan(digest))}
        source, target = self._versions.get(digest, ("", ""))
        is_complete = self.view.plan == digest and self.view.outcome == "done"
        return target if is_complete or source in ("", target) else f"{source} → {target}"

    def action_context(self) -> ActionContext | None:
        """Return the plan that is running or will run next with its forecast, or None."""
        plan, view = self.facts.plan, self.facts.view
        if plan is None or self.config_error:
            return None
        if not self._forecast_is_current:
            self._forecast = forecast(plan, view, self.now, self.policy)
            self._forecast_is_current = True
        return ActionContext(
            plan=plan, view=view, now=self.now, zone=self.zone, forecast=self._forecast
        )

    def full_run_state(self) -> RunState:
        """Return the state of the latest run, including all its steps.

        The state of a finished run is cached, because every plan page compares its plan with a
        dozen finished runs.
        """
        if self.view.outcome not in ENDED:
            return self.view
        if self._full_run_state.run != self.view.run:
            self._full_run_state = read_run_state(self.session.journal, self.view.run)
        return self._full_run_state

    def run_log(self) -> RunLog | None:
        """Return the current log of the latest run, or None if there is no run."""
        if not self.view.run:
            return None
        if self._log is None or self._log.run != self.view.run:
            self._log = RunLog(self.view.run, self.summary.plan(self.view.plan), self.zone)
        self._log.read(self.session.journal)
        return self._log
