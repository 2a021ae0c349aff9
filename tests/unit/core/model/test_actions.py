"""Every kind of step has a duration estimate and an executor."""

from __future__ import annotations

import pytest

from pawl.core.model.actions import KINDS
from pawl.core.model.actions.action import Action
from pawl.core.steps.executors import EXECUTORS


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_every_kind_of_step_has_a_predicted_time(kind: type[Action]) -> None:
    assert kind.SECONDS >= 0


def test_every_kind_of_step_has_an_executor() -> None:
    assert EXECUTORS.keys() == set(KINDS.values())
