"""Corrects a plan's estimates with the steps that its run has completed.

    pace of a kind    actual / planned seconds of that kind, plus half a step at the overall pace

On a busy host every step may take twice as long, which the first steps reveal. Soaks and configured
waits keep their planned duration.
"""

from collections.abc import Collection

from pawl.core.model import replay
from pawl.core.model.events import AnyEvent, RunStarted, StepDone, StepFailed, StepStarted
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.scheduling.predict import MEASURED_RANGE, estimate_of, last_end, schedule
from pawl.core.scheduling.step_durations import overall_pace, timed_steps, timings_by_kind

RUN_PACE_WEIGHT = 0.5
"""The weight of the overall pace in that of one kind of step, in measured steps of that kind."""


class RunPace:
    """The pace of a run, relative to its plan.

    With the Unix time `now`, an overdue step also counts while it is running, so that a displayed
    estimate keeps updating.
    """

    def __init__(self, plan: Plan, view: RunState, now: float | None = None) -> None:
        self._plan = plan
        self.spent: dict[str, float] = {}
        """The seconds that each running step has taken so far."""
        samples = timed_steps(plan, view)
        for step in plan.steps:
            state = view.steps.get(step.id)
            if now is not None and state and state.running and state.started_at is not None:
                self.spent[step.id] = spent = max(0.0, now - state.started_at)
                if spent > step.seconds and step.action.fixed_seconds is None:
                    samples.append((step, spent))
        timings = timings_by_kind((step, seconds, step.seconds) for step, seconds in samples)
        paces = {kind: t.actual / t.expected for kind, t in timings.items() if t.expected}
        self._overall = overall_pace(
            [(pace, timings[kind].expected * timings[kind].steps) for kind, pace in paces.items()]
        )
        self._kinds = {
            kind: (RUN_PACE_WEIGHT * self._overall + timings[kind].steps * pace)
            / (RUN_PACE_WEIGHT + timings[kind].steps)
            for kind, pace in paces.items()
        }

    def seconds(self, step: Step) -> float:
        """Return the expected duration of a step."""
        if step.action.fixed_seconds is not None:
            return step.seconds
        waits = estimate_of(step).waits
        pace = self._kinds.get(step.action.timing_key, self._overall)
        return waits + pace * (step.seconds - waits)

    def max_seconds(self, step: Step) -> float:
        """Return the slow end of a step's duration, which safety decisions use. Only a measurement
        of the same kind of step lowers it."""
        if step.action.fixed_seconds is not None:
            return step.seconds
        slow = MEASURED_RANGE[1] * self.seconds(step)
        return slow if step.action.timing_key in self._kinds else max(slow, estimate_of(step).high)

    def schedule(
        self, done: Collection[str], *, slow: bool = False
    ) -> dict[str, tuple[float, float]]:
        """Return the start and the end of each remaining step, in seconds from now."""
        duration = self.max_seconds if slow else self.seconds
        durations = {s.id: duration(s) for s in self._plan.steps if s.id not in done}
        return schedule(self._plan.steps, done, self.spent, durations)


class RemainingTime:
    """Estimates the remaining time of a run from its events. `done` holds the completed step
    IDs. Another thread may request estimates while events arrive."""

    def __init__(self, plan: Plan, done: set[str]) -> None:
        self._plan, self._view = plan, RunState()
        self.done = done

    def resume_from(self, view: RunState) -> None:
        """Include the steps that earlier processes have completed in the pace."""
        self._view = replay.mark_interrupted(view)

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, RunStarted | StepStarted | StepDone | StepFailed):
            self._view = replay.apply(self._view, event)
        if isinstance(event, StepDone):
            self.done.add(event.step)

    def seconds(self, now: float) -> float:
        """Return the estimated seconds until the run finishes, as of Unix time `now`."""
        return last_end(RunPace(self._plan, self._view, now).schedule(frozenset(self.done)))
