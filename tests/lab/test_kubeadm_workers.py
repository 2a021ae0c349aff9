"""Upgrade a kubeadm control plane in place, and replace its workers, which run `kubeadm join`."""

import json
from pathlib import Path

from lab.groups import use_groups
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import Cluster
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL, images
from support.lab.machines import LabMaker
from support.lab.service_user import ServiceUser
from support.versions import NEW, OLD


def test_new_workers_join_with_a_bootstrap_token(lab_maker: LabMaker, tmp_path: Path) -> None:
    lab = lab_maker("join", layout="kubeadm", kubernetes=OLD, etcd_to=("3.6",), workers=2)
    cluster, pawl = Cluster(lab, tmp_path), initialized_pawl(lab, tmp_path)
    use_groups(lab, pawl.config, "worker")
    pawl.plan("--to", NEW, "--etcd", "keep")
    with ServiceUser(lab) as services:
        pawl.run()
    assert services.failures["web"] == []

    wait_until_healthy(lab)
    workers = {m.name for m in lab.dir.machines() if m.role == "worker"}
    assert len(workers - {"worker-1", "worker-2"}) == len(workers) == 2
    nodes = json.loads(cluster.ssh("cp-1", *KUBECTL, "get", "nodes", "-o", "json"))["items"]
    versions = {n["metadata"]["name"]: n["status"]["nodeInfo"]["kubeletVersion"] for n in nodes}
    assert versions == dict.fromkeys({"cp-1", *workers}, f"v{NEW}")
    assert images(cluster, "kube-system", "k8s-app=kube-proxy") == {f"kube-proxy:v{NEW}"}
