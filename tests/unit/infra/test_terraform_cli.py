"""How pawl invokes the Terraform executable and reports its errors."""

import json
import os
from pathlib import Path

import anyio
import pytest

from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.terraform import TerraformConfig
from pawl.infra.terraform_cli.command import Terraform

TOFU = """#!/bin/sh
echo "$@" >>{at}/calls
test $2 = init && exit
echo "Error: no key for pg://me:1234@db" >&2
echo "  on main.tf line 3, in locals:" >&2
echo "   3: join = s3cr3t" >&2
exit 1
"""


@pytest.fixture
def terraform(tmp_path: Path) -> Terraform:
    """Return a Terraform adapter that uses `tofu`, with no `terraform` on the PATH."""
    tofu = tmp_path / "bin" / "tofu"
    tofu.parent.mkdir()
    tofu.write_text(TOFU.format(at=tmp_path))
    tofu.chmod(0o755)
    config = TerraformConfig(directory=str(tmp_path), command=("tofu",))
    return Terraform(config, tmp_path / "kept", {"PATH": f"{tofu.parent}:{os.defpath}"})


def test_errors_name_the_executable_and_redact_passwords(
    terraform: Terraform,
) -> None:
    async def test() -> None:
        with pytest.raises(StepFailed, match="tofu plan: no key for pg://…@db"):
            await terraform.plan()

    anyio.run(test)


def test_error_details_go_only_to_a_private_file(terraform: Terraform, tmp_path: Path) -> None:
    with pytest.raises(StepFailed) as error:
        anyio.run(terraform.plan)
    output = tmp_path / "kept/output/terraform.plan.log"
    assert str(error.value).endswith(f"@db on main.tf line 3 (its output is in {output})")
    assert "s3cr3t" in output.read_text()


@pytest.mark.parametrize("written", [True, False])
def test_existing_lock_file_is_not_modified(
    terraform: Terraform, tmp_path: Path, written: bool
) -> None:
    """Regression test: `init` added its platform's checksums, so the next job saw a modified
    folder."""
    if written:
        (tmp_path / ".terraform.lock.hcl").touch()
    anyio.run(terraform.prepare)
    assert ("-lockfile=readonly" in (tmp_path / "calls").read_text()) is written


def test_git_and_backend_environment_variables_are_passed_through(tmp_path: Path) -> None:
    """Otherwise `init` cannot fetch a module over SSH, although it works manually in the same
    job."""
    (tmp_path / "tofu").write_text(f"#!/bin/sh\nenv >{tmp_path}/given")
    (tmp_path / "tofu").chmod(0o755)
    config = TerraformConfig(directory=str(tmp_path), command=(str(tmp_path / "tofu"),))
    mine = {"SSH_AUTH_SOCK": "/agent", "PG_CONN_STR": "pg://db", "TF_CLI_ARGS": "-destroy"}
    anyio.run(Terraform(config, tmp_path / "kept", {"PATH": os.defpath, **mine}).prepare)
    given = (tmp_path / "given").read_text()
    assert [f"{k}={v}\n" in given for k, v in mine.items()] == [True, True, False]


def test_modules_outside_the_folder_are_listed(tmp_path: Path) -> None:
    folder = tmp_path / "envs" / "prod"
    (folder / ".terraform" / "modules").mkdir(parents=True)
    terraform = Terraform(TerraformConfig(directory=str(folder)), tmp_path / "kept", {})
    assert terraform.modules() == ()
    places = (".", "../../modules/etcd", "network", ".terraform/modules/vpc")
    manifest = {"Modules": [{"Key": str(n), "Dir": place} for n, place in enumerate(places)]}
    (folder / ".terraform" / "modules" / "modules.json").write_text(json.dumps(manifest))
    assert terraform.modules() == (tmp_path / "modules" / "etcd",)
