"""Predict the calendar of a fleet rollout by simulating the scheduler with the predicted run
durations."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime

import msgspec

from pawl.core.model.icalendar import icalendar
from pawl.core.model.settings.fleet import Wave
from pawl.fleet.scheduler import RolloutMember, StartNow, Wait, decide


class CalendarEntry(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted start and end of one cluster's upgrade, in Unix time.

    If the upgrade cannot start or finish, the time is None and `why` gives the reason. `skipped` is
    the reason why fleet.yaml skips the cluster.
    """

    cluster: str
    wave: str
    begins: float | None
    done: float | None
    zone: str = "UTC"
    guessed: bool = False
    why: str = ""
    skipped: str = ""


def predict_calendar(
    waves: Sequence[Wave], members: Sequence[RolloutMember], now: float
) -> tuple[CalendarEntry, ...]:
    """Return the predicted start and end of each cluster's upgrade, ordered by start time.

    The prediction assumes that active runs end on time and that operators provide missing plans and
    approvals immediately.
    """
    state = {m.name: msgspec.structs.replace(m, missing="", landed=None) for m in members}
    for member in members:
        if member.is_active:  # An overdue run cannot end in the past.
            state[member.name] = msgspec.structs.replace(
                state[member.name], ends=max(_predicted_end(member), now + 1.0)
            )
    at = now
    decisions = decide(waves, tuple(state.values()), at)
    while decisions:
        for name, decision in decisions.items():
            if isinstance(decision, StartNow):
                state[name] = msgspec.structs.replace(state[name], begun=at)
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
                state[member.name] = msgspec.structs.replace(member, done=_predicted_end(member))
        decisions = decide(waves, tuple(state.values()), at)
    blocked = {n: a.why for n, a in decisions.items() if isinstance(a, Wait)}
    entries = (
        CalendarEntry(
            cluster=m.name,
            wave=m.wave,
            begins=m.begun,
            done=m.done if m.done is not None or m.begun is None or m.failed else _predicted_end(m),
            zone=m.schedule.zone,
            guessed=m.guessed,
            why="" if m.skipped else m.failed or blocked.get(m.name, ""),
            skipped=m.skipped,
        )
        for m in state.values()
    )
    return tuple(sorted(entries, key=lambda e: (e.begins or float("inf"), e.cluster)))


def _predicted_end(member: RolloutMember) -> float:
    return member.ends or (member.begun or 0.0) + member.seconds


def to_icalendar(entries: Sequence[CalendarEntry], now: float) -> str:
    """Return the calendar in iCalendar format, with one event per upcoming or active upgrade."""
    return icalendar(
        "fleet",
        (
            {
                "UID": f"{entry.cluster}@fleet.pawl",
                "DTSTAMP": _utc(now),
                "DTSTART": _utc(entry.begins),
                "DTEND": _utc(entry.done),
                "SUMMARY": f"Upgrade of {entry.cluster}",
                "STATUS": "TENTATIVE" if entry.guessed else "CONFIRMED",
            }
            for entry in entries
            if entry.begins is not None and entry.done is not None and entry.done >= now
        ),
    )


def _utc(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y%m%dT%H%M%SZ")
