"""Fetching, installing and rolling back RPM packages with the real rpm and createrepo_c."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import threading
from importlib import resources
from pathlib import Path

import anyio
import pytest

from pawl.core.adapters.artifacts.catalog import Platform
from pawl.core.adapters.artifacts.factory import artifact_store
from pawl.core.adapters.hosts.runtimes.units import DRY_RUN
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import ArtifactsConfig
from pawl.core.ports.artifacts import Artifact
from support.deb_packages import NAMES, fake_checksums
from support.fake_releases import fake_binary, release_server

OLD, NEW = "1.36.0", "1.37.0"
RPM_ARCH = {"amd64": "x86_64", "arm64": "aarch64"}[Platform.here().arch]
GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
SPEC = """\
%global debug_package %{{nil}}
%global __os_install_post %{{nil}}
%global _build_id_links none
%global _rpmformat 4
Name: {name}
Version: {version}
Release: 150500.{revision}
Summary: a test
License: none
{requires}
%description
A test.
%install
install -D -m 0755 {binary} %{{buildroot}}/usr/bin/{name}
%files
/usr/bin/{name}
"""

pytestmark = pytest.mark.skipif(
    os.geteuid() != 0 or not (shutil.which("rpmbuild") and shutil.which("createrepo_c")),
    reason="needs root, rpm and createrepo-c",
)


def build(place: Path, name: str, version: str, revision: str = "1.1", requires: str = "") -> None:
    """Build an xz-compressed package with a fake binary in the repository `place`."""
    work = place.parent / f"build-{name}-{version}-{revision}"
    work.mkdir(parents=True)
    (work / "binary").write_bytes(fake_binary(name, version))
    fields = {"name": name, "version": version, "revision": revision, "requires": requires}
    (work / "spec").write_text(SPEC.format(binary=work / "binary", **fields))
    defined = {"_topdir": work, "_rpmdir": place, "_binary_payload": "w6.xzdio"}
    options = [word for key, value in defined.items() for word in ("--define", f"{key} {value}")]
    command = ["rpmbuild", "-bb", f"--target={RPM_ARCH}-linux", *options, str(work / "spec")]
    subprocess.run(command, check=True, capture_output=True)


@pytest.fixture(scope="module")
def place(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Create a repository in the pkgs.k8s.io format that contains both releases."""
    place = tmp_path_factory.mktemp("rpm") / "repository"
    for name in NAMES:
        build(place, name, OLD)
        build(place, name, NEW)
    build(place, "kubelet", NEW, revision="1.10")
    subprocess.run(["createrepo_c", "--general-compress-type=gz", str(place)], check=True)
    return place


def fetch(cache: Path, version: str, packages: str) -> Artifact:
    settings = ArtifactsConfig(packages=packages, package_format="rpm")
    environment = {"PAWL_CACHE": str(cache)}
    store = artifact_store(
        settings, kubelet="packages", environment=environment, checksums=fake_checksums
    )
    return anyio.run(store.artifacts.fetch, "kubelet", version)


def test_repository_provides_binaries_and_packages_of_the_newest_revision(
    place: Path, tmp_path: Path
) -> None:
    with release_server(place) as address:
        artifact = fetch(tmp_path / "online", NEW, address)
    names = ["kubeadm", "kubeadm.rpm", "kubectl.rpm", "kubelet", "kubelet.rpm"]
    assert [f.name for f in artifact.files] == names
    assert artifact.file("kubelet").path.read_bytes() == fake_binary("kubelet", NEW)
    newest = next(place.rglob(f"kubelet-{NEW}-150500.1.10.*.rpm")).read_bytes()
    assert artifact.file("kubelet.rpm").sha256 == hashlib.sha256(newest).hexdigest()
    alone = tmp_path / "stick"
    shutil.copytree(next(place.glob(RPM_ARCH)), alone)
    assert fetch(tmp_path / "stick-cache", NEW, str(alone)).files[-1].sha256 == (
        artifact.files[-1].sha256
    )


def test_modified_package_is_rejected(place: Path, tmp_path: Path) -> None:
    copy = shutil.copytree(place, tmp_path / "copy")
    changed = next(copy.rglob(f"kubeadm-{NEW}-*.rpm"))
    changed.write_bytes(changed.read_bytes() + b"\n")
    with pytest.raises(ArtifactError, match="SHA-256"):
        fetch(tmp_path / "cache", NEW, str(copy))


class Machine:
    """An empty RPM root with its own /etc."""

    def __init__(self, at: Path, place: Path) -> None:
        self.at = at
        for directory in ("root", "bin", "etc", OLD, NEW):
            (at / directory).mkdir(parents=True)
        (at / "bin/systemctl").write_text("#!/bin/sh\n")
        (at / "bin/rpm").write_text(
            f'#!/bin/sh\nexec {shutil.which("rpm")} --root {at}/root --dbpath /var/lib/rpm "$@"\n'
        )
        for name in ("systemctl", "rpm"):
            (at / "bin" / name).chmod(0o755)
        self.mounts = f"mount --bind {at}/etc /etc"
        self.environment = {**os.environ, "PATH": f"{at}/bin:{os.environ['PATH']}"}
        for version in (OLD, NEW):
            for name in NAMES:
                source = next(place.rglob(f"{name}-{version}-150500.1.1.*.rpm"))
                shutil.copy(source, at / version / f"{name}.rpm")

    def run(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Run a command with this root's /etc mounted."""
        inside = f'{self.mounts} && exec "$@"'
        return subprocess.run(
            ["unshare", "-m", "sh", "-c", inside, "sh", *words],
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
        )

    def dry_run(self, version: str) -> str:
        """Return the cause for which staging rejects a release, or ""."""
        args = [str(self.at / "var/epoch"), "5", "5", "", "try-packages", DRY_RUN]
        done = self.run("sh", GUARD, *args, str(self.at / version))
        assert done.returncode == 0, done.stderr
        return done.stdout

    def install(self, version: str) -> subprocess.CompletedProcess[str]:
        """Install all packages of a release with the guard script, as pawl does."""
        files = sorted((self.at / version).glob("*.rpm"))
        checksums = "".join(
            f"{hashlib.sha256(f.read_bytes()).hexdigest()}  {f.name}\n" for f in files
        )
        args = [str(self.at / "var/epoch"), "5", "5", "", "package", str(self.at / version)]
        return self.run("sh", GUARD, *args, *(f.name for f in files), stdin=checksums)


TOML = """\
version = "1.0"

[[packages]]
name = "vim"
[[packages.conditions]]
key = "evr"
comparator = "="
value = "9.0-1"

[[packages]]
name = "kubelet"
comment = "Added by 'versionlock add' command"
[[packages.conditions]]
key = "evr"
comparator = "="
value = "{}-150500.1.1"
[[packages.conditions]]
key = "arch"
comparator = "="
value = "x86_64"

[[packages]]
name = "zsh"
[[packages.conditions]]
key = "evr"
comparator = "="
value = "5.9-1"
"""


@pytest.mark.parametrize(
    ("file", "locks"),
    [
        ("dnf/plugins/versionlock.list", "# ours\nkubelet-0:{}-150500.1.1.*\nvim-2:9.0-1.*\n"),
        ("yum/lists/ours", "# ours\n0:kubelet-{}-150500.1.1.*\n2:vim-9.0-1.*\n"),
        ("dnf/versionlock.toml", TOML),
    ],
)
def test_upgrade_and_rollback_update_the_version_locks(
    place: Path, tmp_path: Path, file: str, locks: str
) -> None:
    """Covers the lock files of dnf, yum (at its configured `locklist`) and dnf5."""
    machine = Machine(tmp_path, place)
    assert (done := machine.install(OLD)).returncode == 0, done.stderr
    plugin = machine.at / "etc/yum/pluginconf.d/versionlock.conf"
    locked = machine.at / "etc" / file
    for each in (plugin, locked):
        each.parent.mkdir(parents=True)
    plugin.write_text("[main]\nenabled = 1\nlocklist = /etc/yum/lists/ours\n")
    locked.write_text(locks.format(OLD))
    for version in (NEW, NEW, OLD):
        assert (done := machine.install(version)).returncode == 0, done.stderr
        installed = machine.run("rpm", "-qa", "--qf", "%{NAME} %{VERSION}\n").stdout
        assert sorted(installed.splitlines()) == [f"{name} {version}" for name in sorted(NAMES)]
        assert (tmp_path / "root/usr/bin/kubelet").read_bytes() == fake_binary("kubelet", version)
        assert locked.read_text() == locks.format(version)


@pytest.mark.parametrize(("held", "ended"), [(0.5, 0), (60.0, 75)])
def test_install_waits_for_another_transaction_up_to_a_timeout(
    place: Path, tmp_path: Path, held: float, ended: int
) -> None:
    machine = Machine(tmp_path, place)
    assert machine.install(OLD).returncode == 0
    with (tmp_path / "root/var/lib/rpm/.rpm.lock").open("r+") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        ends = threading.Timer(held, fcntl.lockf, (lock, fcntl.LOCK_UN))
        ends.start()
        done = machine.install(NEW)
        ends.cancel()
    why = "another package manager is running on the host\n" if ended else ""
    assert (done.returncode, done.stderr) == (ended, why)
    installed = machine.run("rpm", "-q", "--qf", "%{VERSION}", "kubelet").stdout
    assert installed == (OLD if ended else NEW)


@pytest.mark.parametrize("cause", ["", "kubernetes-cni >= 1.9", "more space", "conflicts with"])
def test_dry_run_fails_whenever_the_installation_does(
    place: Path, tmp_path: Path, cause: str
) -> None:
    machine = Machine(tmp_path, place)
    fields = {"kubernetes-cni >= 1.9": f"Requires: {cause}", "conflicts with": "Conflicts: kubectl"}
    build(tmp_path / "other", "kubelet", NEW, requires=fields.get(cause, ""))
    shutil.copy(next((tmp_path / "other").rglob("*.rpm")), machine.at / NEW / "kubelet.rpm")
    if cause == "more space":
        (tmp_path / "root/usr").mkdir()
        machine.mounts += f" && mount -t tmpfs -o size=4k none {tmp_path}/root/usr"
    reported = machine.dry_run(NEW)
    assert (bool(reported), cause in reported) == (bool(cause), True), reported
    assert machine.install(NEW).returncode == (74 if cause else 0)
