"""Whose word the gates take for an answer."""

from __future__ import annotations

import pytest

from pawl.core.model.events import HealthChecksEvaluated, HealthChecksStarted, Paused, Resumed
from pawl.core.model.run_state import GATES, fold

AT = {"at": 1.0, "run": "r", "epoch": 1}


@pytest.mark.parametrize(
    ("paused_by", "waived"),
    [(GATES, True), ("packs", False), ("ada@ops", False), ("", True)],
    ids=["the gates' pause", "a pack's", "a person's", "their patience ended the run"],
)
def test_who_lifts_a_pause_of_somebody_else_was_not_asked_about_the_gates(
    paused_by: str, waived: bool
) -> None:
    events = [
        HealthChecksStarted(blocking=True, **AT),
        HealthChecksEvaluated(verdict="inconclusive", why="too few samples", **AT),
        *([Paused(why="so", by=paused_by, **AT)] if paused_by else []),
        Resumed(by="ada@ops", **AT),
    ]
    view = fold(events)
    assert view.gates is not None
    assert view.gates.waived is waived
    assert not view.paused


def test_what_paused_a_run_is_not_forgotten_while_it_ends() -> None:
    """The next look had fewer samples and could tell nothing: then no node went back by itself, and
    a person who went on had accepted nothing."""
    events = [
        HealthChecksStarted(blocking=True, **AT),
        HealthChecksEvaluated(verdict="fail", why="5xx", failed=("http-5xx/edge",), **AT),
        Paused(why="A gate failed.", by=GATES, **AT),
        HealthChecksEvaluated(verdict="inconclusive", why="too few samples", **AT),
    ]
    paused = fold(events).gates
    assert paused is not None
    assert paused.failed == ("http-5xx/edge",)
    resumed = fold([*events, Resumed(by="ada@ops", **AT)]).gates
    assert resumed is not None
    assert resumed.accepted == ("http-5xx/edge",)
