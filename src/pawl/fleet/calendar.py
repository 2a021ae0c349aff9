"""Predict the calendar of a fleet rollout by simulating the scheduler with the predicted run
durations."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

import msgspec

from pawl.core.formats.icalendar import icalendar
from pawl.core.model.settings.fleet import Wave
from pawl.fleet.scheduler import RolloutMember, StartNow, Wait, decide


class CalendarEntry(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted start and end of one cluster's upgrade, in Unix time.

    If the upgrade cannot start or finish, the time is None and `reason` gives the reason. `skipped`
    is the reason why fleet.yaml skips the cluster.
    """

    cluster: str
    wave: str
    starts_at: float | None
    ends_at: float | None
    zone: str = "UTC"
    estimated: bool = False
    reason: str = ""
    skipped: str = ""


def predict_calendar(
    waves: Sequence[Wave], members: Sequence[RolloutMember], now: float
) -> tuple[CalendarEntry, ...]:
    """Return the predicted start and end of each cluster's upgrade, ordered by start time.

    The prediction assumes that active runs end on time and that operators provide missing plans and
    approvals immediately.
    """
    state = {
        m.name: msgspec.structs.replace(m, required_action="", previous_run=None) for m in members
    }
    for member in members:
        if member.is_active:  # An overdue run cannot end in the past.
            state[member.name] = msgspec.structs.replace(
                state[member.name], predicted_end=max(_predicted_end(member), now + 1.0)
            )
    at = now
    decisions = decide(waves, tuple(state.values()), at)
    while decisions:
        for name, decision in decisions.items():
            if isinstance(decision, StartNow):
                state[name] = msgspec.structs.replace(state[name], started_at=at)
        ends = [_predicted_end(m) for m in state.values() if m.is_active]
        retry_times = [
            a.until for a in decisions.values() if isinstance(a, Wait) and a.until is not None
        ]
        upcoming = [t for t in (*ends, *retry_times) if t > at]
        if not upcoming:
            break
        at = min(upcoming)
        for member in state.values():
            if member.is_active and _predicted_end(member) <= at:
                state[member.name] = msgspec.structs.replace(
                    member, completed_at=_predicted_end(member)
                )
        decisions = decide(waves, tuple(state.values()), at)
    blocked = {n: a.why for n, a in decisions.items() if isinstance(a, Wait)}
    entries = (
        CalendarEntry(
            cluster=m.name,
            wave=m.wave,
            starts_at=m.started_at,
            ends_at=m.completed_at
            if m.completed_at is not None or m.started_at is None or m.failed
            else _predicted_end(m),
            zone=m.schedule.zone,
            estimated=m.estimated,
            reason="" if m.skipped else m.failed or blocked.get(m.name, ""),
            skipped=m.skipped,
        )
        for m in state.values()
    )
    return tuple(sorted(entries, key=lambda e: (e.starts_at or float("inf"), e.cluster)))


def _predicted_end(member: RolloutMember) -> float:
    return member.predicted_end or (member.started_at or 0.0) + member.seconds


def to_icalendar(entries: Sequence[CalendarEntry], now: float) -> str:
    """Return the calendar in iCalendar format, with one event per upcoming or active upgrade."""
    return icalendar(
        "fleet",
        (
            {
                "UID": f"{entry.cluster}@fleet.pawl",
                "DTSTAMP": _utc(now),
                "DTSTART": _utc(entry.starts_at),
                "DTEND": _utc(entry.ends_at),
                "SUMMARY": f"Upgrade of {entry.cluster}",
                "STATUS": "TENTATIVE" if entry.estimated else "CONFIRMED",
            }
            for entry in entries
            if entry.starts_at is not None and entry.ends_at is not None and entry.ends_at >= now
        ),
    )


def _utc(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y%m%dT%H%M%SZ")
