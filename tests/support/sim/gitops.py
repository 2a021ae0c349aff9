"""A Git repository and Terraform plans for simulated GitOps upgrades."""

import json
import subprocess
from pathlib import Path

from msgspec.structs import replace

from pawl.core.model.settings.gitops import GitopsConfig
from pawl.simulator.cluster import SimCluster, SimSession
from support.terraform_plans import plan_file

OLD, NEW = {"etcd": "3.5.33"}, {"etcd": "3.6.14"}


class Repo:
    """A CI checkout of a repository with the environments dev and prod."""

    def __init__(self, at: Path) -> None:
        self.at = at
        self.git("init", "-q", "-b", "main")
        self.git("config", "user.name", "ana")
        self.git("config", "user.email", "ana@example.org")
        for name in ("dev", "prod"):
            (at / name).mkdir()
        self.commit("two clusters", dev=OLD, prod=OLD)

    def git(self, *words: str) -> str:
        done = subprocess.run(
            ["git", "-C", str(self.at), *words], check=True, capture_output=True, text=True
        )
        return done.stdout

    def write(self, **versions: dict[str, str]) -> None:
        for name, wanted in versions.items():
            self.file(name).write_text(json.dumps({"lab": name, **wanted}))

    def commit(self, message: str, **versions: dict[str, str]) -> None:
        self.write(**versions)
        self.git("add", "-A")
        self.git("commit", "-qm", message)

    def file(self, name: str) -> Path:
        return self.at / name / "versions.auto.tfvars.json"

    def config(self, name: str) -> GitopsConfig:
        return GitopsConfig(versions=str(self.file(name)))

    def session(self, name: str, cluster: SimCluster) -> SimSession:
        session = cluster.session(name)
        session.config = replace(session.config, gitops=self.config(name))
        return session


def simulated_terraform_plan(case: str) -> str:
    """Return a recorded Terraform plan, with the etcd addresses of the simulated cluster."""
    text = plan_file(case).read_text()
    for member in (1, 2, 3):
        text = text.replace(f"10.0.{member}.10", f"198.18.1.{member}")
    return text
