"""Packages are staged only if the host can install them, as checked by the real dpkg."""

import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.hosts import Connections, Inventory, SshHosts, StaticPods
from pawl.core.model.errors import StepFailed
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.hosts import StagedFile
from support.sshd import SSHD, sshd

CONTROL = """\
Package: {}
Version: 1.37.0-1.1
Architecture: all
Maintainer: pawl <pawl@example.invalid>
Description: a test
Depends: {}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    if not Path(SSHD).exists() or os.geteuid() != 0 or shutil.which("dpkg") is None:
        pytest.skip("needs sshd, dpkg, and root for its logins")
    with sshd(tmp_path_factory.mktemp("sshd")) as config:
        yield config


def package(directory: Path, name: str, depends: str) -> StagedFile:
    tree = directory / name
    (tree / "DEBIAN").mkdir(parents=True)
    (tree / "usr/bin").mkdir(parents=True)
    (tree / "usr/bin" / name).write_text(f"the {name}")
    (tree / "DEBIAN/control").write_text(CONTROL.format(name, depends))
    file = directory / f"{name}.deb"
    subprocess.run(["dpkg-deb", "--build", str(tree), str(file)], check=True, capture_output=True)
    sha256 = hashlib.sha256(file.read_bytes()).hexdigest()
    return StagedFile(name=file.name, path=file, sha256=sha256)


async def stage(server: SshConfig, files: list[StagedFile], base: str) -> dict[str, str]:
    """Stage the packages as the kubelet release, and return the checksums of the staged files."""
    h1 = HostConfig(name="h1", address="127.0.0.1", roles=("worker",))
    layout = LayoutConfig(kind="kubeadm", root=f"{base}/opt", epoch_file=f"{base}/var/epoch")
    connections = Connections(server, Inventory([h1]))
    runtime = StaticPods(SshHosts(connections, layout, TimeoutConfig()), layout, TimeoutConfig())
    try:
        await runtime.stage("h1", "kubelet", "1.37.0", files, 5)
    except StepFailed:
        assert not await runtime.checksums("h1", "kubelet", "1.37.0")
        raise
    finally:
        await connections.aclose()
    return dict(await runtime.checksums("h1", "kubelet", "1.37.0"))


def test_packages_with_satisfied_dependencies_are_staged(server: SshConfig, tmp_path: Path) -> None:
    files = [package(tmp_path, "kubelet", "dpkg, kubectl (>= 1.37)")]
    files += [package(tmp_path, "kubectl", "dpkg")]
    with tempfile.TemporaryDirectory(dir="/dev/shm") as base:
        staged_files = anyio.run(stage, server, files, base)
    assert set(staged_files) == {"kubelet.deb", "kubectl.deb"}


def test_binary_is_extracted_from_its_package_or_else_uploaded(
    server: SshConfig, tmp_path: Path
) -> None:
    """Extracting avoids a second upload that is as large as the package."""
    files = [package(tmp_path, "kubelet", "dpkg")]
    checksums = {
        name: hashlib.sha256(f"the {name}".encode()).hexdigest() for name in ("kubelet", "cni")
    }
    (tmp_path / "there").write_text("the cni")
    files += [
        StagedFile(name="kubelet", path=tmp_path / "nowhere", sha256=checksums["kubelet"]),
        StagedFile(name="cni", path=tmp_path / "there", sha256=checksums["cni"]),
    ]
    with tempfile.TemporaryDirectory(dir="/dev/shm") as base:
        staged_files = anyio.run(stage, server, files, base)
    assert staged_files == checksums | {"kubelet.deb": files[0].sha256}


def test_missing_dependencies_are_reported_and_nothing_is_staged(
    server: SshConfig, tmp_path: Path
) -> None:
    files = [package(tmp_path, "kubelet", "kubernetes-cni (>= 1.9), dpkg (>= 99)")]
    expected = r"cannot be installed on h1: .*kubernetes-cni \(>= 1.9\).*dpkg \(>= 99\).* Fix that"
    with (
        tempfile.TemporaryDirectory(dir="/dev/shm") as base,
        pytest.raises(StepFailed, match=expected),
    ):
        anyio.run(stage, server, files, base)
