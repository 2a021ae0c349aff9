"""A merged change to Terraform variables replaces etcd, control plane and worker machines."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

from lab.versions import ETCD, KUBERNETES
from support.lab.fault_injection import Cluster
from support.lab.forge import Forge
from support.lab.immutable import ImmutableCluster
from support.lab.machines import LabMaker

pytestmark = pytest.mark.conda
OLD, NEW = KUBERNETES["1.33"], KUBERNETES["1.34"]
OLD_ETCD, NEW_ETCD = ETCD["3.5"], ETCD["3.6"]


def output_of(job: subprocess.Popen[str], code: int = 0) -> str:
    text, _ = job.communicate()
    print(text, flush=True)
    assert job.returncode == code
    return text


def acknowledge_release_notes(forge: Forge, comment: str) -> None:
    """Run the commands from a pull request comment and merge the waivers file."""
    commands = re.findall(r"pawl check changelog [^`]* --ack \S+", comment)
    assert commands, "without SSH, the notes about the kubelet need a review"
    assert "add the changed waivers file" in comment
    for command in commands:
        argv = [sys.executable, "-m", *shlex.split(command), "--by=ben", "--note=not affected"]
        subprocess.run(argv, cwd=forge.work, check=True)
    forge.git("add", "envs/dev/.pawl-waivers.yaml")
    forge.git("commit", "--quiet", "--message=dev: acknowledge the release notes", by="ben")
    forge.git("push", "--quiet", "origin", "HEAD:main")


def test_merge_replaces_every_machine_and_survives_a_killed_runner(
    lab_maker: LabMaker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sizes = {"control_planes": 1, "etcd_members": 3, "workers": 1}
    lab = lab_maker("git", layout="immutable", kubernetes=OLD, etcd=OLD_ETCD, **sizes)
    aws, cluster, forge = ImmutableCluster(lab), Cluster(lab, tmp_path), Forge(tmp_path)
    for name, value in aws.account.environment.items():
        monkeypatch.setenv(name, value)
    forge.declare("dev", aws)
    instances, member_ids = aws.instances().keys(), cluster.member_ids()

    forge.merge("dev", NEW, NEW_ETCD)
    acknowledge_release_notes(forge, output_of(forge.job("plan", "envs/dev"), code=2))
    assert "module.web" in output_of(forge.job("plan", "envs/dev"))
    runner = forge.job("apply", "envs/dev", "--no-probe")
    while aws.instances().keys() == instances:
        assert runner.poll() is None, runner.communicate()[0]
        time.sleep(0.5)
    runner.kill()
    runner.communicate()
    assert "smoke" in output_of(forge.job("apply", "envs/dev", "--no-probe"))

    aws.assert_settled(NEW)
    assert not instances & aws.instances().keys()
    assert {m["version"] for m in cluster.members().values()} == {NEW_ETCD}
    assert cluster.member_ids() == member_ids
    aws.account.set_versions(NEW, NEW_ETCD)
    aws.account.tofu("plan", "-detailed-exitcode")  # fails unless the plan is empty
    assert "already runs these versions" in output_of(forge.job("apply", "envs/dev"))
