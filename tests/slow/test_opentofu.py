"""Tests the Terraform provider with a real OpenTofu binary."""

from __future__ import annotations

import shutil
from pathlib import Path

import anyio
import pytest

from pawl.core.ports.machines import MachineImage
from support.terraform_module import TerraformEnvironment
from support.terraform_plans import CASES, mismatched_cases

TOFU = ("tofu",)
UNSUPPORTED_CASES = ("a plan limited by -target", "an action on another machine")
"""OpenTofu plans do not flag `-target`, which pawl never uses, and OpenTofu has no actions."""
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


def test_machine_is_replaced_with_encrypted_state(tmp_path: Path) -> None:
    rig = TerraformEnvironment(tmp_path, TOFU, TF_ENCRYPTION=ENCRYPTION)
    rig.create_members("3.5.33")
    created = anyio.run(
        rig.machines().replace, "etcd-1", MachineImage(versions={"etcd": "3.6.14"}, epoch=7)
    )
    assert created.versions == {"etcd": "3.6.14"}
    assert rig.done() == ["power-off etcd-1", "replace etcd-1 3.6.14 7"]
    assert "etcd-1" not in (rig.module / "terraform.tfstate").read_text()
