"""The replacement for crictl, against a real containerd."""

import base64
import hashlib
import io
import json
import os
import shutil
import subprocess
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.archive import layer
from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.hosts.runtimes import images, pods, static_pods
from pawl.core.planning.rollback.pods import LIST
from support.proxy import refusing_proxy

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("containerd") or bool(shutil.which("crictl")),
    reason="needs root, containerd and no crictl",
)
IMAGE = "mirror.example/etcd:3.6.14-0"
LABELS = {
    "io.cri-containerd.kind": "container",
    "io.kubernetes.pod.namespace": "kube-system",
    "io.kubernetes.pod.name": "etcd-cp-1",
    "io.kubernetes.container.name": "etcd",
}


def run(socket: Path, script: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    path = f"{socket.parent}:{os.environ['PATH']}"
    environment = {**os.environ, "CONTAINERD_ADDRESS": str(socket), "PATH": path}
    argv = ["sh", "-c", script, "sh", *arguments]
    return subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)


def write_image(path: Path) -> None:
    """Write a Docker image archive with one file."""
    content = layer({"/usr/local/bin/etcd": b"etcd"})
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(content).hexdigest()}"]}
    config = {"architecture": Platform.here().arch, "os": "linux", "rootfs": rootfs}
    manifest = [{"Config": "config.json", "RepoTags": [IMAGE], "Layers": ["layer.tar"]}]
    files = {
        "layer.tar": content,
        "config.json": json.dumps(config).encode(),
        "manifest.json": json.dumps(manifest).encode(),
    }
    with tarfile.open(path, "w") as archive:
        for name, data in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))


@pytest.fixture(scope="module")
def proxy() -> Iterator[tuple[str, list[str]]]:
    with refusing_proxy() as running:
        yield running


@pytest.fixture(scope="module")
def socket(
    tmp_path_factory: pytest.TempPathFactory, proxy: tuple[str, list[str]]
) -> Iterator[Path]:
    """Start containerd with a proxy, one image and one container that is not running."""
    root = tmp_path_factory.mktemp("containerd")
    socket = root / "sock"
    (root / "config.toml").write_text(
        f'version = 2\nroot = "{root}/root"\nstate = "{root}/state"\n'
        'disabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n'
        f'[grpc]\naddress = "{socket}"\n'
        '[[plugins."io.containerd.transfer.v1.local".unpack_config]]\n'  # for containerd 2
        f'platform = "linux/{Platform.here().arch}"\nsnapshotter = "native"\n'
    )
    argv = ["containerd", "--config", str(root / "config.toml")]
    environment = {"PATH": os.environ["PATH"], "HTTPS_PROXY": proxy[0], "NO_PROXY": "a, b"}
    with subprocess.Popen(argv, env=environment, stderr=subprocess.DEVNULL) as daemon:
        try:
            (root / "systemctl").write_text(f"#!/bin/sh\necho MainPID={daemon.pid}\n")
            (root / "systemctl").chmod(0o755)
            while not socket.exists():
                assert daemon.poll() is None
                time.sleep(0.05)
            write_image(root / "image.tar")
            labels = [f"--label={key}={value}" for key, value in LABELS.items()]
            for command in (
                ["images", "import", "--snapshotter=native", str(root / "image.tar")],
                ["containers", "create", "--snapshotter=native", *labels, IMAGE, "c1", "etcd"],
            ):
                done = run(socket, 'ctr -n k8s.io "$@"', *command)
                assert done.returncode == 0, done.stderr
            yield socket
        finally:
            daemon.terminate()


def test_containers_and_their_versions_are_listed(socket: Path) -> None:
    listings = [
        run(socket, f"{pods.CRICTL_PRELUDE}crictl {command}").stdout
        for command in (
            "ps -a -o json --label io.kubernetes.pod.namespace=kube-system --name '^(a|etcd)$'",
            "images -o json",
        )
    ]
    seen = pods.RuntimeState(*(base64.b64encode(text.encode()).decode() for text in listings))
    (container,) = seen.of("etcd", "cp-1")
    assert (container.state, container.since > 0) == ("CONTAINER_EXITED", True)
    assert seen.version(container, IMAGE) == "3.6.14"
    running = run(socket, static_pods.RUNNING, "etcd", "etcd-cp-1")
    assert (running.returncode, running.stdout) == (0, "")
    during_restore = run(socket, f"{LIST}list etcd")
    assert (during_restore.returncode, during_restore.stdout) == (0, "")


def test_preloaded_image_needs_no_registry_and_a_missing_one_fails(socket: Path) -> None:
    assert run(socket, images.PULL, IMAGE).returncode == 0
    missing = run(socket, images.PULL, "127.0.0.1:1/coredns:v1.14.6")
    assert missing.returncode != 0
    assert "connection refused" in missing.stderr


def test_image_is_pulled_through_the_proxy_of_containerd(
    socket: Path, proxy: tuple[str, list[str]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("no_proxy", "*")  # The kubelet's pulls ignore the SSH session's settings.
    assert run(socket, images.PULL, "registry.invalid/coredns:v1.14.6").returncode != 0
    assert set(proxy[1]) == {"registry.invalid:443"}


def test_binaries_are_extracted_from_an_image(socket: Path, tmp_path: Path) -> None:
    done = run(socket, images.EXTRACT, IMAGE, "etcd", str(tmp_path), "", "etcd")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "etcd").read_bytes() == b"etcd"
    assert run(socket, images.COMPARE, IMAGE, str(tmp_path), "").stdout == "same\n"


def test_error_names_crictl_on_a_host_without_containerd(tmp_path: Path) -> None:
    done = run(tmp_path / "absent", images.PULL, IMAGE)
    assert done.returncode != 0
    assert "install the cri-tools package" in done.stderr
