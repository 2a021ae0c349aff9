"""The state of one cluster in the web UI. Details for the cluster's own page are loaded on
demand."""

from __future__ import annotations

from pathlib import Path

from pawl.app.fleet.followed import Followed
from pawl.engine.run_journal import view_of
from pawl.model.settings.fleet import Fleet
from pawl.rules.forecast import Forecast, forecast
from pawl.rules.run_view import ENDED, RunView
from pawl.web.lines import Lines
from pawl.web.noticed import Noticed

GOES_ON = ("approval", "running", "waiting", "stopped")
"""The cluster statuses for which an end time can be predicted, assuming that a stopped run is
resumed."""
OPENED = 60.0
"""Seconds for which the prober's output is read after a user views the cluster's page, even if no
run is active."""


class Watched(Followed):
    """A tracked cluster with the details that its page shows. `version` increases whenever that
    page changes."""

    def __init__(self, path: Path, name: str, fleet: Fleet | None = None) -> None:
        super().__init__(path, name, fleet)
        self.version = 0
        self.opened = 0.0
        """Unix time when a user last requested this cluster's page."""
        self.noticed = Noticed()
        self._lines: Lines | None = None
        self._whole = RunView()
        self._forecast: Forecast | None = None
        self._timed = False

    async def open(self) -> None:
        self._lines = None
        await super().open()
        self.noticed = Noticed(self.session.prober)

    async def look(self, now: float) -> bool:
        """Read new journal entries and prober output, and return whether the cluster's row in the
        overview may have changed."""
        changed = not self.quiet(now) and await super().look(now)
        self._timed = self._timed and not changed
        self.version += changed
        if (self.alive or now - self.opened < OPENED) and self.noticed.read():
            self.version += 1
        return changed

    def makers(self, plan: str = "") -> frozenset[str]:
        """Return the recorded authors of a plan, by default of the cluster's current plan."""
        return frozenset(self.told.makers.get(plan or self.standing.plan, ()))

    def forecast(self, now: float) -> Forecast | None:
        """Return the predicted start or resume time and the end time of the cluster's run, or
        None."""
        if not self._timed:
            self._forecast, self._timed = None, True
            pending = self.to_do(now) if self.standing.kind in GOES_ON else None
            if pending is not None:
                self._forecast = forecast(*pending, now, self.policy)
        return self._forecast

    def whole_view(self) -> RunView:
        """Return the state of the latest run, including all its steps.

        The state of a finished run is cached, because every plan page compares its plan with a
        dozen finished runs.
        """
        if self.view.outcome not in ENDED:
            return self.view
        if self._whole.run != self.view.run:
            self._whole = view_of(self.session.journal, self.view.run)
        return self._whole

    def lines(self) -> list[tuple[str, str]]:
        """Return the most recent log lines of the latest run, as (time, text)."""
        if not self.view.run:
            return []
        if self._lines is None or self._lines.run != self.view.run:
            self._lines = Lines(self.view.run, self.told.plan(self.view.plan), self.zone)
        self._lines.read(self.session.journal)
        return list(self._lines.kept)
