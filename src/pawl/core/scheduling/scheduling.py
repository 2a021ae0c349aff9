"""Decides whether maintenance windows and freezes allow a run to proceed, and if not, when.

A run starts only if it is predicted to finish within one window. A run that has already started
continues in the next window, and each disruptive step starts only if the slow end of its duration
fits. A slow run therefore stops between two steps, where versions satisfy the skew policy.

Windows and freezes do not apply to rollbacks, half-done steps, or runs started with `--now`.
"""

from collections.abc import Collection
from itertools import takewhile

import msgspec

from pawl.core.model.durations import format_duration
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.model.settings.schedule import Schedule
from pawl.core.scheduling import predict
from pawl.core.scheduling.remaining import RunPace
from pawl.core.scheduling.windows import (
    DAY,
    FOREVER,
    MONTH,
    Opening,
    bounds,
    format_local_time,
    openings,
)

OVERRIDE_APPROVAL = "outside-windows"
"""The name of the approval that lets a plan run regardless of windows and freezes."""
LONGER_WINDOW_SECONDS = 7 * DAY
"""How far ahead a step looks for a window that is long enough for the slow end of its duration."""
LATE_START_SECONDS = 600.0
"""The part of a window that may pass before a cron job or an operator has started the run."""

_OVERRIDE_HINT = 'or override the schedule: pawl run --now "REASON"'


class ScheduleDelay(msgspec.Struct, frozen=True, kw_only=True):
    """The reason why a run or step must wait for a maintenance window, and the Unix time at which
    that window opens.

    `until` is None if no window within a year is long enough.
    """

    why: str
    until: float | None


def run_delay(plan: Plan, view: RunState, now: float, schedule: Schedule) -> ScheduleDelay | None:
    """Return the reason why maintenance windows or change freezes prevent the run from starting or
    resuming now, or None if they allow it."""
    pending = [s for s in plan.steps if not view.step(s.id).done]
    return step_delay(plan, pending[0], pending, view, now, schedule) if pending else None


def step_delay(
    plan: Plan,
    step: Step,
    pending: Collection[Step],
    view: RunState,
    now: float,
    schedule: Schedule,
    pace: RunPace | None = None,
) -> ScheduleDelay | None:
    """Return the reason why maintenance windows or change freezes prevent a step from starting now,
    or None if they allow it.

    `pending` lists all steps that are not done. A step that only monitors may outlast the window,
    and so may the run if only such steps remain. A caller that checks many steps passes `pace`.
    """
    if is_exempt(plan, view, schedule):
        return None
    if not has_started(plan, view):
        times = predict.schedule(pending)
        # A run that keeps to its estimate must not stop because of the slow end of a late step.
        disruptive = (s for s in pending if not s.action.NON_DISRUPTIVE)
        slow = max((times[s.id][0] + predict.estimate_of(s).high for s in disruptive), default=0.0)
        seconds = predict.last_end(times)
        return _delay_for_range(schedule, seconds, max(seconds, slow), now)
    if all(s.action.NON_DISRUPTIVE for s in pending):
        return None
    slow = 0.0 if step.action.NON_DISRUPTIVE else (pace or RunPace(plan, view)).max_seconds(step)
    seconds = min(step.seconds, slow)
    return _delay_for_range(schedule, seconds, slow, now, what=step.id, verb="continues")


def _delay_for_range(
    schedule: Schedule, seconds: float, slow: float, now: float, **words: str
) -> ScheduleDelay | None:
    """Return the delay for the slow end of a duration. If the windows are too short for that, the
    work would never start, so only its estimate must fit. `words` are those of `delay_for`."""
    soon = takewhile(lambda o: o.begin < now + LONGER_WINDOW_SECONDS, openings(schedule, now))
    if any(o.begin + LATE_START_SECONDS + slow <= o.end for o in soon):
        delay = delay_for(schedule, slow, now, **words)
        if delay is None or delay.until is not None:
            return delay
    return delay_for(schedule, seconds, now, **words)


def has_started(plan: Plan, view: RunState) -> bool:
    """Return whether the run has started any step."""
    return any(view.step(s.id).attempts for s in plan.steps)


def is_exempt(plan: Plan, view: RunState, schedule: Schedule) -> bool:
    """Return whether this run is exempt from maintenance windows and freezes."""
    return (
        schedule == Schedule() or plan.is_rollback or view.approved(plan.digest, OVERRIDE_APPROVAL)
    )


def window_end(schedule: Schedule, now: float) -> float:
    """Return the Unix time at which the current maintenance window closes, or `now` if no window is
    open."""
    return next((o.end for o in openings(schedule, now) if o.begin <= now), now)


def delay_for(
    schedule: Schedule, seconds: float, now: float, *, what: str = "it", verb: str = "begins"
) -> ScheduleDelay | None:
    """Return the reason why work that takes `seconds` cannot start now, or None if it fits into the
    current maintenance window.

    `what` and `verb` are used in the message.
    """
    ahead, present = openings(schedule, now), None
    if ahead and ahead[0].begin <= now:
        present, ahead = ahead[0], ahead[1:]
        if now + seconds <= present.end:
            return None
    later = next((o for o in ahead if o.begin + seconds <= o.end), None)
    why = _closed(schedule, now) if present is None else _short(schedule, seconds, now, present)
    if later is None and not ahead and present is None:
        never = "No maintenance window opens within a year. Correct the windows and freezes"
        return ScheduleDelay(why=f"{why} {never}, {_OVERRIDE_HINT}", until=None)
    if later is None:
        why = f"{why} {_too_long('within a year', seconds, what)}"
        return ScheduleDelay(why=why, until=None)
    why = f"{why} The run {verb} on {format_local_time(later.begin, schedule.zone)}."
    if later != ahead[0] and later.begin > now + MONTH:  # For example, a long DST night.
        why = f"{why} {_too_long('before then', seconds, what)}"
    return ScheduleDelay(why=why, until=later.begin)


def _too_long(when: str, seconds: float, what: str) -> str:
    return (
        f"No window {when} is long enough: {what} is predicted to take "
        f"{format_duration(seconds)}. Extend policy.window, plan a smaller upgrade "
        f"(--only, --pool), {_OVERRIDE_HINT}"
    )


def _closed(schedule: Schedule, now: float) -> str:
    for freeze in schedule.freezes:
        begin, end = bounds(freeze, schedule.zone)
        if begin <= now < end:
            return (
                f"Frozen until {format_local_time(end, schedule.zone)}: "
                f"{freeze.reason.rstrip('.')}."
            )
    return "No maintenance window is open."


def _short(schedule: Schedule, seconds: float, now: float, present: Opening) -> str:
    assert present.end < FOREVER  # Otherwise the work would fit.
    begins = [f for f in schedule.freezes if bounds(f, schedule.zone)[0] == present.end]
    cause = f"a freeze begins ({begins[0].reason})" if begins else "the window closes"
    return (
        f"{format_duration(seconds)} are needed, and {cause} on "
        f"{format_local_time(present.end, schedule.zone)}, in "
        f"{format_duration(present.end - now)}."
    )
