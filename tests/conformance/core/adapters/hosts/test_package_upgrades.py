"""Planning, staging, installing and rolling back packages over SSH, with real dpkg, apt and rpm.

The host is hardened: pawl uses sudo with umask 077, and the temporary directories are noexec.
"""

import os
import shutil
import subprocess
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.hosts import Connections, Inventory, SshHosts, StaticPods, reader
from pawl.core.engine.checksums import collect_checksums
from pawl.core.model.actions import StageBinaries
from pawl.core.model.binaries import Binaries
from pawl.core.model.errors import ArtifactError
from pawl.core.model.facts.cluster import ClusterState, Host, Installed
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.model.settings.access import SshConfig
from pawl.core.model.settings.artifacts import ArtifactsConfig, PackageFormat
from pawl.core.model.settings.layout import LayoutConfig
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.hosts import HostRelease, StagedFile
from pawl.core.preflight.checks.packages import unverified_packages
from support import hardening
from support.deb_packages import NAMES, index
from support.fake_releases import fake_binary, release_server
from support.signing import Signer
from support.sshd import sshd

pytestmark = [
    pytest.mark.anyio,
    pytest.mark.skipif(
        os.geteuid() != 0 or not (shutil.which("rpmbuild") and shutil.which("createrepo_c")),
        reason="needs root, rpm and createrepo-c",
    ),
]

OLD, NEW = "1.29.15", "1.30.14"
ARCH = Platform.here().arch
ISOLATE = """
[ "$(readlink /proc/self/ns/mnt)" != "$1" ]
umask 022
for path in /var/lib/dpkg /var/log /etc/apt /opt; do mount -t tmpfs tmpfs $path; done
mkdir /opt/upper /opt/work /var/lib/dpkg/info /var/lib/dpkg/updates
touch /var/lib/dpkg/status
mount -t overlay -o lowerdir=/usr/bin,upperdir=/opt/upper,workdir=/opt/work none /usr/bin
printf '#!/bin/sh\\nexec /usr/bin/rpm --dbpath /opt/rpm "$@"' >/mnt/sshd-bin/rpm
chmod +x /mnt/sshd-bin/rpm
"""
"""Gives sshd's mount namespace empty package databases and a private /usr/bin."""
PRIVATE_ETC = """
mkdir -p /opt/etc/yum.repos.d /opt/etc-work
for path in $(findmnt -rno TARGET | grep ^/etc/); do cp -a --parents "$path" /opt; done
mount -t overlay -o lowerdir=/etc,upperdir=/opt/etc,workdir=/opt/etc-work none /etc
"""
"""Adds /etc/yum.repos.d in that namespace, and keeps the files that are mounted in /etc."""


def build(into: Path, kind: str, name: str, version: str, *depends: str) -> None:
    """Build a zstd package. `depends` has entries such as "cri-tools >= 1.30.0"."""
    tree = into.parent / f"build-{name}-{version}"
    binary = tree / "usr/bin" / name
    for directory in (binary.parent, tree / "DEBIAN", into / ARCH):
        directory.mkdir(parents=True, exist_ok=True)
    script = f"#!/bin/sh\necho Kubernetes v{version}\n".encode()
    binary.write_bytes(fake_binary(name, version) if version == NEW else script)
    binary.chmod(0o755)
    if kind == "deb":
        relations = ", ".join(f"{entry.replace(' ', ' (', 1)})" for entry in depends)
        (tree / "DEBIAN/control").write_text(
            f"Package: {name}\nVersion: {version}-1\nArchitecture: {ARCH}\nDepends: {relations}\n"
            "Maintainer: test\nDescription: test\n"
        )
        command = ["dpkg-deb", "-Zzstd", "-b", str(tree), str(into / ARCH)]
    else:
        (tree / "spec").write_text(
            f"Name: {name}\nVersion: {version}\nRelease: 1\nSummary: test\nLicense: none\n"
            + "".join(f"Requires: {entry}\n" for entry in depends)
            + f"AutoReqProv: no\n%description\n%install\ncp -r {tree}/usr %{{buildroot}}\n"
            "%files\n/usr/bin/*\n"
        )
        macros = [f"_topdir {tree}", f"_rpmdir {into}", "_binary_payload w3.zstdio"]
        macros += ["__os_install_post %{nil}", "_build_id_links none", "_rpmformat 4"]
        command = ["rpmbuild", "-bb", *(f"-D{macro}" for macro in macros), str(tree / "spec")]
    subprocess.run(command, check=True, capture_output=True)


def write_index(repository: Path, kind: str) -> None:
    if kind == "deb":
        index(repository)
    else:
        subprocess.run(["createrepo_c", "--general-compress-type=xz", repository], check=True)


@pytest.fixture(scope="module", params=["deb", "rpm"])
def packages(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a directory that is named for its format, with the host's packages and the 1.30
    repository. There is no 1.29 repository."""
    kind: str = request.param
    root = tmp_path_factory.mktemp("packages") / kind
    for name in (*NAMES, "cri-tools", "kubernetes-cni", "libbase"):
        build(root / "installed", kind, name, OLD)
    for package in (
        ("kubelet", NEW, "kubernetes-cni >= 1.2.0", "libbase >= 1"),
        ("kubeadm", NEW, "cri-tools >= 1.30.0"),
        ("kubectl", NEW),
        ("cri-tools", "1.30.1", "cri-helper >= 1"),
        *((name, "2.0") for name in ("cri-helper", "kubernetes-cni", "libbase")),
    ):
        build(root / "1.30", kind, *package)
    write_index(root / "1.30", kind)
    return root


class Node:
    """A host with the old packages, and the adapters that upgrade it."""

    def __init__(self, ssh: SshConfig, kind: PackageFormat, url: str, directory: Path) -> None:
        self.kind, self.repository, self._cache = kind, directory / "web/1.30", directory / "cache"
        self._settings = ArtifactsConfig(packages=f"{url}/{{minor}}", package_format=kind)
        host = HostConfig(name="h1", address="127.0.0.1", roles=("worker",))
        self.layout = LayoutConfig(kind="kubeadm", epoch_file="/opt/state/epoch")
        timeouts = TimeoutConfig(read=60)
        self.hosts = SshHosts(Connections(ssh, Inventory([host])), self.layout, timeouts)
        self.runtime = StaticPods(self.hosts, self.layout, timeouts)

    def artifacts(self) -> Artifacts:
        environment = {"PAWL_CACHE": str(self._cache)}
        return artifact_store(
            self._settings, kubelet="packages", environment=environment, checksums=lambda *_: None
        ).artifacts

    async def run(self, *, deb: str, rpm: str = "") -> str:
        script = rpm if rpm and self.kind == "rpm" else deb
        return await self.hosts.run("h1", ["sh", "-ec", script])

    async def pin(self) -> tuple[Binaries, ...]:
        """Return the checksums of the old and the new release, as `pawl plan` collects them."""
        kubelet = Installed(component="kubelet", selected_version=OLD)
        host = Host(name="h1", address="", roles=("worker",), reachable=True, installed=(kubelet,))
        state = ClusterState(cluster="test", taken_at=0.0, hosts=(host,))
        action = StageBinaries(host="h1", component="kubelet", version=NEW)
        plan = Plan(
            cluster="test",
            target=Target(kubernetes=NEW),
            source=Source(taken_at=0.0, fingerprint="", versions={}),
            steps=(Step(id="stage", phase="nodes", action=action, why=""),),
        )
        return (await collect_checksums(plan, state, self.artifacts(), self.runtime))[1]

    async def files(self, row: Binaries) -> list[StagedFile]:
        return [
            StagedFile(name=f.name, path=f.path, sha256=f.sha256, download=f.download, size=f.size)
            for f in (await self.artifacts().fetch("kubelet", row.version)).files
            if f.name in row.files
        ]

    async def reported_version(self) -> str:
        words = ["/opt/pawl", "/none", "", "no", "", "", "", "kubelet", "kubelet.service"]
        argv = ["sh", "-c", reader.SCRIPT, "sh", *words, "", "package"]
        output = await self.hosts.run("h1", argv)
        return output.partition("kubelet-package\t")[2].split()[0].removesuffix("-1")


@pytest.fixture
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SshConfig]:
    with sshd(tmp_path_factory.mktemp("sshd"), user="ops") as config:
        yield config


@pytest.fixture
async def node(server: SshConfig, packages: Path, tmp_path: Path) -> AsyncIterator[Node]:
    shutil.copytree(packages / "1.30", tmp_path / "web/1.30")
    with release_server(tmp_path / "web") as url:
        node = Node(server, "deb" if packages.name == "deb" else "rpm", url, tmp_path)
        own_namespace = str(Path("/proc/self/ns/mnt").readlink())
        await node.hosts.run("h1", ["sh", "-ec", ISOLATE, "sh", own_namespace])
        await node.run(deb=f"mkdir /opt/state; set -- /opt/state; {hardening.MOUNTS}")
        files = f"{packages}/installed/*/*"
        await node.run(deb=f"dpkg -i {files}; apt-mark hold cri-tools", rpm=f"rpm -i {files}")
        yield node
        await node.hosts.connections.aclose()


async def test_packages_need_a_signature_that_the_host_trusts(node: Node, tmp_path: Path) -> None:
    async def unverified() -> list[str]:
        return [finding.subject for finding in unverified_packages(await node.pin())]

    assert await unverified() == [f"kubelet {NEW}"]
    signer = Signer(tmp_path / "gpg", kind="rsa2048")
    try:
        if node.kind == "deb":
            signer.signs(node.repository)
        else:
            signer.signs_packages(*node.repository.glob("*/*.rpm"))
            write_index(node.repository, "rpm")
    finally:
        signer.leaves()
    assert await unverified() == [f"kubelet {NEW}"]
    if node.kind == "rpm":  # dnf would import this key, although rpm does not have it yet.
        await node.run(deb=PRIVATE_ETC)
        keys = f"gpgkey=file:///none\n  file://{signer.text}"
        await node.run(deb=f"echo '[k]\n{keys}' >/etc/yum.repos.d/k.repo")
        assert await unverified() == []
        await node.run(deb="! rpm -q gpg-pubkey && rm /etc/yum.repos.d/k.repo")
        assert await unverified() == [f"kubelet {NEW}"]
    await node.run(
        deb=f"install -m 644 {signer.text} /etc/apt/key.asc; "
        "echo 'deb [signed-by=/etc/apt/key.asc] file:/none /' >/etc/apt/sources.list",
        rpm=f"rpm --import {signer.text}",
    )
    assert await unverified() == []


async def test_upgrade_installs_needed_dependencies_and_rolls_back_without_the_old_packages(
    node: Node,
) -> None:
    old, new = await node.pin()
    assert (old.withdrawn, set(old.files)) == (True, set(NAMES))
    assert {name.partition(".")[0] for name in new.files} == {*NAMES, "cri-tools", "cri-helper"}
    assert not new.missing_dependencies
    # Without local copies, the host must download the packages and extract the binaries itself.
    downloads = [replace(f, path=Path("/nonexistent")) for f in await node.files(new)]
    await node.runtime.stage("h1", "kubelet", NEW, downloads, 5)
    saved = [StagedFile(name=name, path=None, sha256=sha256) for name, sha256 in old.files.items()]
    await node.runtime.stage("h1", "kubelet", OLD, saved, 5)
    for row in (new, old):
        release = HostRelease(component="kubelet", version=row.version, files=row.files)
        await node.runtime.switch("h1", release, 5)
        assert await node.reported_version() == row.version
    versions = await node.run(deb="kubeadm; cri-tools; kubernetes-cni")
    assert versions.split()[1::2] == [f"v{OLD}", "v1.30.1", f"v{OLD}"]
    await node.run(deb="apt-mark showhold | grep cri-tools", rpm="rpm -Va --nofiles")
    assert await node.run(deb="find /opt/pawl /usr/bin/kube* ! -perm -o=r") == ""
    await node.hosts.remove_staged("h1", "kubelet", NEW, 5)
    await node.run(deb=f"ln -s {OLD} /opt/pawl/kubelet/current")
    await node.hosts.remove_staged("h1", "kubelet", OLD, 5)
    assert (await node.run(deb="ls /opt/pawl/kubelet")).split() == [OLD, "current"]


async def test_missing_dependency_is_reported_until_the_repository_has_it(
    node: Node, packages: Path
) -> None:
    """pawl never installs a library, although the repository has it."""
    await node.run(deb="dpkg -r libbase", rpm="rpm -e libbase")
    next(node.repository.rglob("cri-tools*")).unlink()
    write_index(node.repository, node.kind)
    assert (await node.pin())[1].missing_dependencies == ("cri-tools >= 1.30.0", "libbase >= 1")
    shutil.copytree(packages / "1.30", node.repository, dirs_exist_ok=True)
    assert (await node.pin())[1].missing_dependencies == ("libbase >= 1",)
    await node.run(deb="rm /usr/bin/kubelet")
    with pytest.raises(ArtifactError, match=f"no source has kubelet {OLD}"):
        await node.pin()


async def test_files_are_uploaded_if_the_download_is_modified_or_fails(node: Node) -> None:
    _, new = await node.pin()
    files = await node.files(new)
    package = next(node.repository.rglob("kubeadm*"))
    if node.kind == "deb":
        package.write_bytes(package.read_bytes()[::-1])
    else:
        package.unlink()
    await node.runtime.stage("h1", "kubelet", NEW, files, 5)
    assert await node.runtime.checksums("h1", "kubelet", NEW) == new.files
