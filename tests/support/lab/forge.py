"""Manage immutable lab clusters as environments in a Git repository.

The module simulates developers and CI runners for the demo and the lab test of upgrades by pull
request. A bare repository acts as the Git server. Each CI job uses a new checkout, so pawl's and
OpenTofu's state are stored outside of it.
"""

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml

from support.lab.immutable import ImmutableCluster
from support.paths import ROOT

VERSIONS = "versions.auto.tfvars.json"
SMOKE_TEST = """
import json, subprocess, sys
status = subprocess.run([sys.executable, "-m", "pawl", "status", "-o", "json"], capture_output=True)
wanted = json.load(open("versions.auto.tfvars.json"))["kubernetes_version"]
sys.exit({node["kubelet"] for node in json.loads(status.stdout)["nodes"]} != {wanted})
"""
"""An example of a user's verification, which runs after each upgrade."""


class Forge:
    """A Git server (`forge.git`), a developer's clone (`work`) and `state`, all under `at`."""

    def __init__(self, at: Path) -> None:
        self.at, self.work = at, at / "work"
        self._checkouts = 0
        at.mkdir(parents=True, exist_ok=True)
        self.git("init", "--quiet", "--bare", "--initial-branch=main", "forge.git", at=at)
        self.git("init", "--quiet", "--initial-branch=main", "work", at=at)
        self.git("remote", "add", "origin", "../forge.git")
        (self.work / ".gitignore").write_text(".terraform/\n")

    def git(self, *args: str, by: str = "ana", at: Path | None = None) -> str:
        identity = ("-c", f"user.name={by}", "-c", f"user.email={by}@example.org")
        command = ["git", "-C", str(at or self.work), *identity, *args]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def declare(self, name: str, cluster: ImmutableCluster, **overrides: Any) -> None:
        """Merge a new environment with the lab's module and the pawl.yaml from `pawl init`.

        `overrides` overrides sections of that file.
        """
        folder, module = self.work / "envs" / name, cluster.account.module
        shutil.copytree(module, folder, ignore=shutil.ignore_patterns(".terraform*", "*.tfstate*"))
        backend = {"backend": {"local": {"path": str(module / "terraform.tfstate")}}}
        (folder / "backend.tf.json").write_text(json.dumps({"terraform": backend}))
        check = {"name": "smoke", "when": ["after"], "run": [sys.executable, "-c", SMOKE_TEST]}
        (folder / "verify.yaml").write_text(yaml.safe_dump({"pack": name, "checks": [check]}))
        state = self.at / "state" / name
        config = cluster.initialized_pawl(
            folder,
            state=str(state),
            backup={"directory": str(state / "backups")},
            policy={"packs": ["verify.yaml"]},
            **overrides,
        ).config
        config.write_text(
            re.sub(rf"directory: \S+/{module.name}\n", "directory: .\n", config.read_text())
        )
        self.git("add", "--all")
        self.git("commit", "--quiet", f"--message={name}: add the cluster")
        self.git("push", "--quiet", "origin", "HEAD:main")

    def write(self, name: str, kubernetes: str, etcd: str) -> None:
        """Set the environment's versions in the working copy."""
        variables = {"kubernetes_version": kubernetes, "etcd_version": etcd}
        (self.work / "envs" / name / VERSIONS).write_text(json.dumps(variables, indent=2) + "\n")

    def merge(self, name: str, kubernetes: str, etcd: str) -> None:
        """Commit and push new versions, as if a reviewed pull request had been merged."""
        self.write(name, kubernetes, etcd)
        self.git("commit", "--quiet", "--all", f"--message={name}: {kubernetes}", by="ben")
        self.git("push", "--quiet", "origin", "HEAD:main")

    def checkout(self, branch: str = "main") -> Path:
        """Create a new checkout, as a CI runner does for each job, and return its path."""
        self._checkouts += 1
        directory = self.at / f"runner-{self._checkouts}"
        self.git("clone", "--quiet", "forge.git", directory.name, at=self.at)
        self.git("checkout", "--quiet", "--detach", f"origin/{branch}", at=directory)
        return directory

    def job(self, *args: str) -> subprocess.Popen[str]:
        """Start `pawl gitops ARGS` on a runner, in a new checkout of `main`."""
        return subprocess.Popen(
            [sys.executable, "-m", "pawl", "gitops", *args],
            cwd=self.checkout(), env={**os.environ, "PYTHONPATH": f"{ROOT}/src:{ROOT}"}, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )  # fmt: skip
