"""Tests the Terraform driver with a real OpenTofu binary."""

import os
import shutil
from pathlib import Path

import anyio
import pytest
from anyio.lowlevel import checkpoint

from support.terraform_module import NEW, TOFU, applied_module
from support.terraform_plans import CASES, mismatched_cases

UNSUPPORTED_CASES = ("an action on another machine",)
"""OpenTofu has no actions."""
ENCRYPTION = """
key_provider "pbkdf2" "key" {
  passphrase = "correct horse battery staple"
  iterations = 200000
}
method "aes_gcm" "own" { keys = key_provider.pbkdf2.key }
state { method = method.aes_gcm.own }
plan { method = method.aes_gcm.own }
"""

pytestmark = [
    pytest.mark.conda,
    pytest.mark.skipif(
        shutil.which(*TOFU) is None,
        reason="no `tofu` in PATH: micromamba create -p DIR -c conda-forge opentofu",
    ),
]


def test_opentofu_plans_get_the_same_verdicts() -> None:
    assert (
        mismatched_cases(tuple(n for n in tuple(CASES)[::4] if n not in UNSUPPORTED_CASES), TOFU)
        == {}
    )


@pytest.mark.anyio
async def test_machine_is_replaced_with_encrypted_state(tmp_path: Path) -> None:
    with applied_module(tmp_path, TOFU, TF_ENCRYPTION=ENCRYPTION) as module:
        module.set_version(NEW)
        driver = module.driver()
        old = (await driver.describe()).machines[0]
        await driver.retire(old.id, old.name, checkpoint, shrink=False)
        assert [m.outdated for m in (await driver.describe()).active] == [False, True, True]
    assert "aws_instance" not in (tmp_path / "terraform.tfstate").read_text()


@pytest.mark.anyio
async def test_deletion_is_visible_during_the_apply(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This needs OpenTofu, because the Terraform core in the other tests buffers its output."""
    with applied_module(tmp_path, TOFU) as module:
        module.set_version(NEW)
        driver, old = module.driver(), module.ids()[1]
        monkeypatch.setenv("HANGS", "aws_instance")
        monkeypatch.setenv("HUNG", "")
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(lambda: driver.retire(old, "etcd-1", checkpoint, shrink=False))
            while not os.environ["HUNG"]:
                await anyio.sleep(0.05)
            terminating = [m.id for m in (await driver.describe()).machines if m.terminating]
            monkeypatch.delenv("HANGS")
    assert terminating == [old]
