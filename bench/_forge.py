"""Manage lab clusters as environments in a Git repository, using the real Terraform core.

The module simulates developers and CI runners for the demo, the benchmark and the lab test of
upgrades by pull request. A bare repository acts as the Git server. Each CI job uses a new checkout,
so pawl's and Terraform's state are stored outside of it.

Set PAWL_TEST_TERRAFORM=tofu to use a different binary than the core pinned in the lock file.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

ROOT = Path(__file__).resolve().parent.parent
LAB = ROOT / "deploy" / "terraform" / "lab"
TERRAFORM = os.environ.get("PAWL_TEST_TERRAFORM") or (
    f"{sys.executable} {ROOT}/tests/fixtures/terraform.py"
)
COMMANDS = {
    "terraform": f'exec {TERRAFORM} "$@"',
    "pawl": f'PYTHONPATH={ROOT}/src:{ROOT} exec {sys.executable} -m pawl "$@"',
    "pawl-lab": f'PYTHONPATH={ROOT}/src:{ROOT} exec {sys.executable} -m lab "$@"',
}
"""The commands on a developer's PATH: the Terraform core, and this checkout's pawl and lab."""
VERSIONS = "versions.auto.tfvars.json"


class Forge:
    """A Git server (`forge.git`), a developer's clone (`work`) and `state`, all under `at`."""

    def __init__(self, at: Path) -> None:
        self.at, self.work = at, at / "work"
        self.environment = {**os.environ, "PATH": f"{at}/bin:{os.environ['PATH']}"}
        self._checkouts = 0
        (at / "bin").mkdir(parents=True)
        for name, line in COMMANDS.items():
            script = at / "bin" / name
            script.write_text(f"#!/bin/sh\n{line}\n")
            script.chmod(0o755)
        self.git("init", "--quiet", "--bare", "--initial-branch=main", "forge.git", at=at)
        self.git("init", "--quiet", "--initial-branch=main", "work", at=at)
        self.git("remote", "add", "origin", "../forge.git")
        (self.work / ".gitignore").write_text(".terraform/\n")

    def git(self, *args: str, by: str = "ana", at: Path | None = None) -> str:
        identity = ("-c", f"user.name={by}", "-c", f"user.email={by}@example.org")
        command = ["git", "-C", str(at or self.work), *identity, *args]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def declare(
        self,
        name: str,
        config: Path,
        etcd: str,
        module: Path = LAB,
        values: Mapping[str, Any] | None = None,
        **overrides: Any,
    ) -> None:
        """Merge a new environment for the lab cluster whose pawl.yaml is `config`.

        `values` sets the input variables when `module` is not the lab's module. `overrides`
        overrides sections of the environment's pawl.yaml.
        """
        folder, state = self.work / "envs" / name, self.at / "state" / name
        shutil.copytree(module, folder)
        settings = yaml.safe_load(config.read_text())
        settings["policy"]["timeouts"]["read"] = 60  # the few cores are shared with CI and probes
        terraform = {"directory": ".", "environment": ["PAWL_*", "PYTHON*"]}
        settings |= {
            "state": str(state),
            "machines": {"provider": "terraform", "terraform": terraform},
            "gitops": {"replaces": ["etcd"]},
            **overrides,
        }
        (folder / "pawl.yaml").write_text(yaml.safe_dump(settings, sort_keys=False))
        backend = {"backend": {"local": {"path": str(state / "terraform.tfstate")}}}
        (folder / "backend.tf.json").write_text(json.dumps({"terraform": backend}))
        members = {h["name"]: h["address"] for h in settings["hosts"] if "etcd" in h["roles"]}
        variables = values or {"lab": settings["cluster"], "members": members}
        (folder / "cluster.auto.tfvars.json").write_text(json.dumps(variables))
        self.write(name, etcd)
        self.git("add", "--all")
        self.git("commit", "--quiet", f"--message={name}: add a cluster with etcd {etcd}")
        self.git("push", "--quiet", "origin", "HEAD:main")

    def write(self, name: str, etcd: str) -> None:
        """Set the environment's etcd version in the working copy."""
        file = self.work / "envs" / name / VERSIONS
        file.write_text(json.dumps({"etcd": etcd}, indent=2) + "\n")

    def merge(self, name: str, etcd: str) -> None:
        """Commit and push a new etcd version, as if a reviewed pull request had been merged."""
        self.write(name, etcd)
        self.git("commit", "--quiet", "--all", f"--message={name}: etcd {etcd}", by="ben")
        self.git("push", "--quiet", "origin", "HEAD:main")

    def checkout(self, branch: str = "main") -> Path:
        """Create a new checkout, as a CI runner does for each job, and return its path."""
        self._checkouts += 1
        directory = self.at / f"runner-{self._checkouts}"
        self.git("clone", "--quiet", "forge.git", directory.name, at=self.at)
        self.git("checkout", "--quiet", "--detach", f"origin/{branch}", at=directory)
        return directory

    def job(self, *args: str, **options: Any) -> subprocess.Popen[str]:
        """Start `pawl gitops ARGS` on a runner, in a new checkout of `main`."""
        return subprocess.Popen(
            ["pawl", "gitops", *args],
            cwd=self.checkout(), env=self.environment, text=True,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options,
        )  # fmt: skip
