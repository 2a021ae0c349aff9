"""Every kind of step has a duration estimate, a title and an executor."""

import re

from pawl.core.model.actions import KINDS
from pawl.core.model.effect_descriptions import STEP_TITLES
from pawl.core.steps.executors import EXECUTORS


def test_every_kind_of_step_has_a_predicted_time() -> None:
    assert [name for name, kind in KINDS.items() if kind.SECONDS < 0] == []


def test_every_kind_of_step_has_a_title_with_its_own_fields() -> None:
    for name, kind in KINDS.items():
        assert set(re.findall(r"{0\.(\w+)", STEP_TITLES[name])) <= set(dir(kind)), name


def test_every_kind_of_step_has_an_executor() -> None:
    assert EXECUTORS.keys() == set(KINDS.values())
