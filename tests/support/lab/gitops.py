"""Shared assertions for upgrades triggered by a Git merge, independent of the Terraform
provider."""

from __future__ import annotations

import subprocess
import time

from _forge import Forge

from support.lab.fault_injection import NEW, OLD, Cluster


def reset_to_old_version(cluster: Cluster) -> None:
    """Reset the cluster so that every etcd machine was created with OLD and still runs it."""
    cluster.etcd_all(OLD)
    for machine in cluster.lab.dir.machines():
        if machine.has_etcd and machine.versions["etcd"] != OLD:  # was downgraded in place
            cluster.lab.replace(machine.name, versions={"etcd": OLD})
            cluster.members()


def job_output(job: subprocess.Popen[str]) -> str:
    """Wait for a CI job, assert that it succeeded, and return its output."""
    text, _ = job.communicate()
    assert job.returncode == 0, text
    return text


def assert_merge_replaces_each_member(cluster: Cluster, forge: Forge) -> None:
    """Assert that a merge replaces each etcd member of `dev` and keeps its data.

    The CI runner is killed midway, and the next job must complete the upgrade. The environment must
    have been declared with OLD.
    """
    before = {m.name: m.identity for m in cluster.lab.dir.machines()}
    assert "already runs these versions" in job_output(forge.job("apply", "envs/dev"))
    assert before == {m.name: m.identity for m in cluster.lab.dir.machines()}, "adopted as it is"
    ids = {h: m["member_id"] for h, m in cluster.members().items()}

    forge.merge("dev", NEW)
    assert "/upgrade/" in job_output(forge.job("plan", "envs/dev"))
    runner = forge.job("apply", "envs/dev")
    making = forge.at / "state" / "dev" / "terraform" / "machine"
    while not (making.exists() and making.read_text()):
        assert runner.poll() is None, runner.communicate()[0]
        time.sleep(0.1)
    first = making.read_text()
    runner.kill()
    runner.communicate()
    job_output(forge.job("apply", "envs/dev"))

    members = cluster.members()
    assert {m["version"] for m in members.values()} == {NEW}
    assert {h: m["member_id"] for h, m in members.items()} == ids
    now = {m.name: m for m in cluster.lab.dir.machines()}
    assert {n for n in now if now[n].identity != before[n]} == set(cluster.hosts())
    assert first in cluster.hosts()
    assert "already runs these versions" in job_output(forge.job("apply", "envs/dev"))
