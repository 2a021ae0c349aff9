"""Plans and applies the lab's Terraform module with the real Terraform core and fake machines."""

from __future__ import annotations

import json
import os
import shlex
import shutil
from collections.abc import Mapping
from pathlib import Path

import anyio
from _forge import LAB, TERRAFORM

from pawl.core.model.settings.machines import TerraformConfig
from pawl.infra.terraform_cli.command import Terraform
from pawl.infra.terraform_cli.terraform import TerraformMachines
from support.paths import FIXTURES

CORE = tuple(shlex.split(TERRAFORM))
MEMBERS = {"etcd-1": "198.18.0.11", "etcd-2": "198.18.0.12", "etcd-3": "198.18.0.13"}


class TerraformEnvironment:
    """A Terraform root module in `place`, with a log of its requests to the fake lab.

    `more` contains additional environment variables for pawl.
    """

    def __init__(self, place: Path, command: tuple[str, ...] = CORE, **more: str) -> None:
        self.place, self._more = place, more
        self.module = place / "module"
        self.config = TerraformConfig(
            directory=str(self.module), command=command, environment=("LAB_COMMAND", "FAKE_LAB_DIR")
        )

    @property
    def environment(self) -> Mapping[str, str]:
        lab = FIXTURES / "fake_lab.sh"
        return {
            **os.environ,
            "LAB_COMMAND": str(lab),
            "FAKE_LAB_DIR": str(self.place),
            "TMPDIR": str(self.place),
            "TF_CLI_ARGS_plan": "-destroy",  # pawl must not pass this to Terraform
            **self._more,
        }

    def terraform(self) -> Terraform:
        return Terraform(self.config, self.place / "kept", self.environment)

    def machines(self) -> TerraformMachines:
        return TerraformMachines(self.terraform())

    def create_members(self, etcd: str) -> None:
        """Apply the module for the first time, creating three members with the given etcd
        version."""
        shutil.copytree(LAB, self.module)
        self.set_desired_version(etcd)

        async def apply() -> None:
            terraform = self.terraform()
            await terraform.prepare()
            await terraform.plan()
            await terraform.apply()

        anyio.run(apply)
        self.done(forget=True)

    def set_desired_version(self, etcd: str) -> None:
        """Set the desired etcd version in the variables file, as a pull request would."""
        values = {"lab": "none", "members": MEMBERS, "etcd": etcd}
        (self.module / "versions.auto.tfvars.json").write_text(json.dumps(values))

    def done(self, *, forget: bool = False) -> list[str]:
        """Return the operations performed on machines, such as "replace etcd-1 3.6.14 7"."""
        file = self.place / "done"
        lines = file.read_text().splitlines() if file.exists() else []
        if forget:
            file.unlink(missing_ok=True)
        return [line.strip() for line in lines]
