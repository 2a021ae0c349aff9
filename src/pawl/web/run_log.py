"""The log of a run for the web UI: the output of `pawl run` with timestamps, newest first."""

from __future__ import annotations

import sys
from collections import deque
from datetime import datetime

from pawl.core.model.events import StepDone
from pawl.core.model.plan import Plan
from pawl.core.ports.journal import Journal
from pawl.core.scheduling.windows import zone_of
from pawl.output.live import PlainLines

MAX_EVENTS = 400
"""Number of recent events in the web UI's run log; `pawl report` covers the entire run. The limit
exists because formatting each event recomputes the remaining work."""


class RunLog:
    """The most recent log lines of one run, as (time, text)."""

    def __init__(self, run: str, plan: Plan, zone: str) -> None:
        self.run = run
        self.entries: deque[tuple[str, str]] = deque(maxlen=MAX_EVENTS)
        self._plan, self._zone = plan, zone_of(zone)
        self._cursor = 0
        self._printer: PlainLines | None = None

    def read(self, journal: Journal) -> None:
        """Add the journal events that were written since the last call."""
        events, self._cursor = journal.since(self._cursor, self.run)
        if self._printer is None:
            done = {e.step for e in events[:-MAX_EVENTS] if isinstance(e, StepDone)}
            self._printer = PlainLines(self._plan, done, sys.stdout)
        for event in events[-MAX_EVENTS:]:
            if text := self._printer.line(event):
                at = datetime.fromtimestamp(event.at, self._zone)
                self.entries.appendleft((f"{at:%a %H:%M:%S}", text.strip()))
