"""Estimates a run's remaining time from the plan's predictions and the actual step durations.

    pace of the run     (A + actual seconds) / (A + predicted seconds), over all steps
    pace of a kind      actual / predicted for that kind, plus half a step at the run's pace

On a busy host every step may take twice as long, which the first steps reveal. An overdue step
affects the pace while it is still running, so that the estimate keeps updating. Soaks keep their
planned duration.
"""

from __future__ import annotations

from collections import defaultdict

from pawl.core.model.events import AnyEvent, StepDone, StepStarted
from pawl.core.model.plan import Plan
from pawl.core.scheduling.predict import schedule

PRIOR_SECONDS = 120.0
"""The seconds that are added to both the actual and the predicted elapsed time before their ratio
is used to estimate a run's remaining time. This keeps the first steps from dominating the estimate,
because one kind of step is a poor predictor of the others. In an upgrade whose first steps took
twice as long as planned, the mean error of the estimate was two minutes with 30 s, and one minute
with this value."""
RUN_PACE_WEIGHT = 0.5
"""The weight of the whole run's ratio of actual to predicted time when that ratio is estimated for
one kind of step. The whole run's ratio counts as much as this number of measured steps of that
kind."""


class RemainingTime:
    """Estimates the remaining time of a run from its events. `done` holds the completed step
    IDs. Another thread may request estimates while events arrive."""

    def __init__(self, plan: Plan, done: set[str]) -> None:
        self._steps = {s.id: s for s in plan.steps}
        self.done = done
        self._began: dict[str, float] = {}
        self._took: dict[str, float] = {}

    def event(self, event: AnyEvent) -> None:
        match event:
            case StepStarted():
                self._began[event.step] = event.at
            case StepDone():
                self.done.add(event.step)
                if event.step in self._began and event.step in self._steps:
                    self._took[event.step] = max(0.0, event.at - self._began.pop(event.step))

    def seconds(self, now: float) -> float:
        """Return the estimated seconds until the run finishes, as of Unix time `now`."""
        spent = {step: max(0.0, now - began) for step, began in self._began.copy().items()}
        durations = self.predicted(now)
        pending = schedule(self._steps.values(), self.done, spent, durations)
        return max((end for _, end in pending.values()), default=0.0)

    def predicted(self, now: float) -> dict[str, float]:
        """Return the estimated duration in seconds of every step, adjusted for how long steps have
        actually taken up to the Unix time `now`."""
        known = dict(self._took)
        for step_id, began in self._began.copy().items():
            if step_id in self._steps and now - began > self._steps[step_id].seconds:
                known[step_id] = now - began
        actual: defaultdict[str, float] = defaultdict(float)
        planned: defaultdict[str, list[float]] = defaultdict(list)
        for step_id, seconds in known.items():
            step = self._steps[step_id]
            if step.action.fixed_seconds is None:
                actual[step.action.timing_key] += seconds
                planned[step.action.timing_key].append(step.seconds)
        total_planned = sum(map(sum, planned.values()))
        run = (PRIOR_SECONDS + sum(actual.values())) / (PRIOR_SECONDS + total_planned)

        pace: dict[str, float] = {}
        for kind, same_kind in planned.items():
            if prior := RUN_PACE_WEIGHT * sum(same_kind) / len(same_kind):
                pace[kind] = (prior * run + actual[kind]) / (prior + sum(same_kind))
        return {
            s.id: s.seconds
            * (pace.get(s.action.timing_key, run) if s.action.fixed_seconds is None else 1)
            for s in self._steps.values()
        }
