"""Every check before a drain gets the same waiting, pausing and acceptance."""

from contextlib import suppress
from itertools import chain, repeat
from types import SimpleNamespace

import anyio
import pytest

from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.engine.context import Interrupted
from pawl.core.model.outages import Regression
from pawl.core.steps.drain_checks import DrainCheck, pass_checks
from support.sim.harness import virtual

A, B = (Regression(subject=name, problem=f"{name} is at risk.") for name in "ab")
BUSY = Regression(subject="c", problem="c is moving.", is_lasting=False)


async def outcome(results, *, accepted=None, aborted=False, delays_abort=False):
    """Return the seconds that a check with these results took, and whether the run paused."""
    pauses, remaining = [], chain(results, repeat(results[-1]))

    async def problems(drain):
        return next(remaining)

    ctx = SimpleNamespace(
        run="run",
        timeouts=None,
        step=SimpleNamespace(action=SimpleNamespace(node="")),
        view=lambda: SimpleNamespace(aborted=aborted, accepted_regressions=accepted or {}),
        now=anyio.current_time,
        sleep=anyio.sleep,
        stamp=lambda: {"run": "run", "at": 0.0, "epoch": 1},
        record=lambda event: None,
        waiting=lambda why: None,
        safe_point=lambda: None,
        pause=lambda why, by: pauses.append(why),
    )
    check = DrainCheck("node", problems, lambda _: 10.0, delays_abort=delays_abort)
    began = anyio.current_time()
    with suppress(Interrupted):
        await pass_checks(PendingDrain(ctx, "worker-1"), "node", [check])
    return round(anyio.current_time() - began), bool(pauses)


@pytest.mark.parametrize(
    ("results", "options", "expected"),
    [
        pytest.param([[]], {}, (0, False), id="no problem"),
        pytest.param([[A], []], {}, (5, False), id="recovery"),
        pytest.param([[A]], {}, (10, True), id="lasting problem"),
        pytest.param([[A, B], [A]], {}, (15, True), id="progress extends the wait"),
        pytest.param([[A], [A, B], [A]], {}, (10, True), id="flapping does not"),
        pytest.param([*[[BUSY]] * 9, []], {}, (45, False), id="an expected wait has no limit"),
        pytest.param([[A], [BUSY], [A]], {}, (20, True), id="an expected wait resets the limit"),
        pytest.param([[A]], {"accepted": {"a": 0}}, (0, False), id="acceptance"),
        pytest.param([[A, B]], {"accepted": {"a": 0}}, (10, True), id="another subject"),
        pytest.param([[A]], {"accepted": {"a": 1}}, (10, True), id="worse than accepted"),
        pytest.param([[A]], {"aborted": True}, (0, False), id="abort"),
        pytest.param([[BUSY], []], {"aborted": True, "delays_abort": True}, (5, False), id="delay"),
    ],
)
@virtual
async def test_drain_waits_for_a_check_and_pauses_without_progress(results, options, expected):
    assert await outcome(results, **options) == expected
