"""Upgrade a kubeadm node that runs Docker Engine with cri-dockerd."""

from __future__ import annotations

import json
import os
from pathlib import Path

from lab.kubeadm.docker import BINARIES
from support.lab.discovery import initialized_pawl
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker, ssh
from support.versions import NEW, OLD


def test_node_with_docker_is_upgraded(lab_maker: LabMaker, tmp_path: Path) -> None:
    directory = Path(os.environ.get("PAWL_TEST_DOCKER", "")).resolve()
    assert all((directory / name).is_file() for name in BINARIES), (
        f"Set PAWL_TEST_DOCKER to a directory that contains {', '.join(BINARIES)}."
    )
    lab = lab_maker("docker", layout="kubeadm", kubernetes=OLD, workers=0, docker=str(directory))
    ssh(lab, "cp-1", "rm -f /etc/crictl.yaml")  # Few hosts have it.
    pawl = initialized_pawl(lab, tmp_path)
    pawl.plan("--to", NEW, "--etcd", "keep", "--single-step")
    pawl("run", pawl.digest, "--no-probe")

    wait_until_healthy(lab)
    node = json.loads(ssh(lab, "cp-1", *KUBECTL, "get node cp-1 -o json"))["status"]["nodeInfo"]
    assert node["containerRuntimeVersion"].startswith("docker://")
    assert node["kubeletVersion"] == f"v{NEW}"
    for name in ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"):
        running = f"docker ps -q --filter ancestor=registry.k8s.io/{name}:v{NEW}"
        assert len(ssh(lab, "cp-1", running).split()) == 1, name
    assert "pawl-image" not in ssh(lab, "cp-1", "docker ps -a; ls /var/tmp")
