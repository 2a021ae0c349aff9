"""How pausing and resuming a run affects the state of its metric checks."""

import pytest

from pawl.core.model.events import HealthChecksEvaluated, HealthChecksStarted, Paused, Resumed
from pawl.core.model.replay import fold
from pawl.core.model.run_state import GATES

AT = {"at": 1.0, "run": "r", "epoch": 1}


@pytest.mark.parametrize(
    ("paused_by", "waived"),
    [(GATES, True), ("packs", False), ("ada@ops", False), ("", True)],
    ids=["metric check pause", "pack pause", "operator pause", "timeout"],
)
def test_resuming_an_unrelated_pause_does_not_waive_metric_checks(
    paused_by: str, waived: bool
) -> None:
    events = [
        HealthChecksStarted(blocking=True, **AT),
        HealthChecksEvaluated(verdict="inconclusive", why="too few samples", **AT),
        *([Paused(why="so", by=paused_by, **AT)] if paused_by else []),
        Resumed(by="ada@ops", **AT),
    ]
    state = fold(events)
    assert state.metric_checks is not None
    assert state.metric_checks.waived is waived
    assert not state.paused


def test_failed_checks_are_remembered_while_the_run_is_paused() -> None:
    """Regression test: a later inconclusive evaluation erased the failure.

    As a result, no node was rolled back automatically.
    """
    events = [
        HealthChecksStarted(blocking=True, **AT),
        HealthChecksEvaluated(verdict="fail", why="5xx", failed=("http-5xx/edge",), **AT),
        Paused(why="A gate failed.", by=GATES, **AT),
        HealthChecksEvaluated(verdict="inconclusive", why="too few samples", **AT),
    ]
    paused = fold(events).metric_checks
    assert paused is not None
    assert paused.failed == ("http-5xx/edge",)
    resumed = fold([*events, Resumed(by="ada@ops", **AT)])
    assert resumed.unaccepted_regressions == ["http-5xx/edge"]
    assert resumed.metric_checks is not None
    assert not resumed.metric_checks.waived
