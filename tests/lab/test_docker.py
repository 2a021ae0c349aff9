"""Upgrade a kubeadm node that runs Docker Engine with cri-dockerd."""

import json
import os
import shlex
from pathlib import Path

import pytest

from lab.cluster import Lab
from lab.kubeadm.docker import BINARIES
from pawl.core.adapters.hosts.runtimes.images import EXTRACT
from support.lab.discovery import initialized_pawl
from support.lab.health import wait_until_healthy
from support.lab.kubeadm import KUBECTL
from support.lab.machines import LabMaker, ssh
from support.versions import NEW, OLD


@pytest.fixture(scope="module")
def lab(lab_maker: LabMaker) -> Lab:
    directory = Path(os.environ.get("PAWL_TEST_DOCKER", "")).resolve()
    assert all((directory / name).is_file() for name in BINARIES), (
        f"Set PAWL_TEST_DOCKER to a directory that contains {', '.join(BINARIES)}."
    )
    lab = lab_maker("docker", layout="kubeadm", kubernetes=OLD, workers=0, docker=str(directory))
    ssh(lab, "cp-1", "rm -f /etc/crictl.yaml")  # Few hosts have it.
    return lab


def extract(lab: Lab, name: str, change: str) -> str:
    """Import an image with one binary after running `change` in it, and extract that binary."""
    create = f"cd $(mktemp -d); mkdir -p usr/local/bin; echo released >usr/local/bin/etcd; {change}"
    ssh(lab, "cp-1", f"{create}; tar -c . | docker import - lab.test/{name}:1")
    words = (f"lab.test/{name}:1", "etcd", f"/tmp/{name}", "", "etcd", "etcdutl")
    return ssh(lab, "cp-1", shlex.join(["sh", "-c", EXTRACT, "sh", *words]), "2>&1; echo $?")


def test_binary_is_extracted_from_a_docker_image(lab: Lab) -> None:
    assert extract(lab, "plain", "true").split() == ["etcdutl", "0"]
    image_id = ssh(lab, "cp-1", "docker images -q --no-trunc lab.test/plain:1")
    assert ssh(lab, "cp-1", "cat /tmp/plain/etcd /tmp/plain/.image").split() == [
        "released",
        image_id,
    ]


def test_image_that_may_run_another_binary_is_rejected(lab: Lab) -> None:
    assert "it contains /usr/etcd" in extract(lab, "linked", "ln -s /bin/sh usr/etcd")
    assert "pawl-image" not in ssh(lab, "cp-1", "docker ps -a; ls /var/tmp")


def test_node_with_docker_is_upgraded(lab: Lab, tmp_path: Path) -> None:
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
