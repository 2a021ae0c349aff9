"""Forecasting when a run finishes if maintenance windows close and reopen during it."""

import pytest
from msgspec.structs import replace

from pawl.core.model.plan import Estimate
from pawl.core.model.run_state import RunState, StepState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.settings.schedule import Window
from pawl.core.scheduling import scheduling
from pawl.core.scheduling.forecast import Forecast, forecast
from pawl.core.scheduling.predict import wall_range, wall_seconds
from pawl.core.scheduling.windows import FOREVER
from support.sites import healthy_cluster_plan

PLAN = healthy_cluster_plan()
DAY, HOUR = 86_400.0, 3600.0
OPENS = 20_000 * DAY + 22 * HOUR
NIGHTS = PolicyConfig(window=(Window(rule="FREQ=DAILY;BYHOUR=22", duration=HOUR),))
LONG = max(s.seconds for s in PLAN.steps if not s.action.NON_DISRUPTIVE)


def run_state_after(done: int) -> RunState:
    steps = {s.id: StepState(id=s.id, attempts=1, done=True) for s in PLAN.steps[:done]}
    return RunState(run="r", plan=PLAN.digest, steps=steps)


def test_short_run_finishes_in_its_first_window() -> None:
    duration = wall_seconds(PLAN.steps)
    found = forecast(PLAN, RunState(), OPENS - HOUR, NIGHTS)
    assert found
    assert (found.starts_at, found.ends_at) == (OPENS, OPENS + duration)
    assert (found.window_end, found.resumes_at) == (OPENS + HOUR, None)
    unrestricted = forecast(PLAN, RunState(), 0.0, PolicyConfig())
    assert unrestricted
    assert (unrestricted.starts_at, unrestricted.ends_at, unrestricted.window_end) == (
        0.0,
        duration,
        FOREVER,
    )


def test_run_continues_in_the_next_window_if_the_current_one_closes() -> None:
    """Regression test: the forecast was 08:19, although the window closed at 08:06."""
    state = run_state_after(10)
    left = wall_seconds(PLAN.steps, state.done)
    now = OPENS + HOUR - left / 2
    found = forecast(PLAN, state, now, NIGHTS)
    assert found
    assert (found.starts_at, found.window_end, found.resumes_at) == (now, OPENS + HOUR, OPENS + DAY)
    assert OPENS + DAY < found.ends_at < OPENS + DAY + left / 2 + LONG


def test_non_disruptive_step_may_outlast_the_window() -> None:
    number = next(n for n, s in enumerate(PLAN.steps) if s.action.NON_DISRUPTIVE and s.seconds > 60)
    rest = replace(PLAN, steps=PLAN.steps[: number + 1])
    now = OPENS + HOUR - 60
    assert scheduling.run_delay(rest, run_state_after(number), now, NIGHTS.schedule) is None
    found = forecast(rest, run_state_after(number), now, NIGHTS)
    assert found
    assert found == Forecast(starts_at=now, ends_at=now + PLAN.steps[number].seconds), (
        "the window does not interrupt it"
    )


@pytest.mark.parametrize("done", [0, 10])
def test_no_forecast_if_a_step_fits_no_window(done: int) -> None:
    short = replace(NIGHTS, window=(replace(NIGHTS.window[0], duration=LONG - 1),))
    assert forecast(PLAN, run_state_after(done), OPENS, short) is None


def test_forecast_has_a_slow_end_until_runs_have_measured_the_steps() -> None:
    found = forecast(PLAN, RunState(), 0.0, PolicyConfig())
    assert found
    assert found.latest_end == pytest.approx(wall_range(PLAN.steps)[1])
    measured = replace(PLAN, steps=tuple(replace(s, estimate_source="runs") for s in PLAN.steps))
    assert forecast(measured, RunState(), 0.0, PolicyConfig()) == replace(found, latest_end=None)


@pytest.mark.parametrize("has_started", [False, True])
@pytest.mark.parametrize(
    ("window", "left", "waits"),
    [
        *((HOUR, 1801, False), (HOUR, 1799, True), (1200, 601, False), (1200, 599, True)),
        (1860, 1740, False),  # A job that always starts two minutes late would wait forever.
    ],
)
def test_step_needs_its_slow_end_unless_no_window_is_that_long(
    has_started: bool, window: float, left: float, waits: bool
) -> None:
    step = next(s for s in PLAN.steps if not s.action.NON_DISRUPTIVE)
    step = replace(step, seconds=600.0, estimate=Estimate(default=600.0, low=200.0, high=1800.0))
    plan = replace(PLAN, steps=(PLAN.steps[0], step) if has_started else (step,))
    schedule = replace(NIGHTS, window=(replace(NIGHTS.window[0], duration=window),)).schedule
    view = run_state_after(int(has_started))
    held = scheduling.run_delay(plan, view, OPENS + window - left, schedule)
    assert (held and held.until) == (OPENS + DAY if waits else None)


@pytest.mark.parametrize(
    ("longer", "elapsed"),
    [("FREQ=YEARLY;BYMONTH=10;BYMONTHDAY=20", 0), ("FREQ=DAILY;BYHOUR=22;UNTIL=20241004", 2900)],
)
def test_distant_or_last_long_window_does_not_hold_a_step(longer: str, elapsed: float) -> None:
    """`OPENS` is on 4 October 2024."""
    step = next(s for s in PLAN.steps if not s.action.NON_DISRUPTIVE)
    step = replace(step, seconds=600.0, estimate=Estimate(default=600.0, low=200.0, high=1800.0))
    short = Window(rule="FREQ=MONTHLY;BYMONTHDAY=4;BYHOUR=22", duration=1200)
    schedule = PolicyConfig(window=(short, Window(rule=longer, duration=HOUR))).schedule
    plan = replace(PLAN, steps=(step,))
    assert scheduling.run_delay(plan, RunState(), OPENS + elapsed, schedule) is None
