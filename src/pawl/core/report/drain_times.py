"""The duration and concurrency of each node drain."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from pawl.core.model.durations import format_duration
from pawl.core.model.events import AnyEvent, decode_evidence
from pawl.core.model.plural import counted

EVIDENCE = "drained"


class DrainTimes(msgspec.Struct, frozen=True, kw_only=True):
    """The drain of one node.

    `peak` is the highest number of pods that were starting at once in the run, and `cap` is the
    limit. `settled` is the time in seconds spent waiting for dependencies to stay Ready.
    """

    node: str
    moved: int
    seconds: float
    peak: int
    cap: int
    settled: float = 0.0


def drain_times(events: Iterable[AnyEvent]) -> tuple[DrainTimes, ...]:
    return tuple(decode_evidence(events, EVIDENCE, DrainTimes))


def summarize_drains(drains: Iterable[DrainTimes]) -> str:
    """Return a summary of all node drains, or "" if no pods were moved."""
    rows = [r for r in drains if r.moved]
    if not rows:
        return ""
    seconds = sum(r.seconds for r in rows)
    return (
        f"{counted(len(rows), 'node', 'were')} drained of "
        f"{counted(sum(r.moved for r in rows), 'pod')} "
        f"in {format_duration(seconds)} of total drain time. "
        f"At most {counted(max(r.peak for r in rows), 'pod', 'were')} starting at once "
        f"(limit: {rows[0].cap})."
    )
