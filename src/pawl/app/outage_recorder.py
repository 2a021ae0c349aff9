"""Record the outages of applications while another tool upgrades the cluster."""

from __future__ import annotations

import anyio
from anyio.abc import TaskGroup

from pawl.core.drain.state.watch_cache import WatchCache
from pawl.core.model.events import AnyEvent, CoverageChanged, OutageChanged
from pawl.core.model.outages import Coverage
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.ports.clock import Clock
from pawl.core.ports.kube import Kube
from pawl.core.ports.watch import APPLICATION_KINDS
from pawl.core.verify.availability.applications import Applications, Circumstances
from pawl.core.verify.availability.tracker import Tracker

TICK_SECONDS = 0.5
BASELINE_TIMEOUT_SECONDS = 30.0


class OutageRecorder:
    """Applies the availability model of a run, and keeps its journal records in `events`."""

    def __init__(self, kube: Kube, clock: Clock) -> None:
        self.events: list[AnyEvent] = []
        self._clock, self._cache, self._applications = clock, WatchCache(kube), Applications()
        self._tracker = Tracker(None, (), (), PolicyConfig().recovery_timeout)
        self._is_covered = False

    async def start(self, group: TaskGroup) -> None:
        """Record until `group` is canceled. Return when there is a baseline, or after a timeout."""
        self._cache.start(group, self._applications.update)
        group.start_soon(self._keep)
        with anyio.move_on_after(BASELINE_TIMEOUT_SECONDS):
            while not self._is_covered:
                await self._clock.sleep(TICK_SECONDS)

    async def _keep(self) -> None:
        while True:
            await self._clock.sleep(TICK_SECONDS)
            error = self._cache.failure(APPLICATION_KINDS)
            if self._is_covered != (not error):
                self._is_covered = not error
                coverage = Coverage(since=self._clock.now(), error=error or "")
                self.events.append(CoverageChanged(at=coverage.since, run="", coverage=coverage))
            if not error:
                self._evaluate()

    def _evaluate(self) -> None:
        nodes, applications, tracker = self._cache.nodes.values(), self._applications, self._tracker
        run = Circumstances(
            now=anyio.current_time(),
            unix_time=self._clock.now(),
            in_progress=frozenset(n.name for n in nodes if n.unschedulable),
            not_ready=frozenset(n.name for n in nodes if not n.ready),
        )
        subjects = applications.take_changed() | tracker.unsettled
        states = {subject: applications.availability(subject, run) for subject in sorted(subjects)}
        for outage in tracker.update(states, run):
            self.events.append(OutageChanged(at=run.unix_time, run="", outage=outage))
        for subject in subjects - tracker.unsettled:
            applications.end_drain(subject)
