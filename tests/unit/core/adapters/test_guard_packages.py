"""Package installation by guard.sh, using the real dpkg in a temporary root."""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import threading
from importlib import resources
from pathlib import Path

import pytest

from pawl.core.adapters.hosts import reader
from pawl.core.adapters.hosts.ssh import INSTALLING

pytestmark = pytest.mark.system

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
CONTROL = """\
Package: {}
Version: {}
Architecture: all
Maintainer: pawl <pawl@example.invalid>
Description: a test
"""


class Machine:
    """A root directory with an empty dpkg database and a systemctl stub that always succeeds."""

    def __init__(self, at: Path) -> None:
        self.at = at
        self.admin = at / "root/var/lib/dpkg"
        for directory in ("updates", "info"):
            (self.admin / directory).mkdir(parents=True)
        (self.admin / "status").touch()
        (at / "bin").mkdir()
        (at / "bin/systemctl").write_text("#!/bin/sh\n")
        (at / "bin/systemctl").chmod(0o755)
        path = f"{at}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
        self.environment = {"PATH": path, "DPKG_ROOT": str(at / "root")}

    def dpkg(self, *words: str, stdin: str = "") -> str:
        result = subprocess.run(
            words, env=self.environment, input=stdin, capture_output=True, text=True, check=True
        )
        return result.stdout

    def package(self, name: str, version: str) -> None:
        """Build and stage a package under the file name that pawl uses."""
        tree = self.at / f"{name}-{version}"
        (tree / "DEBIAN").mkdir(parents=True)
        (tree / "DEBIAN/control").write_text(CONTROL.format(name, version))
        (self.at / version).mkdir(exist_ok=True)
        self.dpkg("dpkg-deb", "--build", str(tree), str(self.at / version / f"{name}.deb"))

    def install(self, version: str) -> subprocess.CompletedProcess[str]:
        """Install all packages of a release through the guard, as pawl does."""
        files = [f.name for f in self.files(version)]
        return self.guard(version, "package", str(self.at / version), *files)

    def files(self, version: str) -> list[Path]:
        return sorted((self.at / version).glob("*.deb"))

    def guard(self, version: str, *order: str) -> subprocess.CompletedProcess[str]:
        """Run a guard command with the checksums of a release."""
        checksums = "".join(
            f"{hashlib.sha256(f.read_bytes()).hexdigest()}  {f.name}\n" for f in self.files(version)
        )
        return subprocess.run(
            ["sh", GUARD, str(self.at / "var/epoch"), "5", "5", "", *order],
            env=self.environment,
            input=checksums,
            capture_output=True,
            text=True,
            check=False,
        )

    def installed(self) -> str:
        return self.dpkg("dpkg-query", "-W", "-f", "${Package} ${Version} ${db:Status-Want}\n")


@pytest.fixture
def machine(tmp_path: Path) -> Machine:
    if os.geteuid() != 0 or shutil.which("dpkg") is None:
        pytest.skip("needs dpkg, and root for it")
    made = Machine(tmp_path)
    for version in ("1.36.0", "1.37.0"):
        for name in ("kubelet", "kubectl"):
            made.package(name, version)
    assert made.install("1.36.0").returncode == 0
    made.dpkg("dpkg", "--set-selections", stdin="kubelet hold\n")
    return made


def test_package_that_was_held_is_held_again(machine: Machine) -> None:
    for version in ("1.37.0", "1.36.0"):
        result = machine.install(version)
        assert result.returncode == 0, result.stderr
        assert machine.installed() == f"kubectl {version} install\nkubelet {version} hold\n"


def test_hold_is_restored_after_an_interrupted_attempt(machine: Machine) -> None:
    good = (machine.at / "1.37.0/kubelet.deb").read_bytes()
    (machine.at / "1.37.0/kubelet.deb").write_bytes(good[:-200])
    result = machine.install("1.37.0")
    assert (result.returncode, "dpkg could not install" in result.stderr) == (74, True)
    machine.dpkg("dpkg", "--set-selections", stdin="kubelet install\n")
    (machine.at / "1.37.0/kubelet.deb").write_bytes(good)
    assert machine.install("1.37.0").returncode == 0
    assert "kubelet 1.37.0 hold\n" in machine.installed()


def test_locked_package_manager_is_a_temporary_failure(machine: Machine) -> None:
    with (machine.admin / "lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        result = machine.install("1.37.0")
    assert (result.returncode, result.stderr) == (
        75,
        "another package manager is running on the host\n",
    )


def test_briefly_locked_package_manager_is_waited_for(machine: Machine) -> None:
    """unattended-upgrades can run for minutes, and the kubelet is already stopped at this point."""
    with (machine.admin / "lock").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        unlock_timer = threading.Timer(0.5, fcntl.lockf, (lock, fcntl.LOCK_UN))
        unlock_timer.start()
        result = machine.install("1.37.0")
        unlock_timer.join()
    assert (result.returncode, result.stderr) == (0, "")
    assert "kubelet 1.37.0 hold\n" in machine.installed()


@pytest.mark.parametrize("file", ["dpkg/lock", "dpkg/lock-frontend", "rpm/.rpm.lock"])
def test_package_lock_holder_is_detected_before_anything_stops(tmp_path: Path, file: str) -> None:
    def reported() -> list[str]:
        result = subprocess.run(
            ["sh", "-c", INSTALLING], capture_output=True, text=True, check=True
        )
        return result.stdout.splitlines()

    (tmp_path / file).parent.mkdir()
    name = Path("/proc/self/comm").read_text().strip()
    with (tmp_path / file).open("w") as lock:
        assert name not in reported()
        fcntl.lockf(lock, fcntl.LOCK_EX)
        assert name in reported()


HOLDS = """
import fcntl, os, sys
lock = open(sys.argv[1], "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
open("/proc/self/comm", "w").write("in-a-container")
os.chroot(sys.argv[2])
print(flush=True)
sys.stdin.read()
"""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, for another root directory")
@pytest.mark.parametrize("contained", [True, False])
def test_package_manager_in_a_container_is_ignored(tmp_path: Path, contained: bool) -> None:
    (tmp_path / "dpkg").mkdir()
    words = [sys.executable, "-c", HOLDS, str(tmp_path / "dpkg/lock")]
    with subprocess.Popen(
        [*words, str(tmp_path) if contained else "/"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()
        reported = subprocess.run(
            ["sh", "-c", INSTALLING], capture_output=True, text=True, check=True
        )
        process.communicate()
    assert ("in-a-container" in reported.stdout.splitlines()) is not contained


def test_partially_installed_kubelet_is_not_reported_as_installed(machine: Machine) -> None:
    """The host crashed during the installation, after which apt would reject every operation."""

    def reported() -> str:
        words = [
            "/none",
            "/none",
            "",
            "no",
            "",
            "",
            "",
            "kubelet",
            "kubelet.service",
            "",
            "package",
        ]
        output = machine.dpkg("sh", "-s", "--", *words, stdin=reader.SCRIPT)
        return next(line for line in output.splitlines() if line.startswith("kubelet-package"))

    assert reported() == "kubelet-package\t1.36.0"
    machine.dpkg("dpkg", "--unpack", str(machine.at / "1.37.0/kubelet.deb"))
    assert reported() == "kubelet-package\t"
    assert machine.install("1.37.0").returncode == 0
    assert reported() == "kubelet-package\t1.37.0"


def test_stopped_kubelet_is_restarted_from_its_old_package(machine: Machine) -> None:
    """The previous process installed the new package and died before starting the kubelet."""
    unit = ("kubelet", "kubelet.service")
    flags, kept = machine.at / "flags", machine.at / "kept"
    kept.write_text("--old")
    flags.symlink_to(kept.name)
    record = (str(machine.at), "1.36.0", str(flags), "")
    assert machine.guard("1.36.0", "stop", *unit, *record).returncode == 0
    kept.write_text("--new")
    assert machine.install("1.37.0").returncode == 0
    result = machine.guard("1.36.0", "recover", *unit)
    assert (result.returncode, result.stderr) == (0, "")
    assert machine.installed() == "kubectl 1.36.0 install\nkubelet 1.36.0 hold\n"
    assert (flags.readlink(), kept.read_text()) == (Path(kept.name), "--old")


def test_staged_package_that_is_a_symbolic_link_is_rejected(
    machine: Machine, tmp_path: Path
) -> None:
    before = machine.installed()
    staged = machine.files("1.37.0")[0]
    staged.symlink_to(staged.rename(tmp_path / "writable-by-others"))
    assert f"{staged} is a symbolic link" in machine.install("1.37.0").stderr
    assert machine.installed() == before
