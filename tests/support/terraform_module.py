"""Runs the Terraform driver with a real Terraform core and the fake AWS provider."""

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from anyio.lowlevel import checkpoint
from msgspec.structs import replace

from pawl.core.model.actions import PublishTemplate
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.groups import Group, Machine
from pawl.core.model.settings.access import ApiConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.groups import GroupConfig, TerraformGroupConfig
from pawl.infra.group_commands import GroupCommands
from pawl.infra.terraform_cli.driver import TerraformDriver
from pawl.infra.terraform_cli.publish import publish_asg
from pawl.infra.terraform_cli.root_module import RootModule
from pawl.infra.terraform_cli.templates import TerraformTemplates
from support.cluster_states import cluster
from support.paths import FIXTURES

CORE = (sys.executable, str(FIXTURES / "terraform.py"))
TOFU = ("tofu",)
OLD, NEW = "3.5.33", "3.6.14"
ROLES: dict[str, Any] = {"etcd": "etcd", "api": "control-plane", "web": "worker"}
LIFECYCLE = "lifecycle { ignore_changes = [user_data] }"
ROOT_MODULE = """
variable "etcd_version" {}
module "etcd" {
  source       = "./etcd"
  etcd_version = var.etcd_version
}
"""


class Module:
    """A root module in `directory` that calls tests/fixtures/etcd_with_count."""

    def __init__(self, directory: Path, command: tuple[str, ...], **environment: str) -> None:
        self.directory, self.command = directory, command
        self.environment = {**os.environ, "CHECKPOINT_DISABLE": "1", **environment}

    def create(self) -> None:
        if not (self.directory / "etcd").exists():
            shutil.copytree(FIXTURES / "etcd_with_count", self.directory / "etcd")
        (self.directory / "main.tf").write_text(ROOT_MODULE)
        self.set_version(OLD)
        self.run("init")
        self.run("apply", "-auto-approve")

    def set_version(self, version: str) -> None:
        (self.directory / "terraform.tfvars").write_text(f'etcd_version = "{version}"\n')

    def edit(self, old: str, new: str) -> None:
        file = self.directory / "etcd" / "main.tf"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new))

    def run(self, *words: str) -> str:
        """Run Terraform without pawl, and return its output."""
        argv = [*self.command, f"-chdir={self.directory}", *words]
        done = subprocess.run(
            argv, env=self.environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def ids(self, kind: str = "aws_instance", attribute: str = "id") -> list[str]:
        """Return the IDs, or another attribute, of the resources of one type in the state file."""
        state = json.loads((self.directory / "terraform.tfstate").read_text())
        resources = (r for r in state["resources"] if r["type"] == kind)
        return [i["attributes"][attribute] for r in resources for i in r["instances"]]

    def group(self, **settings: Any) -> GroupConfig:
        """Return the etcd group, with other `terraform` settings if given."""
        defaults = {
            "resource": "module.etcd.aws_instance.etcd",
            "command": self.command,
            "variable": "etcd_version",
        }
        config = TerraformGroupConfig(directory=str(self.directory), **defaults | settings)
        return GroupConfig(name="etcd", role="etcd", terraform=config)

    def connect(
        self, *groups: GroupConfig
    ) -> tuple[TerraformDriver, TerraformTemplates, RootModule]:
        """Return the objects of a new pawl process. The driver is that of the first group."""
        config = Config(cluster="t", api=ApiConfig(endpoint="", kubeconfig=""), groups=groups)
        group, work_dir = groups[0], self.directory / "pawl"
        environment = {**self.environment, "TF_CLI_ARGS_plan": "-destroy"}  # must not be passed on
        assert group.terraform
        root = RootModule(group.terraform.root, config, work_dir, environment)
        commands = GroupCommands(group, self.directory, work_dir, os.environ)
        driver = TerraformDriver(group, root, work_dir, commands)
        return driver, TerraformTemplates(config, self.directory, [root], {"etcd": driver}), root

    def driver(self, **settings: Any) -> TerraformDriver:
        return self.connect(self.group(**settings))[0]

    def groups(self, **over: Any) -> list[GroupConfig]:
        """Return the etcd group, and the Auto Scaling groups with other settings if given."""
        settings = {"variable": "release", "value": "v{version}", **over}
        found = {
            n: self.group(resource=f"aws_autoscaling_group.{n}", **settings) for n in ("api", "web")
        }
        return [self.group(), *(replace(g, name=n, role=ROLES[n], asg=n) for n, g in found.items())]

    async def publish(
        self, name: str, version: str, gate: Any = checkpoint, reverts: str = "", **over: Any
    ) -> None:
        _, templates, root = self.connect(*self.groups(**over))
        templates.revert(name, reverts)
        (group,) = [g for g in root.groups if g.name == name]
        await publish_asg(root, group, self.directory / "pawl", version, gate)

    async def problems(self, *names: str, is_rollback: bool = False, **over: Any) -> str:
        """Return the problems of a plan that upgrades the named groups, one on each line. A group
        that is named twice is upgraded twice."""
        actions = []
        for index, name in enumerate(names):
            path = (OLD, NEW, "3.7.0") if name == "etcd" else ("1.30.3", "1.31.4", "1.32.5")
            source, target, *_ = path[names[:index].count(name) :]
            if is_rollback:
                source, target = target, source
            actions.append(
                PublishTemplate(group=name, role=ROLES[name], source=source, target=target)
            )
        driver, templates, _ = self.connect(*self.groups(**over))
        observed = [await driver.describe()]
        for name in ("api", "web"):
            observed.append(
                Group(name=name, role=ROLES[name], size=1, machines=(Machine(id=name, name=name),))
            )
        state = ClusterState(
            cluster="t",
            taken_at=0,
            groups=tuple(observed),
            members=tuple(
                replace(m, host=f"etcd-{n}", version=OLD) for n, m in enumerate(cluster().members)
            ),
            api_servers=(replace(cluster().api_servers[0], host="api", version="1.30.3"),),
            nodes=(replace(cluster().nodes[0], host="web", kubelet="1.30.3"),),
        )
        found = await templates.preview(actions, state)
        return "\n".join(
            f"{name} {p.kind}: {p.message} {p.remedy}" for name in found for p in found[name]
        )


@contextmanager
def applied_module(
    directory: Path, command: tuple[str, ...] = (), **environment: str
) -> Iterator[Module]:
    """Yield an applied module. OpenTofu is the default if it is installed, because it is faster."""
    from support import fake_aws_provider

    server, reattach = fake_aws_provider.serve()
    try:
        command = command or (TOFU if shutil.which(*TOFU) else CORE)
        module = Module(directory, command, TF_REATTACH_PROVIDERS=reattach, **environment)
        module.create()
        yield module
    finally:
        server.stop(None)
