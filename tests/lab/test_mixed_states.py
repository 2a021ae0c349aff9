"""pawl finishes or rolls back an upgrade that kubeadm or the package manager began.

pawl first sees each cluster in its mixed state, through `pawl init`. kubectl confirms the results.
"""

import json
from pathlib import Path

import pytest
import yaml

from lab.kubeadm.node import unpin_etcd
from support.lab.discovery import run_init, with_lab_settings
from support.lab.documented_upgrade import DocumentedUpgrade
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, PROBES, assert_runs, images, kubeadm_config
from support.lab.machines import LabMaker
from support.lab.pawl_process import Pawl, PawlRun
from support.versions import PREBUILT

pytestmark = pytest.mark.irreversible

OLD, NEW = PREBUILT
OLD_ETCD, NEW_ETCD = "3.5.33", "3.6.14"
COREDNS = {OLD: "coredns:v1.12.0", NEW: "coredns:v1.12.1"}
"""From `kubeadm config images list`."""
LAB = {"layout": "kubeadm", "kubernetes": OLD, "to": (NEW,), "workers": 2}
RUN_SECONDS = 3600


def upgrade_with_kubeadm(cluster: Cluster, *names: str) -> None:
    """Upgrade these nodes as the Kubernetes documentation describes."""
    wait_until_healthy(cluster.lab)
    # The lab's mirror lacks kubeadm's default patch release of etcd.
    config = kubeadm_config(cluster)
    config["etcd"]["local"]["imageTag"] = f"{NEW_ETCD}-0"
    patch = json.dumps({"data": {"ClusterConfiguration": yaml.safe_dump(config)}})
    cluster.ssh("cp-1", *KUBECTL, "-n", "kube-system", "patch", "cm/kubeadm-config", "-p", patch)
    procedure = DocumentedUpgrade(cluster.lab.dir.config, NEW)
    for host in procedure.hosts:
        if host.name in names:
            procedure.upgrade(host)
    unpin_etcd(cluster.lab.spec, cluster.lab.pki)
    wait_until_healthy(cluster.lab)


def update_packages(cluster: Cluster) -> None:
    """Install the new packages on every node and restart the kubelets, as an OS update does."""
    wait_until_healthy(cluster.lab)
    procedure = DocumentedUpgrade(cluster.lab.dir.config, NEW)
    for host in procedure.hosts:
        procedure.install_kubeadm(host)
        procedure.install_packages(host, "kubelet", "kubectl")
        procedure.run_on(host, "systemctl daemon-reload && systemctl restart kubelet")
    condition = f"--for=jsonpath={{.status.nodeInfo.kubeletVersion}}=v{NEW}"
    cluster.ssh("cp-1", *KUBECTL, "wait", "nodes", "--all", "--timeout=5m", condition)
    wait_until_healthy(cluster.lab)


def connect(cluster: Cluster, directory: Path) -> Pawl:
    known, _ = run_init(cluster.lab, directory)
    pawl = Pawl(cluster.lab, with_lab_settings(directory, known.artifacts, probes=PROBES))
    pawl.minors = ("1.33", "1.34")
    return pawl


def assert_converged(cluster: Cluster, version: str) -> None:
    assert_runs(cluster, version)
    assert images(cluster, "kube-system", "k8s-app=kube-dns") == {COREDNS[version]}
    assert images(cluster, "kube-system", "component=etcd") == {f"etcd:{NEW_ETCD}-0"}


def assert_changes_nothing(cluster: Cluster, pawl: Pawl, *command: str) -> None:
    query = ("-n", "kube-system", "get", "pods", "-o", "jsonpath={.items[*].metadata.uid}")
    before = pawl.json("runs"), cluster.ssh("cp-1", *KUBECTL, *query)
    print(pawl(*command))
    assert (pawl.json("runs"), cluster.ssh("cp-1", *KUBECTL, *query)) == before


def assert_pawl_finishes(cluster: Cluster, pawl: Pawl) -> None:
    assert images(cluster, "kube-system", "k8s-app=kube-proxy") == {f"kube-proxy:v{OLD}"}
    target = (f"--to={NEW}", f"--release=3.6={NEW_ETCD}")
    pawl.plan(*target)
    run = PawlRun(pawl)
    assert run.finish(RUN_SECONDS) == 0, run.diagnostics()
    assert_converged(cluster, NEW)
    assert_changes_nothing(cluster, pawl, "upgrade", *target, "--yes")


def assert_pawl_rolls_back(cluster: Cluster, pawl: Pawl) -> None:
    assert_converged(cluster, NEW)
    command = ("rollback", "--to", OLD, "--yes")
    print(pawl(*command))
    assert_converged(cluster, OLD)
    assert_changes_nothing(cluster, pawl, *command)


def test_upgrade_of_only_the_first_node_is_finished(reused_lab: LabMaker, tmp_path: Path) -> None:
    cluster = Cluster(reused_lab("first", control_planes=3, **LAB), tmp_path)
    upgrade_with_kubeadm(cluster, "cp-1")
    members = images(cluster, "kube-system", "component=etcd")
    assert members == {f"etcd:{OLD_ETCD}-0", f"etcd:{NEW_ETCD}-0"}
    assert kubeadm_config(cluster)["kubernetesVersion"] == f"v{NEW}"
    assert_pawl_finishes(cluster, connect(cluster, tmp_path))


def test_os_update_of_all_kubelets_is_finished(reused_lab: LabMaker, tmp_path: Path) -> None:
    cluster = Cluster(reused_lab("os", control_planes=1, **LAB), tmp_path)
    update_packages(cluster)
    assert kubeadm_config(cluster)["kubernetesVersion"] == f"v{OLD}"
    assert_pawl_finishes(cluster, connect(cluster, tmp_path))


def test_upgrade_by_kubeadm_is_rolled_back(reused_lab: LabMaker, tmp_path: Path) -> None:
    cluster = Cluster(reused_lab("back", control_planes=1, **LAB), tmp_path)
    upgrade_with_kubeadm(cluster, "cp-1", "worker-1", "worker-2")
    assert_pawl_rolls_back(cluster, connect(cluster, tmp_path))
