"""When a run is done, though its windows close and open on the way."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from pawl.core.model.run_state import RunState, StepState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.model.settings.schedule import Window
from pawl.core.scheduling import scheduling
from pawl.core.scheduling.forecast import Forecast, forecast
from pawl.core.scheduling.predict import wall_seconds
from pawl.core.scheduling.windows import FOREVER
from support.fleet import healthy_cluster_plan

PLAN = healthy_cluster_plan()
DAY, HOUR = 86_400.0, 3600.0
OPENS = 20_000 * DAY + 22 * HOUR
NIGHTS = PolicyConfig(window=(Window(rule="FREQ=DAILY;BYHOUR=22", lasts=HOUR),))
LONG = max(s.seconds for s in PLAN.steps if not s.action.NON_DISRUPTIVE)


def begun(done: int) -> RunState:
    steps = {s.id: StepState(id=s.id, attempts=1, done=True) for s in PLAN.steps[:done]}
    return RunState(run="r", plan=PLAN.digest, steps=steps)


def test_a_run_is_done_in_the_window_in_which_it_begins() -> None:
    lasts = wall_seconds(PLAN.steps)
    found = forecast(PLAN, RunState(), OPENS - HOUR, NIGHTS)
    assert found
    assert (found.begins, found.ends) == (OPENS, OPENS + lasts)
    assert (found.closes, found.again) == (OPENS + HOUR, None)
    free = forecast(PLAN, RunState(), 0.0, PolicyConfig())
    assert free
    assert (free.begins, free.ends, free.closes) == (0.0, lasts, FOREVER)


def test_one_whose_window_closes_first_goes_on_in_the_next() -> None:
    """ "Done by about 08:19", who approved a point of no return was told; at 08:06 it closed."""
    view = begun(10)
    left = wall_seconds(PLAN.steps, view.done)
    now = OPENS + HOUR - left / 2
    found = forecast(PLAN, view, now, NIGHTS)
    assert found
    assert (found.begins, found.closes, found.again) == (now, OPENS + HOUR, OPENS + DAY)
    assert OPENS + DAY < found.ends < OPENS + DAY + left / 2 + LONG


def test_what_only_watches_outlasts_the_window() -> None:
    number = next(n for n, s in enumerate(PLAN.steps) if s.action.NON_DISRUPTIVE and s.seconds > 60)
    rest = replace(PLAN, steps=PLAN.steps[: number + 1])
    now = OPENS + HOUR - 60
    assert scheduling.run_delay(rest, begun(number), now, NIGHTS.schedule) is None
    found = forecast(rest, begun(number), now, NIGHTS)
    assert found
    assert found == Forecast(begins=now, ends=now + PLAN.steps[number].seconds), "nothing stops it"


@pytest.mark.parametrize("done", [0, 10])
def test_nobody_can_tell_when_what_fits_no_window_is_done(done: int) -> None:
    short = replace(NIGHTS, window=(replace(NIGHTS.window[0], lasts=LONG - 1),))
    assert forecast(PLAN, begun(done), OPENS, short) is None
