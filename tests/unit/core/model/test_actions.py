"""Every kind of step has a duration estimate, a title and an executor."""

import re

import pytest

from pawl.core.model.actions import KINDS
from pawl.core.model.actions.action import Action
from pawl.core.model.effect_descriptions import STEP_TITLES
from pawl.core.steps.executors import EXECUTORS


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_every_kind_of_step_has_a_predicted_time(kind: type[Action]) -> None:
    assert kind.SECONDS >= 0


@pytest.mark.parametrize("kind", KINDS)
def test_every_kind_of_step_has_a_title_with_its_own_fields(kind: str) -> None:
    assert set(re.findall(r"{0\.(\w+)", STEP_TITLES[kind])) <= set(dir(KINDS[kind]))


def test_every_kind_of_step_has_an_executor() -> None:
    assert EXECUTORS.keys() == set(KINDS.values())
