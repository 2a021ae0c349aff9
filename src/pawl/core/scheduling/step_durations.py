"""Learns a cluster's pace from its earlier runs, and applies it to the steps of a plan.

    pace of a kind   actual / default seconds of those steps, as the median of the latest runs
    estimate         configured waits + pace × the rest of the step's default duration

The pace is a ratio, so the estimate still follows the cluster's size and its pods' start times.
A kind of step that no run has measured gets the pace of the other kinds, and a wide range.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from statistics import fmean, median, median_low
from typing import Annotated

import msgspec
from msgspec.structs import replace

from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.scheduling.predict import estimate_of, with_seconds

RUNS_PER_KIND = 3
"""The number of runs that count for each kind of step. Hardware changes, and the median of three
ignores one bad night."""
OUTLIER_FACTOR = 3.0
"""The most that a step counts, relative to the others of its kind. A longer one had an incident."""
MAX_SINGLE_PACE = 20.0
"""The highest pace that the only step of its kind can show. It may have waited for an operator."""
MAX_PACE = 100.0
"""The highest pace that a record can plausibly show. A damaged one would fit no window."""
PRIOR_SECONDS = 90.0
"""The weight of the assumption that the overall pace is 1, in seconds of measured steps. It keeps
the first steps from dominating, because one kind of step is a poor predictor of the others."""
MIN_PACE = 0.25
"""The lowest pace with which one kind of step counts toward the overall pace. A faster one had
little to do, such as an image pull on hosts that have the images."""
Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e7)]


class Timing(msgspec.Struct, frozen=True, kw_only=True):
    """The mean seconds of the steps of one kind in one run, without their configured waits.

    `expected` is 0 if the plan does not record its default durations.
    """

    actual: Seconds
    expected: Seconds
    steps: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)]


class RunTimings(msgspec.Struct, frozen=True, kw_only=True):
    """The timings of one run by `Action.timing_key`. `at` is the Unix time of its start."""

    run: str
    at: float
    kinds: dict[str, Timing]


DurationHistory = Sequence[RunTimings]
"""The timings of a cluster's runs, newest first."""


def timed_steps(plan: Plan, view: RunState) -> list[tuple[Step, float]]:
    """Return the steps that completed at their first attempt, with the seconds that each took.

    Soaks are omitted, because their duration is fixed. Waits for an approval or a maintenance
    window precede a step, and a pause or a kill during a step ends its attempt.
    """
    found = []
    for step in plan.steps:
        state = view.steps.get(step.id)
        if state is None or not state.is_uninterrupted or view.skips(step.action):
            continue
        # The duration is negative if the clock was set back.
        if state.seconds is not None and state.seconds >= 0 and step.action.fixed_seconds is None:
            found.append((step, state.seconds))
    return found


def timings_by_kind(samples: Iterable[tuple[Step, float, float]]) -> dict[str, Timing]:
    """Summarize steps, each with its actual and its expected seconds, and limit the outliers."""
    kinds: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
    for step, actual, expected in samples:
        waits = estimate_of(step).waits
        if expected > waits:
            kinds[step.action.timing_key].append((max(0.0, actual - waits), expected - waits))
    found = {}
    for kind, pairs in kinds.items():
        usual = max(1.0, median_low(actual / expected for actual, expected in pairs))
        limit = OUTLIER_FACTOR * usual if len(pairs) > 1 else MAX_SINGLE_PACE
        found[kind] = Timing(
            actual=round(fmean(min(actual, limit * expected) for actual, expected in pairs), 3),
            expected=round(fmean(expected for _, expected in pairs), 3),
            steps=len(pairs),
        )
    return found


def measure_run(plan: Plan, view: RunState) -> RunTimings:
    """Return the timings of a run relative to the default durations of its steps."""
    timed = [] if plan.is_repair else timed_steps(plan, view)  # A repair restarts what is down.
    kinds = timings_by_kind((step, seconds, estimate_of(step).default) for step, seconds in timed)
    for kind in {step.action.timing_key for step, _ in timed if not step.estimate} & kinds.keys():
        kinds[kind] = replace(kinds[kind], expected=0.0)
    return RunTimings(run=view.run, at=view.started_at or 0.0, kinds=kinds)


def overall_pace(paces: Collection[tuple[float, float]]) -> float:
    """Return the pace of a whole run, from the pace and the expected seconds of each kind of step.

    A geometric mean keeps one very slow kind, such as an image pull, from dominating.
    """
    total = sum(seconds * math.log(max(pace, MIN_PACE)) for pace, seconds in paces)
    return math.exp(total / (PRIOR_SECONDS + sum(seconds for _, seconds in paces)))


def with_measured_pace(steps: Sequence[Step], history: DurationHistory) -> tuple[Step, ...]:
    """Return the steps with the duration and the range that the earlier runs predict."""
    defaults: defaultdict[str, list[float]] = defaultdict(list)
    for step in steps:
        estimate = estimate_of(step)
        defaults[step.action.timing_key].append(estimate.default - estimate.waits)
    paces = _paces(history, {kind: fmean(seconds) for kind, seconds in defaults.items()})
    overall = overall_pace(paces.values())

    def paced(step: Step) -> Step:
        if step.action.fixed_seconds is not None:
            return step
        estimate, kind = estimate_of(step), step.action.timing_key
        pace = paces[kind][0] if kind in paces else overall
        work = estimate.default - estimate.waits
        seconds = estimate.waits + rounded(pace * work) if paces else step.seconds
        return with_seconds(step, seconds, "runs" if kind in paces else step.estimate_source)

    return tuple(map(paced, steps))


def _paces(
    history: DurationHistory, defaults: Mapping[str, float]
) -> dict[str, tuple[float, float]]:
    """Return the pace of each measured kind of step, and its expected seconds in the latest run.

    `defaults` has the new plan's mean for each kind, which replaces a default that is unknown.
    """
    runs: defaultdict[str, list[tuple[float, float]]] = defaultdict(list)
    for run in history:
        for kind, timing in run.kinds.items():
            expected = timing.expected or defaults.get(kind, 0.0)
            if expected >= 0.1 and timing.actual <= MAX_PACE * expected:
                runs[kind].append((timing.actual / expected, expected * timing.steps))
    return {
        kind: (median(pace for pace, _ in found[:RUNS_PER_KIND]), found[0][1])
        for kind, found in runs.items()
    }


def rounded(seconds: float) -> float:
    """Round a predicted duration to two significant digits.

    More digits would be false precision, and would change the plan after every similar run.
    """
    return float(f"{seconds:.2g}")
