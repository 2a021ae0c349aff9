"""Upgrade a kubeadm cluster under load, starting from `pawl init`, with pawl killed midway."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from lab.cluster import Lab
from support.lab.discovery import initialized_pawl
from support.lab.fault_injection import Cluster
from support.lab.kubeadm import PROBES, assert_killed_upgrade_resumes, images
from support.versions import NEW, OLD


def test_killed_upgrade_resumes_without_losing_writes_or_requests(
    lab_maker: Callable[..., Lab], tmp_path: Path
) -> None:
    """Each etcd member restarts with its kubelet. The fault suites cover etcd upgrades."""
    lab = lab_maker(
        "resume", layout="kubeadm", kubernetes=OLD, etcd_to=("3.6",), control_planes=3, workers=2
    )
    cluster = Cluster(lab, tmp_path)
    pawl = initialized_pawl(
        lab,
        tmp_path,
        policy={"limits": {"min_api_servers": 2}},
        load_balancer={"drain_timeout": 4},
        probes=PROBES,
    )
    assert_killed_upgrade_resumes(cluster, pawl, NEW, etcd="keep")
    assert images(cluster, "kube-system", "k8s-app=kube-proxy") == {f"kube-proxy:v{NEW}"}
