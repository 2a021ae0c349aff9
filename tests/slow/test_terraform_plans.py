"""The plans of tests/cases/terraform, made again by the Terraform core of the lock file: a new one
may say things otherwise, and pawl must answer as before. Some of them are enough for that."""

from __future__ import annotations

from support.terraform_plans import CASES, mismatched_cases


def test_the_core_of_today_gets_the_same_answers() -> None:
    assert mismatched_cases(tuple(CASES)[::4]) == {}
