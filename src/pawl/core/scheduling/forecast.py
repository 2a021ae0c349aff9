"""Predicts when a run will start and finish, given its maintenance windows and freezes."""

from __future__ import annotations

import msgspec

from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.scheduling import scheduling
from pawl.core.scheduling.predict import schedule
from pawl.core.scheduling.windows import FOREVER


class Forecast(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted schedule of a run, in Unix time.

    Attributes:
        starts_at: When the run starts or resumes.
        ends_at: When the run finishes.
        window_end: When the maintenance window closes or a freeze starts.
        resumes_at: When the run resumes after `window_end`, or None if it finishes before then.
    """

    starts_at: float
    ends_at: float
    window_end: float = FOREVER
    resumes_at: float | None = None


def forecast(plan: Plan, view: RunState, now: float, policy: PolicyConfig) -> Forecast | None:
    """Predict when a run will start and finish if it starts or resumes as soon as its maintenance
    windows allow.

    Approvals are assumed to be immediate. Return None if no window within a year is long enough.
    """
    windows = policy.schedule
    held = scheduling.run_delay(plan, view, now, windows)
    if held and held.until is None:
        return None
    begins = held.until if held and held.until else now
    spent = {s.id: now - (s.started_at or now) for s in view.steps.values() if s.running}
    times = schedule(plan.steps, view.done, spent)
    ends = begins + max((end for _, end in times.values()), default=0.0)
    closes = (
        FOREVER
        if scheduling.is_exempt(plan, view, windows)
        else scheduling.window_end(windows, begins)
    )
    if ends <= closes or not scheduling.has_started(
        plan, view
    ):  # A new run starts only if it fits.
        return Forecast(starts_at=begins, ends_at=ends, window_end=closes)
    delay, resumes = 0.0, None
    pending = [s for s in plan.steps if s.id in times]
    for number, step in enumerate(pending):
        starts = begins + times[step.id][0] + delay
        if step.id in spent:
            continue
        if held := scheduling.step_delay(plan, step, pending[number:], view, starts, windows):
            if held.until is None:
                return None
            delay += held.until - starts
            resumes = resumes or held.until
    if resumes is None:  # Only monitoring steps outlast the window.
        return Forecast(starts_at=begins, ends_at=ends)
    return Forecast(starts_at=begins, ends_at=ends + delay, window_end=closes, resumes_at=resumes)
