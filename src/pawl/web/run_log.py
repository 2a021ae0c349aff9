"""The log of a run for the web UI: the output of `pawl run` with timestamps, newest first."""

import sys
from collections import deque
from datetime import datetime

from pawl.core.model.events import (
    AnyEvent,
    EffectDone,
    EffectIntended,
    OutageChanged,
    RecoveryChanged,
    Rollback,
    RunEnded,
    StepDone,
    StepFailed,
    StepStarted,
)
from pawl.core.model.plan import Plan
from pawl.core.model.typed_text import quotations
from pawl.core.ports.journal import Journal
from pawl.core.report.applications import Downtime, RunOutages
from pawl.core.report.measured import ProbeResults
from pawl.core.scheduling.windows import zone_of
from pawl.output.live import PlainLines

MAX_EVENTS = 400
"""Number of recent events in the web UI's run log; `pawl report` covers the entire run. The limit
exists because formatting each event recomputes the remaining work."""


class RunLog:
    """The most recent log lines of one run, as (time, text), and its application downtime."""

    def __init__(self, run: str, plan: Plan, zone: str) -> None:
        self.run = run
        self.entries: deque[tuple[str, str]] = deque(maxlen=MAX_EVENTS)
        self._plan, self._zone = plan, zone_of(zone)
        self.downtime: tuple[Downtime, ...] = ()
        self._observed: RunOutages | None = None
        self._measured: ProbeResults | None = None
        self._outage_events: list[AnyEvent] = []
        self.quoted: set[str] = set()
        """The reasons that operators have typed."""
        self._cursor = 0
        self._printer: PlainLines | None = None

    def read(self, journal: Journal) -> None:
        """Add the journal events that were written since the last call."""
        events, self._cursor = journal.since(self._cursor, self.run)
        if events:
            self.quoted |= quotations(events)
            self._outage_events += filter(self._affects_downtime, events)
            # The last event advances the duration of ongoing outages.
            self._observed = RunOutages(self._plan, [*self._outage_events, events[-1]])
            self.downtime = self._observed.downtime(self._measured)
        if self._printer is None:
            done = {e.step for e in events[:-MAX_EVENTS] if isinstance(e, StepDone)}
            self._printer = PlainLines(self._plan, done, sys.stdout)
        for event in events[-MAX_EVENTS:]:
            if text := self._printer.line(event):
                at = datetime.fromtimestamp(event.at, self._zone)
                self.entries.appendleft((f"{at:%a %H:%M:%S}", text.strip()))

    def set_probe_results(self, measured: ProbeResults | None) -> None:
        """Add the outages that only the prober has seen to `downtime`."""
        self._measured = measured
        self.downtime = self._observed.downtime(measured) if self._observed else ()

    def _affects_downtime(self, event: AnyEvent) -> bool:
        if isinstance(event, OutageChanged | RecoveryChanged | Rollback):
            return True
        if isinstance(event, EffectIntended | EffectDone):
            return event.effect == "evict" or event.step in self._plan.api_downtime
        return isinstance(event, StepStarted | StepDone | StepFailed | RunEnded)
