"""Regenerates a sample of the plans in tests/cases/terraform with the locked Terraform core.

A new core version may format plans differently, but pawl's verdicts must not change.
"""

from pathlib import Path

import pytest
from anyio.lowlevel import checkpoint

from support.terraform_module import CORE, NEW, applied_module
from support.terraform_plans import CASES, mismatched_cases


def test_current_terraform_core_gets_the_same_verdicts() -> None:
    assert mismatched_cases(tuple(CASES)[::4]) == {}


@pytest.mark.anyio
async def test_targeted_plan_replaces_one_member(tmp_path: Path) -> None:
    """The conformance tests use OpenTofu if it is installed."""
    with applied_module(tmp_path, CORE) as module:
        module.set_version(NEW)
        driver = module.driver()
        await driver.retire(module.ids()[0], "etcd-0", checkpoint, shrink=False)
        assert [m.outdated for m in (await driver.describe()).active] == [False, True, True]
