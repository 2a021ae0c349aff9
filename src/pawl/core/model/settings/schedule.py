"""Maintenance windows and change freezes, which restrict when a cluster may be changed.

Times are wall-clock times in `zone`. `pawl.core.scheduling.windows` converts them to timestamps.
"""

from typing import Annotated

import msgspec
from msgspec import Meta, field

from pawl.core.model.settings.section import Duration

FIRST_DAY = "2024-01-01"
"""Default start date of recurrence rules (a Monday)."""


class Window(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A maintenance window in which a run may change the cluster. Multiple windows are combined.
    pawl does not start work that it expects to overrun the window. If no windows are defined,
    changes are allowed at any time. See docs/how-to/maintenance-windows.md for examples."""

    rule: str
    """When the window opens, as an RFC 5545 (iCalendar) RRULE, such as
    `FREQ=WEEKLY;BYDAY=SA;BYHOUR=22`."""
    duration: Annotated[Duration, Meta(ge=60, le=2_678_400)]
    """Length of the window in wall-clock time. A window of `8h` that opens at 22:00 closes at
    06:00, even across a daylight saving time change."""
    zone: str = "UTC"
    """Time zone, such as Europe/Berlin."""
    start_date: str = FIRST_DAY
    """Start date from which the rule's `INTERVAL` is counted, for example for every second
    Saturday."""


class Freeze(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A change freeze: a period in which pawl starts no changes, even in a maintenance window."""

    begin: str = field(name="from")
    """Start of the freeze, as a date (2026-12-18) or a date and time (2026-12-18 18:00)."""
    until: str
    """End of the freeze, as a date (inclusive) or a date and time."""
    reason: str
    """Reason for the freeze, shown while a run waits for the freeze to end."""
    zone: str = ""
    """Time zone, such as Europe/Berlin. Defaults to the time zone of the maintenance windows, or
    UTC."""


class Schedule(msgspec.Struct, frozen=True, kw_only=True):
    """Maintenance windows and change freezes. An empty schedule allows changes at any time."""

    windows: tuple[Window, ...] = ()
    freezes: tuple[Freeze, ...] = ()

    @property
    def zone(self) -> str:
        """Return the first time zone set in the schedule, or UTC.

        This zone is used to display times and for freezes that do not set their own.
        """
        windows = (w.zone for w in self.windows)
        return next(filter(None, (*windows, *(f.zone for f in self.freezes))), "UTC")
