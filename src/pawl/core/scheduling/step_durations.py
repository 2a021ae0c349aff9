"""Learns how long each kind of step takes from a cluster's earlier runs.

    predicted = (SHIPPED × default duration + n × median of the last n) / (SHIPPED + n)

The median ignores outliers, such as a step that waited for a broken disk. Only recent steps count,
because hardware changes. The default is blended in, because a few samples are unreliable.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from statistics import median

from pawl.core.model.events import AnyEvent, RunStarted, StepDone, StepStarted
from pawl.core.model.plan import Plan

MAX_SAMPLES = 20
"""The number of recent durations that are kept for each kind of step. One upgrade of a 20-node
cluster produces this many."""
DEFAULT_WEIGHT = 2
"""The weight of a step's default duration when it is averaged with measured durations. The default
counts as this many measurements."""
DurationHistory = Mapping[str, tuple[float, ...]]
"""Recent durations in seconds for each kind of step, newest first."""


def measured_durations(plan: Plan, events: Iterable[AnyEvent]) -> list[tuple[str, float]]:
    """Return the kind of each completed step and the duration in seconds of its last attempt, in
    order of completion.

    Only attempts that started and ended in the same runner process count. Soaks are skipped,
    because their duration is fixed.
    """
    kinds = {s.id: s.action.timing_key for s in plan.steps if s.action.fixed_seconds is None}
    started: dict[str, float] = {}
    durations: list[tuple[str, float]] = []
    for event in events:
        match event:
            case RunStarted():
                started.clear()  # An interrupted attempt would include the runner's downtime.
            case StepStarted():
                started[event.step] = event.at
            case StepDone() if event.step in started and event.step in kinds:
                seconds = event.at - started.pop(event.step)
                if seconds >= 0:  # Negative if the clock was set back.
                    durations.append((kinds[event.step], seconds))
    return durations


def history_of_runs(runs: Iterable[tuple[Plan, Iterable[AnyEvent]]]) -> DurationHistory:
    """Return the step durations measured in these runs, which must be ordered newest first."""
    found: dict[str, tuple[float, ...]] = {}
    for plan, events in runs:
        for kind, seconds in reversed(measured_durations(plan, events)):
            found[kind] = (*found.get(kind, ()), seconds)[:MAX_SAMPLES]
    return found


def blend_duration(default: float, times: Sequence[float]) -> float:
    """Return a step's predicted duration in seconds, by combining its default duration with the
    measured durations in `times`."""
    if not times:
        return default
    samples = len(times)
    return (DEFAULT_WEIGHT * default + samples * median(times)) / (DEFAULT_WEIGHT + samples)


def rounded(seconds: float) -> float:
    """Round a predicted duration to two significant digits.

    More digits would be false precision, and would change the plan after every similar run.
    """
    return float(f"{seconds:.2g}")
