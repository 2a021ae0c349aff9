"""What a merge must do to the machines of a lab, whoever makes them for Terraform."""

from __future__ import annotations

import subprocess
import time

from _forge import Forge
from faulty import NEW, OLD, Cluster


def back_to_old(cluster: Cluster) -> None:
    """Machines of which each was made with the version that it runs."""
    cluster.etcd_all(OLD)
    for machine in cluster.lab.dir.machines():
        if machine.has_etcd and machine.versions["etcd"] != OLD:  # it went back in place
            cluster.lab.replace(machine.name, versions={"etcd": OLD})
            cluster.members()


def said(job: subprocess.Popen[str]) -> str:
    """What a job says that ends well."""
    text, _ = job.communicate()
    assert job.returncode == 0, text
    return text


def rolls_each_once(cluster: Cluster, forge: Forge) -> None:
    """A merge makes each member of `dev` anew on its data, and a killed runner costs nothing. The
    environment was declared with OLD."""
    before = {m.name: m.identity for m in cluster.lab.dir.machines()}
    assert "already runs these versions" in said(forge.job("apply", "envs/dev"))
    assert before == {m.name: m.identity for m in cluster.lab.dir.machines()}, "adopted as it is"
    ids = {h: m["member_id"] for h, m in cluster.members().items()}

    forge.merge("dev", NEW)
    assert "/swap/" in said(forge.job("plan", "envs/dev"))
    runner = forge.job("apply", "envs/dev")
    making = forge.at / "state" / "dev" / "terraform" / "machine"
    while not (making.exists() and making.read_text()):
        assert runner.poll() is None, runner.communicate()[0]
        time.sleep(0.1)
    first = making.read_text()
    runner.kill()
    runner.communicate()
    said(forge.job("apply", "envs/dev"))

    members = cluster.members()
    assert {m["version"] for m in members.values()} == {NEW}
    assert {h: m["member_id"] for h, m in members.items()} == ids
    now = {m.name: m for m in cluster.lab.dir.machines()}
    assert {n for n in now if now[n].identity != before[n]} == set(cluster.hosts())
    assert all(now[host].epoch >= 1 for host in cluster.hosts()), "born with their operator's epoch"
    assert first in cluster.hosts()
    assert "already runs these versions" in said(forge.job("apply", "envs/dev"))
