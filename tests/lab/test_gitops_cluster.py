"""A merged change to Terraform variables replaces machines, and its revert rolls them back."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

import pytest

from lab.versions import ETCD, KUBERNETES
from support.lab.census import Census, Key, lost_objects, take_census
from support.lab.fault_injection import Cluster, Writer
from support.lab.finding_codes import record_codes
from support.lab.forge import Forge
from support.lab.immutable import ImmutableCluster
from support.lab.machines import LabMaker

pytestmark = pytest.mark.conda
OLD, NEW = KUBERNETES["1.30"], KUBERNETES["1.31"]
OLD_ETCD, NEW_ETCD = ETCD["3.5"], ETCD["3.6"]
MACHINE_RESOURCES = ("nodes", "csinodes.storage.k8s.io")
"""The resources whose objects are replaced together with their machine."""


def output_of(job: subprocess.Popen[str], code: int = 0) -> str:
    text, _ = job.communicate()
    record_codes(text)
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


def kill_at_first_replacement(runner: subprocess.Popen[str], aws: ImmutableCluster) -> None:
    instances = aws.instances().keys()
    while aws.instances().keys() == instances:
        assert runner.poll() is None, runner.communicate()[0]
        time.sleep(0.5)
    runner.kill()
    print(runner.communicate()[0], flush=True)


def test_merge_and_revert_keep_every_write_and_survive_a_killed_runner(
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
    upgrade = forge.git("rev-parse", "HEAD").strip()
    acknowledge_release_notes(forge, output_of(forge.job("plan", "envs/dev"), code=2))
    assert "module.web" in output_of(forge.job("plan", "envs/dev"))
    apply = partial(forge.job, "apply", "envs/dev", "--no-probe")

    def assert_runs(kubernetes: str, etcd: str) -> None:
        aws.assert_settled(kubernetes)
        assert json.load(user.request("GET", "/version"))["gitVersion"] == f"v{kubernetes}"
        assert {m["version"] for m in cluster.members().values()} == {etcd}
        assert cluster.member_ids() == member_ids
        aws.account.set_versions(kubernetes, etcd)
        aws.account.tofu("plan", "-detailed-exitcode")  # fails unless the plan is empty

    def lost_since(census: Census) -> set[Key]:
        lost = lost_objects(census, take_census(user))
        return {key for key in lost if key.resource not in MACHINE_RESOURCES}

    user = cluster.api_user()
    with user, Writer(cluster) as writer:
        kill_at_first_replacement(apply(), aws)
        assert "smoke" in output_of(apply())
        assert_runs(NEW, NEW_ETCD)
        assert not instances & aws.instances().keys()

        shutil.rmtree(tmp_path / "state")  # The next runner has no journal.
        forge.git("revert", "--no-edit", upgrade)
        forge.git("push", "--quiet", "origin", "HEAD:main")
        comment = output_of(forge.job("plan", "envs/dev"))
        assert "**rolls back**" in comment
        census = take_census(user)
        kill_at_first_replacement(apply(), aws)
        output_of(apply())
        assert_runs(OLD, OLD_ETCD)
        assert lost_since(census) == set()
        assert "already runs these versions" in output_of(apply())

        forge.merge("dev", NEW, OLD_ETCD)
        output_of(apply())
        assert_runs(NEW, OLD_ETCD)
        assert lost_since(census) == set()
    assert "Rollback readiness: passed" in comment
    assert "Not checked: rehearsal" not in comment
    assert writer.acknowledged
    assert writer.lost() == set()
    print(f"{len(writer.acknowledged)} writes, {user.requests} API requests, {len(census)} objects")
