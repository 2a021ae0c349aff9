"""Upgrade a kubeadm cluster from `pawl init`, with a killed pawl, a partition and a bad image."""

from pathlib import Path

import anyio
import pytest
from anyio.from_thread import start_blocking_portal

from lab.artifacts import lab_store
from lab.chaos import Chaos
from lab.cluster import Lab
from lab.kubeadm import registry
from lab.kubeadm.mirror import ROOT
from lab.kubeadm.releases import default_etcd
from support import hardening
from support.lab.campaign import checker
from support.lab.campaign.runner import lab_clients
from support.lab.campaign.schedule import HOSTS
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import NEW as NEW_ETCD
from support.lab.fault_injection import Cluster, upgrade_order
from support.lab.health import wait_until_healthy
from support.lab.journal_checks import may_fail
from support.lab.kubeadm import PROBES, assert_killed_upgrade_resumes, images
from support.lab.machines import LabMaker, ssh
from support.lab.operations import ListedPlan
from support.lab.pawl_process import Event, PawlRun
from support.versions import NEW, OLD


@pytest.fixture(scope="module")
def lab(lab_maker: LabMaker) -> Lab:
    """Return a cluster whose node cp-2 is hardened. pawl is killed while it upgrades that node."""
    lab = lab_maker(
        "resume",
        layout="kubeadm",
        kubernetes=OLD,
        etcd="3.6.8" if default_etcd(OLD) == NEW_ETCD else default_etcd(OLD),
        etcd_to=("3.6",),
        control_planes=3,
        workers=2,
    )
    ssh(lab, "cp-2", hardening.LAB_MACHINE)
    return lab


@pytest.fixture(scope="module")
def upgrades() -> list[ListedPlan]:
    """Return the upgrades that this module's tests have completed."""
    return []


def test_killed_upgrade_resumes_without_losing_writes_or_requests(
    lab: Lab, tmp_path: Path, upgrades: list[ListedPlan]
) -> None:
    """Each etcd member restarts with its kubelet. The fault suites cover etcd upgrades."""
    cluster = Cluster(lab, tmp_path)
    pawl = initialized_pawl(
        lab,
        tmp_path,
        policy={"limits": {"min_api_servers": 2}},
        load_balancer={"drain_timeout": 4},
        probes=PROBES,
    )
    upgrades.append(assert_killed_upgrade_resumes(cluster, pawl, NEW, etcd="keep"))
    assert images(cluster, "kube-system", "k8s-app=kube-proxy") == {f"kube-proxy:v{NEW}"}


def test_plan_lists_every_changing_host_command(upgrades: list[ListedPlan]) -> None:
    assert upgrades, "this test needs the upgrade of the previous one"
    upgrades[0].assert_covers_run()


def publish_bad_etcd_image(cluster: Cluster) -> None:
    """Serve an etcd image with the real binaries, and a file that blocks a volume mount."""
    mirror = next(m.name for m in cluster.lab.dir.machines() if m.role == "mirror")
    etcd = anyio.run(lab_store().resolver.fetch, "etcd", NEW_ETCD)
    files = {f"{registry.BIN}/{file.name}": file.path for file in etcd.files}
    root = Path(f"/proc/{cluster.lab.machine(mirror).leader()}/root", ROOT, "images")
    registry.publish(root, f"etcd:{NEW_ETCD}-0", files | {"/etc/kubernetes": Path("/dev/null")})


def test_step_waits_for_a_partition_and_rolls_back_a_bad_image(lab: Lab, tmp_path: Path) -> None:
    cluster, clients = Cluster(lab, tmp_path), lab_clients(lab)
    publish_bad_etcd_image(cluster)
    pawl = initialized_pawl(lab, tmp_path)
    before = cluster.etcd_versions()
    pawl.plan("--only", "etcd", "--etcd", NEW_ETCD)
    host = upgrade_order(pawl)[0]
    may_fail(f"/upgrade/{host}")

    def has_rejoined(event: Event) -> bool:
        return (event["event"], event.get("effect")) == ("effect-done", "enable-balancer")

    with clients.running(), start_blocking_portal() as portal:
        run = PawlRun(pawl, hold=[f"after stop {host}/kube-apiserver"])
        run.until_held()
        follower = min(set(HOSTS) - {host, cluster.leader()})
        partition = Chaos(lab).partition((peer, follower) for peer in HOSTS if peer != follower)
        with portal.wrap_async_context_manager(partition):
            run.go()
            run.until(has_rejoined)
            assert f"{host}/etcd" not in run.done("stop")
        assert run.finish() == 4, run.diagnostics()

    assert f"Rolled back: etcd {before[host]} is running again" in run.why()
    wait_until_healthy(lab)
    assert cluster.etcd_versions() == before
    assert [*checker.lost_writes(clients.acknowledged, clients.stored())] == []
    assert checker.ETCD not in dict(checker.outages(clients.samples))
