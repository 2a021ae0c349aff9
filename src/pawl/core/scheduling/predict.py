"""Predicts the duration of steps and runs.

A step's duration comes from the first available source (`Step.estimate_source`):

    fixed     the configured length of a soak
    runs      the default below, at the pace of this cluster's earlier runs (`step_durations`)
    pods      for a drain, the time until the node's pods are Ready on other nodes
    default   the `SECONDS` of the step's kind, measured on a test cluster
"""

import heapq
import math
from bisect import insort
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec.structs import replace

from pawl.core.model.actions import AnyAction
from pawl.core.model.durations import format_duration
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Estimate, EstimateSource, Step
from pawl.core.model.rollout import Slot, StagingLimit
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.balancing import BalancerTiming

DEFAULT_RANGE = (1 / 3, 3.0)
"""The duration of a step relative to its default. On one test cluster, runs differed by a factor of
4.4 with the load of the host."""
MEASURED_RANGE = (0.75, 1.5)
"""The duration of a step relative to a measurement on the same cluster, or to a configured wait."""
MAX_UNMEASURED_SHARE = 0.2
"""The share of a plan's duration that may lack measurements if the plan shows a single duration."""


def default_step_seconds(
    action: AnyAction, drain_seconds: Mapping[str, float]
) -> tuple[float, EstimateSource]:
    """Return an action's own duration in seconds at the default pace, and its source.

    `drain_seconds` has the time that each node's pods need to become Ready on other nodes.
    """
    if action.fixed_seconds is not None:
        return action.fixed_seconds, "fixed"
    if action.node in drain_seconds:
        return drain_seconds[action.node] + action.SECONDS_WITHOUT_DRAIN, "pods"
    return action.SECONDS, "default"


def with_seconds(step: Step, seconds: float, source: EstimateSource) -> Step:
    """Return the step with another estimated duration, and with the range around it."""
    basis = step.estimate or Estimate(default=step.seconds)
    low, high = (factor * seconds for factor in MEASURED_RANGE)
    if source != "runs":
        work = basis.default - basis.waits
        low = min(low, MEASURED_RANGE[0] * basis.waits + DEFAULT_RANGE[0] * work)
        high = max(high, MEASURED_RANGE[1] * basis.waits + DEFAULT_RANGE[1] * work)
    estimate = replace(basis, low=round(low, 2), high=round(high, 2))
    return replace(step, seconds=seconds, estimate_source=source, estimate=estimate)


def estimate_of(step: Step) -> Estimate:
    """Return a step's range, which is derived from `Step.seconds` if the plan does not store it."""
    if step.estimate:
        return step.estimate
    low, high = MEASURED_RANGE if step.estimate_source == "runs" else DEFAULT_RANGE
    if step.action.fixed_seconds is not None:
        low = high = 1.0
    return Estimate(default=step.seconds, low=low * step.seconds, high=high * step.seconds)


def load_balancer_seconds(
    action: AnyAction, state: ClusterState, times: BalancerTiming | None
) -> float:
    """Return the seconds that a step waits for an API server to leave and rejoin the load balancer.

    `times` is None if the cluster has no load balancer.
    """
    if times is None:
        return 0.0
    leaves = max(times.drain_delay, times.idle_time) if action.leaves_balancer(state) else 0.0
    return leaves + (times.registration_time if action.enters_balancer(state) else 0.0)


class _RolloutTimes:
    """The predicted end times of the nodes in one rollout, which determine when slots are free."""

    def __init__(self) -> None:
        self._end_of: dict[str, float] = {}
        self._sorted_ends: defaultdict[str, list[float]] = defaultdict(list)
        """The end times of the nodes that each workload needs, and under "" those of all nodes."""

    def earliest_start(self, slot: Slot) -> float:
        """Return the time at which the limits allow a node to start, after all recorded nodes."""
        if slot.node in self._end_of:
            return 0.0
        needed = {w: len(self._sorted_ends[w]) - limit + 1 for w, limit in slot.workloads.items()}
        needed[""] = slot.completions_needed(len(self._end_of))
        if slot.spare:
            needed[""] = max(needed[""], len(self._end_of) - max(1, slot.spare) + 1)
        return max((self._sorted_ends[k][n - 1] for k, n in needed.items() if n > 0), default=0.0)

    def record(self, slot: Slot, end: float) -> None:
        """Record the end time of a node's step, which replaces that of the node's previous step."""
        for key in ("", *slot.workloads):
            if slot.node in self._end_of:
                self._sorted_ends[key].remove(self._end_of[slot.node])
            insort(self._sorted_ends[key], end)
        self._end_of[slot.node] = end


def schedule(
    steps: Iterable[Step],
    done: Collection[str] = (),
    spent: Mapping[str, float] | None = None,
    durations: Mapping[str, float] | None = None,
) -> dict[str, tuple[float, float]]:
    """Return the predicted start and end time of each remaining step, in seconds from now.

    Steps run in parallel where their dependencies, slots and staging limits allow it. Staging on a
    control plane host waits for the earlier changes to the control plane, as in
    `StepRunner.can_start`.

    Args:
        steps: The steps of the plan.
        done: The IDs of the completed steps.
        spent: The seconds that each running step has already taken.
        durations: Corrected durations in seconds, which replace the plan's predictions.
    """
    staging_ends: dict[tuple[StagingLimit, bool], list[float]] = defaultdict(list)
    changed_until: dict[str, float] = {}
    found: dict[str, tuple[float, float]] = {}
    rollouts: defaultdict[str, _RolloutTimes] = defaultdict(_RolloutTimes)
    for step in steps:
        if step.id in done:
            if step.slot:
                rollouts[step.slot.rollout].record(step.slot, 0.0)
            continue
        begin = max((found[a][1] for a in step.after if a in found), default=0.0)
        total = step.seconds if durations is None else durations[step.id]
        remaining = max(0.0, total - (spent or {}).get(step.id, 0.0))
        if staging := step.staging_limit:
            must_wait = step.action.host in changed_until and step.id not in (spent or {})
            idle = max(changed_until.values()) if must_wait else 0.0
            ends = staging_ends[staging, idle > begin]
            free_at = heapq.heappop(ends) if ends and len(ends) >= staging.limit else 0.0
            begin = max(begin, idle, free_at)
            heapq.heappush(ends, begin + remaining)
        elif step.action.on_control_plane:
            changed_until |= dict.fromkeys(step.action.affected_hosts, begin + remaining)
        if step.slot:
            rollout = rollouts[step.slot.rollout]
            if step.id not in (spent or {}):
                begin = max(begin, rollout.earliest_start(step.slot))
            rollout.record(step.slot, begin + remaining)
        found[step.id] = (begin, begin + remaining)
    return found


def last_end(times: Mapping[str, tuple[float, float]]) -> float:
    """Return the time at which the last step of a `schedule` ends."""
    return max((end for _, end in times.values()), default=0.0)


def wall_seconds(steps: Iterable[Step], done: Collection[str] = ()) -> float:
    """Return the predicted total duration of a run that executes these steps."""
    return last_end(schedule(steps, done))


def wall_range(steps: Sequence[Step]) -> tuple[float, float]:
    """Return the total duration of a run if all steps take the fast end, and the slow end."""
    estimates = {step.id: estimate_of(step) for step in steps}
    return (
        last_end(schedule(steps, durations={k: e.low for k, e in estimates.items()})),
        last_end(schedule(steps, durations={k: e.high for k, e in estimates.items()})),
    )


def is_measured(steps: Sequence[Step]) -> bool:
    """Return whether earlier runs have measured most of the time that these steps work."""
    work = [s for s in steps if s.action.fixed_seconds is None]
    unmeasured = sum(s.seconds for s in work if s.estimate_source != "runs")
    return unmeasured <= MAX_UNMEASURED_SHARE * sum(s.seconds for s in work)


def describe_duration(steps: Sequence[Step]) -> str:
    """Describe a run's duration as "about 9 min 4 s", or without measurements "4 min to 25 min"."""
    if is_measured(steps):
        return f"about {format_duration(wall_seconds(steps))}"
    low, high = wall_range(steps)
    unit = 60 if low >= 60 else 1
    low, high = math.floor(low / unit) * unit, math.ceil(high / unit) * unit
    return f"{format_duration(low)} to {format_duration(high)}"


def worked_seconds(view: RunState, now: float) -> float:
    """Return the seconds that a run has spent executing steps, as of `now`.

    This excludes waits for approvals and maintenance windows, which predictions do not cover.
    """
    until = view.ended_at or now
    return busy_seconds(
        (s.started_at, s.ended_at or (until if s.running else s.started_at))
        for s in view.steps.values()
        if s.started_at is not None
    )


def busy_seconds(intervals: Iterable[tuple[float, float]]) -> float:
    """Return the total length of the union of these (start, end) intervals."""
    total, last = 0.0, float("-inf")
    for begin, end in sorted(intervals):
        total += max(0.0, end - max(begin, last))
        last = max(last, end)
    return total
