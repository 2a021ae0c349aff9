"""Rebuild the state of `pawl check watch` from its history, and compute the changes from a new
scan."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from pawl.check.watch.events import (
    AnyEvent,
    Appeared,
    Changed,
    NotificationFailed,
    Notified,
    Resolved,
    RoundCompleted,
    RoundFailed,
)
from pawl.check.watch.tracked_finding import RoundResult, TrackedFinding


@dataclass(slots=True)
class OpenFinding:
    """An unresolved scan finding. `notified_routes` contains the notification channels and
    recipients that have already been notified about it."""

    finding: TrackedFinding
    since: float
    notified_routes: set[str] = field(default_factory=set)


@dataclass(slots=True)
class WatchState:
    """The state of `pawl check watch`, derived from its event history.

    Attributes:
        open: The unresolved findings, by key.
        notified: The time of the last notification for each (owner, route).
        delivered: The number of delivered notifications, by notifier.
        failed: The number of failed notifications, by notifier.
        last: The most recent scan round that did not fail.
    """

    open: dict[str, OpenFinding] = field(default_factory=dict)
    notified: dict[tuple[str, str], float] = field(default_factory=dict)
    delivered: dict[str, int] = field(default_factory=dict)
    failed: dict[str, int] = field(default_factory=dict)
    rounds: dict[str, int] = field(default_factory=dict)
    last: RoundCompleted | None = None

    def apply(self, event: AnyEvent) -> None:
        match event:
            case RoundCompleted():
                self._count("incomplete" if event.unread else "complete")
                self.last = event
            case RoundFailed():
                self._count("failed")
            case Appeared():
                self.open[event.finding.key] = OpenFinding(finding=event.finding, since=event.at)
            case Changed():
                if existing := self.open.get(event.finding.key):
                    existing.finding = event.finding
            case Resolved():
                self.open.pop(event.key, None)
            case Notified():
                self.notified[event.owner, event.route] = event.at
                name = notifier_of(event.route)
                self.delivered[name] = self.delivered.get(name, 0) + 1
                for key in event.keys:
                    if key in self.open:
                        self.open[key].notified_routes.add(event.route)
            case NotificationFailed():
                name = notifier_of(event.route)
                self.failed[name] = self.failed.get(name, 0) + 1

    def _count(self, outcome: str) -> None:
        self.rounds[outcome] = self.rounds.get(outcome, 0) + 1


def replay_history(events: Iterable[AnyEvent]) -> WatchState:
    """Rebuild the watch state by applying the history events in order."""
    state = WatchState()
    for event in events:
        state.apply(event)
    return state


def notifier_of(route: str) -> str:
    """Return the notifier name from a notification destination, which has the form "name" or "name
    address"."""
    return route.partition(" ")[0]


def compare(
    state: WatchState, result: RoundResult, at: float, seconds: float
) -> tuple[AnyEvent, ...]:
    """Compare a scan result with the current state, and return the events to record.

    An incomplete scan never resolves findings, because they may be in the sources that could not be
    read.

    Args:
        at: The time when the scan finished, in seconds since the epoch.
        seconds: The duration of the scan.
    """
    keys = {s.key for s in result.findings}
    events: list[AnyEvent] = [
        Appeared(at=at, finding=s)
        for s in {s.key: s for s in result.findings}.values()
        if s.key not in state.open
    ]
    for sighting in result.findings:
        existing = state.open.get(sighting.key)
        if existing and (existing.finding.owner, existing.finding.remedy) != (
            sighting.owner,
            sighting.remedy,
        ):
            events.append(Changed(at=at, finding=sighting))
    if not result.unread:
        events += [Resolved(at=at, key=key) for key in state.open if key not in keys]
    events.append(
        RoundCompleted(
            at=at,
            seconds=seconds,
            server=result.server,
            target=result.target,
            finding_count=len(keys),
            unread=tuple(u.source for u in result.unread),
        )
    )
    return tuple(events)
