"""A workstation without the journal repairs a kubeadm cluster that a completed upgrade broke."""

import json
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.cluster import Lab
from lab.probe import wait
from lab.versions import resolve
from lab.workloads import NAMESPACE
from support.lab.discovery import workstation
from support.lab.fault_injection import Cluster, Writer
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, assert_runs, images
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.lab.rescue import CONTROL_PLANE, crashing, webhook_that_needs
from support.lab.service_user import ServiceUser
from support.versions import PREBUILT

OLD, NEW = PREBUILT
MINORS, EARLIER_MINORS = ("1.33", "1.34"), ("1.32", "1.33")
API, MANAGER = "kube-apiserver", "kube-controller-manager"
ROLL_BACK = ("rollback", "--to", OLD, "--yes", "--no-probe")
"""The tests measure the user impact with their own clients."""


def upgrade(pawl: Pawl, version: str) -> None:
    pawl.plan("--to", version, "--etcd", "keep")
    pawl.run()


def create(make: LabMaker, minors: tuple[str, str]) -> Lab:
    shape = {"layout": "kubeadm", "control_planes": 3, "workers": 2}
    return make(f"s{minors[0][2:]}", kubernetes=minors[0], to=minors[1:], **shape)


def upgraded(make: LabMaker, at: Path, minors: tuple[str, str] = MINORS) -> tuple[Cluster, Pawl]:
    """Return a cluster after a completed upgrade, and a workstation that did not run it."""
    lab = create(make, minors)
    upgrade(workstation(lab, at / "first", minors), resolve("kubernetes", minors[1]))
    wait_until_healthy(lab)
    return Cluster(lab, at), workstation(lab, at / "second", minors)


@contextmanager
def without_user_impact(cluster: Cluster) -> Iterator[None]:
    """Fail if an acknowledged write is lost, or a request to the replicated application fails."""
    with Writer(cluster) as writer, ServiceUser(cluster.lab) as user:
        yield
    print(f"{len(writer.acknowledged)} writes, {user.requests['web']} requests", flush=True)
    assert writer.acknowledged
    assert writer.lost() == set()
    assert user.requests["web"]
    assert user.failures["web"] == []


def kubelets(cluster: Cluster) -> dict[str, str]:
    nodes = json.loads(cluster.ssh("cp-1", *KUBECTL, "get", "nodes", "-o", "json"))["items"]
    return {n["metadata"]["name"]: n["status"]["nodeInfo"]["kubeletVersion"][1:] for n in nodes}


def test_all_controller_managers_crash(reused_lab: LabMaker, tmp_path: Path) -> None:
    cluster, pawl = upgraded(reused_lab, tmp_path)
    with crashing(cluster, MANAGER, NEW, *CONTROL_PLANE), without_user_impact(cluster):
        print(pawl(*ROLL_BACK, "--only", "controllers"))
        wait_until_healthy(cluster.lab)
    expected = {f"{MANAGER}:v{OLD}"}
    wait(
        "the mirror pods",
        lambda: images(cluster, "kube-system", f"component={MANAGER}") == expected,
    )


def test_all_api_servers_crash_and_pawl_is_killed(reused_lab: LabMaker, tmp_path: Path) -> None:
    cluster, pawl = upgraded(reused_lab, tmp_path)
    with crashing(cluster, API, NEW, *CONTROL_PLANE), without_user_impact(cluster):
        assert "PAWL-B006" in pawl("rollback", "--to", OLD)
        pawl.digest = pawl.json("rollback", "--to", OLD)["digest"]
        pawl("approve", pawl.digest)
        run = PawlRun(pawl, "--no-probe")
        assert run.kill_at(lambda event: event.get("effect") == "switch"), run.diagnostics()
        print(pawl(*ROLL_BACK))
    assert_runs(cluster, OLD)


@pytest.mark.parametrize(
    "minors", [pytest.param(MINORS, marks=pytest.mark.irreversible), EARLIER_MINORS], ids="-".join
)
def test_webhook_works_only_with_the_old_version(
    minors: tuple[str, str], reused_lab: LabMaker, tmp_path: Path
) -> None:
    cluster, pawl = upgraded(reused_lab, tmp_path, minors)
    create = shlex.join((*KUBECTL, "run", "new", "--image=pawl.lab/web:1", "--dry-run=server"))
    pods = (*KUBECTL, "-n", NAMESPACE, "get", "pods", "-l", "app=web", "-o", "name")
    before = cluster.ssh("cp-1", *pods)
    assert before
    with without_user_impact(cluster), cluster.api_user():
        with webhook_that_needs(cluster, minors[0]):
            wait("the webhook", lambda: "policy.pawl.lab" in cluster.ran("cp-1", create).stderr)
            print(pawl("rollback", "--to", minors[0], "--emulate", "--yes", "--no-probe"))
            cluster.ssh("cp-1", create)
            assert "newer than the emulated version" in pawl.ended("status").stdout
        upgrade(pawl, resolve("kubernetes", minors[1]))
    assert_runs(cluster, resolve("kubernetes", minors[1]))
    assert cluster.ssh("cp-1", *pods) == before, "neither direction needs a drain"


@pytest.mark.irreversible
def test_one_api_server_crashes_and_a_worker_is_off(reused_lab: LabMaker, tmp_path: Path) -> None:
    old, new = (resolve("kubernetes", minor) for minor in EARLIER_MINORS)
    roll_back = ("rollback", "--to", old, "--yes", "--no-probe")
    cluster = Cluster(create(reused_lab, EARLIER_MINORS), tmp_path)
    if set(kubelets(cluster).values()) != {new}:  # The previous test leaves its lab upgraded.
        cluster, _ = upgraded(reused_lab, tmp_path, EARLIER_MINORS)
    cluster.lab.add("worker-3", "worker", versions={"kubernetes": new})
    wait_until_healthy(cluster.lab)
    pawl = workstation(cluster.lab, tmp_path / "third", EARLIER_MINORS)  # It knows the new host.
    cluster.lab.power_off("worker-3")
    is_lost = ("wait", "node/worker-3", "--for=condition=Ready=Unknown", "--timeout=5m")
    with crashing(cluster, API, new, "cp-2"):
        cluster.ssh("cp-1", *KUBECTL, *is_lost)
        with without_user_impact(cluster):
            print(output := pawl(*roll_back, ok=(1,)))  # A skipped node is not a success.
    assert kubelets(cluster) == dict.fromkeys(kubelets(cluster), old) | {"worker-3": new}
    assert "The rollback cordons it" in " ".join(output.split())
    cluster.lab.power_on("worker-3")
    wait_until_healthy(cluster.lab)
    print(pawl(*roll_back))
    assert_runs(cluster, old)
