"""Creates and accesses the emulated AWS account and the Terraform directory of a lab."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

lazy import boto3

from lab.machines import cgroups
from lab.probe import wait
from lab.store import LabDir, write
from pawl.core.model.errors import PawlError
lazy from lab.immutable import real_provider
lazy from lab.immutable.kops import KopsCluster

REGION = "eu-central-1"
CGROUP = "aws.cloud"
"""The cgroup of the cloud process. The name is not a valid machine name."""
MODULE = Path(__file__).with_name("module")


def copy_module(directory: Path, *, real_provider: bool = False) -> None:
    """Copy the lab's Terraform module for the real provider or its substitute."""
    shutil.copytree(MODULE, directory, dirs_exist_ok=True)
    if real_provider:
        shutil.copy(MODULE.with_name("real_scaling.tf"), directory / "group" / "scaling.tf")


class Account:
    """The AWS account of a lab with the `immutable` layout."""

    def __init__(self, directory: LabDir) -> None:
        self._dir = directory
        self.module = Path(directory.read().root_module or directory.path / "terraform")
        self.call_log = directory.path / "aws-calls.jsonl"
        self.environment_file = directory.path / "cloud.json"

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that connect AWS clients and OpenTofu to this account."""
        return dict(json.loads(self.environment_file.read_text()))

    @property
    def kops(self) -> KopsCluster:
        """The cluster of a lab that kOps creates."""
        return KopsCluster(self._dir.path / "kops", self.environment["AWS_ENDPOINT_URL"], REGION)

    def client(self, service: str) -> Any:
        """Return a boto3 client."""
        session = boto3.Session("lab", "lab", region_name=REGION)
        return session.client(service, endpoint_url=self.environment["AWS_ENDPOINT_URL"])

    def tofu(self, *arguments: str) -> str:
        """Run OpenTofu in the lab's module and return its output. Raises `PawlError` on failure."""
        done = subprocess.run(
            ["tofu", *arguments, "-input=false", "-no-color"],
            cwd=self.module,
            env=os.environ | self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise PawlError(f"`tofu {' '.join(arguments)}` failed:\n{done.stdout}{done.stderr}")
        return done.stdout

    def set_versions(self, kubernetes: str, etcd: str) -> None:
        """Edit the module's input variables without applying them."""
        variables = {"kubernetes_version": kubernetes, "etcd_version": etcd}
        write(self.module / "versions.auto.tfvars.json", json.dumps(variables, indent=2) + "\n")

    def create(self) -> None:
        """Start the cloud process and apply the module. The machines boot in the background."""
        spec = self._dir.read()
        if spec.kops:
            self._start_cloud()
            self.kops.create_for(spec)
            return
        if spec.cloudformation:  # The test creates the stack.
            if not self.environment_file.exists():
                self._start_cloud()
            return
        if not shutil.which("tofu"):
            raise PawlError("the immutable layout needs OpenTofu: install it, with `tofu` in PATH")
        if spec.real_provider:
            real_provider.install()
        if not self.environment_file.exists():
            if not spec.root_module:
                copy_module(self.module, real_provider=spec.real_provider)
                self.set_versions(**spec.versions)
            self._start_cloud()
        if spec.root_module:
            environment = os.environ | self.environment
            command = ["./create", str(spec.network.hosts)]
            subprocess.run(command, cwd=self.module, env=environment, check=True)
        else:
            self.tofu("init")
            self.tofu("apply", "-auto-approve")

    def _start_cloud(self) -> None:
        cgroups.kill(self._dir.name, CGROUP)
        log = self._dir.path / "cloud.log"
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("AWS_")}
        with log.open("ab") as output:
            process = subprocess.Popen(
                [sys.executable, "-m", "lab.immutable.cloud", self._dir.name],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
                env=inherited
                | {"MOTO_EC2_LOAD_DEFAULT_AMIS": "false", "GRPC_ENABLE_FORK_SUPPORT": "0"},
            )
        for file in cgroups.create(self._dir.name, CGROUP, share=4):
            file.write_text(str(process.pid))
        wait("the AWS API", lambda: self.environment_file.exists() or process.poll() is not None)
        if process.poll() is not None:
            raise PawlError(f"the lab's AWS emulator exited; see {log}")
