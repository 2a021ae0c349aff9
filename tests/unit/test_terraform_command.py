"""How the user's program is called, and what is told when it complains."""

from __future__ import annotations

import json
import os
from pathlib import Path

import anyio
import pytest

from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.machines import TerraformConfig
from pawl.infra.terraform_cli.command import Terraform

TOFU = """#!/bin/sh
echo "$@" >>{at}/calls
test $2 = init && exit
echo "Error: no key for pg://me:1234@db" >&2
exit 1
"""


@pytest.fixture
def terraform(tmp_path: Path) -> Terraform:
    """One whose program is `tofu`, while nothing is called `terraform`."""
    tofu = tmp_path / "bin" / "tofu"
    tofu.parent.mkdir()
    tofu.write_text(TOFU.format(at=tmp_path))
    tofu.chmod(0o755)
    config = TerraformConfig(directory=str(tmp_path), command=("tofu",))
    return Terraform(config, tmp_path / "kept", {"PATH": f"{tofu.parent}:{os.defpath}"})


def test_what_it_complains_of_is_told_under_its_own_name_and_without_passwords(
    terraform: Terraform,
) -> None:
    async def test() -> None:
        with pytest.raises(StepFailed, match="tofu plan: no key for pg://…@db"):
            await terraform.plan()

    anyio.run(test)


@pytest.mark.parametrize("written", [True, False])
def test_a_lock_file_of_another_platform_stays_as_it_was_merged(
    terraform: Terraform, tmp_path: Path, written: bool
) -> None:
    """`init` added its own platform's checksums: the next job was refused, for the folder differed
    from what was merged."""
    if written:
        (tmp_path / ".terraform.lock.hcl").touch()
    anyio.run(terraform.prepare)
    assert ("-lockfile=readonly" in (tmp_path / "calls").read_text()) is written


def test_git_and_the_backend_find_what_they_find_by_hand(tmp_path: Path) -> None:
    """Else `init` cannot fetch a module by SSH, though the same command works in the same job."""
    (tmp_path / "tofu").write_text(f"#!/bin/sh\nenv >{tmp_path}/given")
    (tmp_path / "tofu").chmod(0o755)
    config = TerraformConfig(directory=str(tmp_path), command=(str(tmp_path / "tofu"),))
    mine = {"SSH_AUTH_SOCK": "/agent", "PG_CONN_STR": "pg://db", "TF_CLI_ARGS": "-destroy"}
    anyio.run(Terraform(config, tmp_path / "kept", {"PATH": os.defpath, **mine}).prepare)
    given = (tmp_path / "given").read_text()
    assert [f"{k}={v}\n" in given for k, v in mine.items()] == [True, True, False]


def test_modules_of_other_folders_are_told(tmp_path: Path) -> None:
    folder = tmp_path / "envs" / "prod"
    (folder / ".terraform" / "modules").mkdir(parents=True)
    terraform = Terraform(TerraformConfig(directory=str(folder)), tmp_path / "kept", {})
    assert terraform.modules() == ()
    places = (".", "../../modules/etcd", "network", ".terraform/modules/vpc")
    manifest = {"Modules": [{"Key": str(n), "Dir": place} for n, place in enumerate(places)]}
    (folder / ".terraform" / "modules" / "modules.json").write_text(json.dumps(manifest))
    assert terraform.modules() == (tmp_path / "modules" / "etcd",)
