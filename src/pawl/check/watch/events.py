"""The events that `pawl check watch` records in its append-only history."""

from __future__ import annotations

import msgspec

from pawl.check.watch.tracked_finding import TrackedFinding


class Event(msgspec.Struct, frozen=True, kw_only=True, tag=True, tag_field="event"):
    """Base class for watch history events. `at` is the time in seconds since the epoch."""

    at: float


class RoundCompleted(Event, frozen=True, kw_only=True):
    """A periodic cluster scan completed. `unread` lists the sources that could not be read."""

    seconds: float
    server: str
    target: str
    finding_count: int
    unread: tuple[str, ...] = ()


class RoundFailed(Event, frozen=True, kw_only=True):
    """A periodic cluster scan failed without producing any results."""

    why: str


class Appeared(Event, frozen=True, kw_only=True):
    """A scan reported a finding that was not already open."""

    finding: TrackedFinding


class Changed(Event, frozen=True, kw_only=True):
    """The owner or the remedy of an open finding changed."""

    finding: TrackedFinding


class Resolved(Event, frozen=True, kw_only=True):
    """A complete scan no longer reports a finding. If the finding recurs, it counts as new."""

    key: str


class Notified(Event, frozen=True, kw_only=True):
    """A notification was delivered. `route` names the notification channel and the recipient, if
    any.

    `keys` identifies the new findings in the notification, and is empty for a digest.
    """

    notification: str = ""
    route: str
    owner: str
    keys: tuple[str, ...] = ()


class NotificationFailed(Event, frozen=True, kw_only=True):
    """A notification could not be delivered and will be retried after the next scan."""

    notification: str = ""
    route: str
    why: str


AnyEvent = (
    RoundCompleted | RoundFailed | Appeared | Changed | Resolved | Notified | NotificationFailed
)
