"""Regenerates a sample of the plans in tests/cases/terraform with the locked Terraform core.

A new core version may format plans differently, but pawl's verdicts must not change.
"""

from __future__ import annotations

from support.terraform_plans import CASES, mismatched_cases


def test_current_terraform_core_gets_the_same_verdicts() -> None:
    assert mismatched_cases(tuple(CASES)[::4]) == {}
