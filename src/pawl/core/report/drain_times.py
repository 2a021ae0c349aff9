"""The duration and concurrency of each node drain."""

from collections.abc import Iterable

from pawl.core.model.durations import format_duration
from pawl.core.model.events import DrainTimes
from pawl.core.model.plural import counted


def summarize_drains(drains: Iterable[DrainTimes]) -> str:
    """Return a summary of all node drains, or "" if no pods were moved."""
    rows = [r for r in drains if r.moved]
    if not rows:
        return ""
    seconds = sum(r.seconds for r in rows)
    return (
        f"Drains moved {counted(sum(r.moved for r in rows), 'pod')} in a total of "
        f"{format_duration(seconds)}. "
        f"At most {counted(max(r.peak for r in rows), 'pod', 'were')} starting at once "
        f"(limit: {rows[0].cap})."
    )
