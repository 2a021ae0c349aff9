"""Upgrade a cluster that Kubespray installed, and run `cluster.yml` without editing the inventory.

Set PAWL_TEST_KUBESPRAY to a checkout of Kubespray 2.31.
"""

from functools import partial
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from lab.cluster import Lab
from lab.kubespray.installer import Kubespray
from lab.roles.load_balancer import NODE_PORTS
from lab.versions import ETCD
from support.lab.ecosystem.clients import http_get, traffic
from support.lab.kubespray import (
    KUBECTL,
    NODES,
    deploy,
    initialize,
    provided_checkout,
    wait_for_pods,
)
from support.lab.machines import LabMaker, ssh
from support.lab.pawl_process import PawlRun
from support.versions import NEW, OLD


@pytest.fixture(scope="module")
def kubespray(lab_maker: LabMaker) -> Kubespray:
    checkout = provided_checkout()
    lab = lab_maker("spray", layout="bare", kubernetes=OLD, to=(NEW,), workers=len(NODES))
    installer = Kubespray(lab, checkout)
    installer.install()
    deploy(lab)
    return installer


def managed_state(lab: Lab) -> dict[str, Any]:
    """Return the versions and settings that both pawl and Kubespray change."""

    def get(resource: str, path: str) -> str:
        return ssh(lab, "node-1", KUBECTL, f"-n kube-system get {resource} -o 'jsonpath={path}'")

    commands = (
        "sha256sum /usr/local/bin/kubelet /usr/local/bin/kubeadm /etc/containerd/config.toml",
        "find /etc/kubernetes/manifests -name 'kube-*' | sort | xargs -r cat",
        "systemctl show -p MainPID containerd",
    )
    etcd = "/proc/$(systemctl show --value -p MainPID etcd)/exe --version"
    return {
        **{node: ssh(lab, node, " && ".join(commands)) for node in NODES},
        "etcd": ssh(lab, "node-3", etcd).split()[2],
        "kubelets": get("nodes", "{..kubeletVersion}").split(),
        "kube-proxy": get("ds/kube-proxy", "{..image} {.spec.minReadySeconds}"),
        "kubeadm-config": get("cm/kubeadm-config", "{.data}"),
    }


def test_cluster_playbook_reverts_nothing_after_an_upgrade(
    kubespray: Kubespray, tmp_path: Path
) -> None:
    lab, pawl = kubespray.lab, initialize(kubespray, tmp_path)
    written = yaml.safe_load(pawl.config.read_text())
    assert written["hosts"][-1]["roles"] == ["etcd", "worker"]
    assert written["load_balancer"]["kind"] == "local"
    assert managed_state(lab)["kubelets"] == [f"v{OLD}"] * len(NODES)
    goal = ("--to", NEW, "--etcd", ETCD["3.6"])
    pawl.plan(*goal)
    (plan,) = tmp_path.glob("plan-*.json")
    assert "PAWL-U020" not in plan.read_text()
    assert "group_vars/all/versions.yml" in plan.read_text()

    request = partial(http_get, lab.machine("node-3").address(), "/", NODE_PORTS["web"])
    with traffic({"web": request}) as responses:
        run = PawlRun(pawl)
        run.finish(timeout=3600)
    web = responses["web"]
    (tmp_path / "client.json").write_bytes(msgspec.json.encode(web))
    report = pawl.json("report", ok=(0, 1, 3))
    assert report["outcome"] == "done", run.diagnostics()
    upgraded = managed_state(lab)
    assert (upgraded["etcd"], upgraded["kubelets"]) == (ETCD["3.6"], [f"v{NEW}"] * len(NODES))

    versions = yaml.safe_load(
        (kubespray.inventory.parent / "group_vars/all/versions.yml").read_text()
    )
    assert versions == {"kube_version": NEW, "etcd_version": ETCD["3.6"]}
    assert "kubespray_inventory" not in report
    kubespray.playbook("cluster.yml")
    wait_for_pods(lab)

    assert managed_state(lab) == upgraded
    # upgrade-cluster.yml generates the manifests from this file.
    assert "shutdown-delay-duration" in ssh(
        lab, "node-1", "cat /etc/kubernetes/kubeadm-config.yaml"
    )
    assert web.succeeded
    assert [at for start, end in web.outages() for at in web.failed if start < at < end] == []
    assert report["measured"]["etcd"]["lost"] == 0
    rows = report["applications"]
    assert sum(row["application"] == "clients of api.endpoint" for row in rows) == 2
    failed = {probe["name"]: probe["failed"] for probe in report["measured"]["probes"]}
    assert failed["api reused"] < failed["api endpoint"]
