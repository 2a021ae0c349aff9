"""Predicts when a run will start and finish, given its maintenance windows and freezes."""

import msgspec

from pawl.core.model.plan import Plan
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.scheduling import scheduling
from pawl.core.scheduling.predict import is_measured, last_end
from pawl.core.scheduling.remaining import RunPace
from pawl.core.scheduling.windows import FOREVER


class Forecast(msgspec.Struct, frozen=True, kw_only=True):
    """The predicted schedule of a run, in Unix time.

    Attributes:
        starts_at: When the run starts or resumes.
        ends_at: When the run finishes.
        latest_end: The slow end of `ends_at`, if earlier runs have not measured the steps and the
            run needs only one window.
        window_end: When the maintenance window closes or a freeze starts.
        resumes_at: When the run resumes after `window_end`, or None if it finishes before then.
    """

    starts_at: float
    ends_at: float
    latest_end: float | None = None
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
    pace, done = RunPace(plan, view, now), frozenset(view.done)
    times = pace.schedule(done)
    pending = [s for s in plan.steps if s.id in times]
    ends = begins + last_end(times)
    latest = None if is_measured(pending) else begins + last_end(pace.schedule(done, slow=True))
    closes = (
        FOREVER
        if scheduling.is_exempt(plan, view, windows)
        else scheduling.window_end(windows, begins)
    )
    # A new run starts only if it fits.
    if closes == FOREVER or not scheduling.has_started(plan, view):
        return Forecast(starts_at=begins, ends_at=ends, latest_end=latest, window_end=closes)
    delay, resumes, completed = 0.0, None, RunPace(plan, view)
    for number, step in enumerate(pending):
        starts = begins + times[step.id][0] + delay
        if step.id in pace.spent or starts + completed.max_seconds(step) <= closes:
            continue
        rest = pending[number:]
        if held := scheduling.step_delay(plan, step, rest, view, starts, windows, completed):
            if held.until is None:
                return None
            delay += held.until - starts
            resumes = resumes or held.until
    if resumes is None:
        closes = closes if ends <= closes else FOREVER  # Only monitoring steps outlast the window.
        return Forecast(starts_at=begins, ends_at=ends, latest_end=latest, window_end=closes)
    return Forecast(starts_at=begins, ends_at=ends + delay, window_end=closes, resumes_at=resumes)
