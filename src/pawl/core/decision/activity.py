"""Describe what a run is doing or waiting for, for its heartbeat and for `pawl runs`."""

from pawl.core.model.durations import format_duration
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState

MAX_STEPS = 3
"""The maximum number of concurrent steps that a run's status line describes. Additional steps are
only counted."""


def current_activity(view: RunState, now: float, plan: Plan | None = None) -> str | None:
    """Return a one-line status that lists the longest-running activities of a run with their
    durations, or None if the run is idle. Without the plan, it shows step IDs."""
    oldest = sorted(view.activities.items(), key=lambda item: item[1].since)
    parts = []
    for step, activity in oldest[:MAX_STEPS]:
        what = activity.description.partition("\n")[0].rstrip(".")
        title, what = (plan.title_of(step), plan.with_title(step, what)) if plan else (step, what)
        label = "" if what.startswith(title) else f"{title}: "
        parts.append(f"{label}{what} ({format_duration(max(0.0, now - activity.since))})")
    if len(oldest) > MAX_STEPS:
        parts.append(f"and {len(oldest) - MAX_STEPS} more")
    return "; ".join(parts) or None
