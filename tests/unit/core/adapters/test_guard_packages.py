"""Package installation by guard.sh and its dry run, using the real dpkg in a temporary root."""

import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterator
from importlib import resources
from pathlib import Path

import pytest

from pawl.core.adapters.hosts import reader
from pawl.core.adapters.hosts.runtimes.units import DRY_RUN
from pawl.core.adapters.hosts.ssh import changed_files, foreign_changes
from support.helm_charts import write_files

pytestmark = pytest.mark.system

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
KUBELET = ("kubelet", "kubelet.service")
CONTROL = """\
Package: {}
Version: {}
Architecture: {}
Maintainer: pawl <pawl@example.invalid>
Description: a test
"""


class Machine:
    """A root directory with an empty dpkg database and a systemctl stub that logs its arguments.

    Commands run in the mount namespace of the process `pid`.
    """

    def __init__(self, at: Path, pid: int) -> None:
        self.at, self._enter = at, ("nsenter", f"--target={pid}", "--mount")
        self.admin = at / "root/var/lib/dpkg"
        for directory in ("updates", "info"):
            (self.admin / directory).mkdir(parents=True)
        (self.admin / "status").touch()
        (at / "bin").mkdir()
        (at / "bin/systemctl").write_text(f'#!/bin/sh\necho "$@" >>{at}/systemctl.log\n')
        (at / "bin/systemctl").chmod(0o755)
        path = f"{at}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
        self.environment = {
            "PATH": path,
            "DPKG_ROOT": str(at / "root"),
            "DPKG_FORCE": "script-chrootless",
        }

    def run(self, *words: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self._enter, *words],
            env=self.environment,
            input=stdin,
            capture_output=True,
            text=True,
            check=False,
            start_new_session=True,
        )

    def dpkg(self, *words: str, stdin: str = "") -> str:
        result = self.run(*words, stdin=stdin)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def package(
        self, name: str, version: str, fields: str = "", *, binary: str = "", arch: str = "all"
    ) -> None:
        """Build and stage a package with one binary, under the file names that pawl uses."""
        tree, binary = self.at / f"{name}-{version}", binary or name
        for directory in (tree / "DEBIAN", tree / "usr/bin", self.at / version):
            directory.mkdir(parents=True, exist_ok=True)
        (tree / "DEBIAN/control").write_text(CONTROL.format(name, version, arch) + fields)
        script = f"#!/bin/sh\necho Kubernetes v{version}\n#{'.' * 100_000}\n"
        for file in (tree / "usr/bin" / binary, self.at / version / binary):
            file.write_text(script)
            file.chmod(0o755)
        target = str(self.at / version / f"{name}.deb")
        self.dpkg("dpkg-deb", "-Znone", "--build", str(tree), target)

    def install(self, version: str) -> subprocess.CompletedProcess[str]:
        """Install all packages of a release through the guard, as pawl does."""
        files = [f.name for f in self.files(version) if f.suffix == ".deb"]
        return self.guard(version, "package", str(self.at / version), *files)

    def files(self, version: str) -> list[Path]:
        return sorted((self.at / version).glob("[!.]*"))

    def guard(self, version: str, *order: str) -> subprocess.CompletedProcess[str]:
        """Run a guard command with the checksums of a release."""
        checksums = "".join(
            f"{hashlib.sha256(f.read_bytes()).hexdigest()}  {f.name}\n" for f in self.files(version)
        )
        argv = ["sh", GUARD, str(self.at / "var/epoch"), "5", "4", "", *order]
        return self.run(*argv, stdin=checksums)

    def stop_kubelet(self) -> None:
        record = (str(self.at), "1.36.0", "", "")
        assert self.guard("1.36.0", "stop", *KUBELET, *record).returncode == 0

    def assert_kubelet_recovers(self) -> None:
        result = self.guard("1.36.0", "recover", *KUBELET)
        assert result.returncode == 0, result.stderr
        self.dpkg("cmp", f"{self.at}/1.36.0/kubelet", f"{self.at}/root/usr/bin/kubelet")
        assert "start --no-block -- kubelet.service" in (self.at / "systemctl.log").read_text()

    def is_kubelet_held(self) -> bool:
        return "Package: kubelet\nStatus: hold " in self.dpkg("cat", str(self.admin / "status"))

    def installed(self) -> str:
        return self.dpkg("dpkg-query", "-W", "-f", "${Package} ${Version} ${db:Status-Want}\n")


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    if os.geteuid() != 0 or shutil.which("dpkg") is None:
        pytest.skip("needs dpkg, and root for it")
    argv = ["unshare", "--mount", "sh", "-c", "echo; read _"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as namespace:
        assert namespace.stdout is not None
        assert namespace.stdout.readline()
        made = Machine(tmp_path, namespace.pid)
        for version in ("1.36.0", "1.37.0"):
            for name in ("kubelet", "kubectl"):
                made.package(name, version)
        assert made.install("1.36.0").returncode == 0
        made.dpkg("dpkg", "--set-selections", stdin="kubelet hold\n")
        yield made


def package_managers() -> list[str]:
    argv = ["sh", GUARD, "/nonexistent", "0", "0", "", "package-managers"]
    return subprocess.check_output(argv, text=True).splitlines()


OTHER = "dpkg -i ../1.0/other.deb"
FULL = "cp -a usr old; mount -t tmpfs -o size=260k none usr; cp -a old/bin usr"
NOEXEC = "mount --bind var var; mount -o remount,bind,noexec var"
HOSTS = {
    # The new kubelet's fields, those of a package `other`, a change to the host, and the cause.
    "ordinary": ("Depends: kubectl (>= 1.37)\n", "", OTHER, ""),
    "missing dependency": ("Depends: conntrack\n", "", "", "conntrack"),
    "old dependency": ("Depends: other (>= 2)\n", "", OTHER, "other"),
    "unconfigured dependency": ("Depends: other\n", "", "dpkg --unpack ../1.0/other.deb", "other"),
    "virtual dependency": ("Depends: cni\n", "Provides: cni\n", OTHER, ""),
    "conflict": ("", "Conflicts: kubelet (>= 1.37)\n", OTHER, "other"),
    "broken package": ("Breaks: other\n", "", OTHER, "other"),
    "unrelated unmet dependency": ("", "Depends: x\n", "dpkg --force-depends -i ../1.0/*.deb", ""),
    "file of another package": ("", "", "dpkg -P kubectl; dpkg -i ../2.0/client.deb", "client"),
    "diverted file": (
        "",
        "",
        "dpkg -P kubectl; dpkg-divert --package client --no-rename /usr/bin/kubectl; "
        "dpkg -i ../2.0/client.deb",
        "",
    ),
    "file without a package": ("", "", "dpkg -P kubectl; touch usr/bin/kubectl", ""),
    "corrupt database": ("", "", "echo garbage >var/lib/dpkg/updates/0000", "updates/0000"),
    "unknown user": ("", "", "echo 'gone root 755 /x' >var/lib/dpkg/statoverride", "gone"),
    "read-only /usr": ("", "", "mount --bind -o ro usr usr", "read-only"),
    "read-only database": ("", "", "mount --bind -o ro var var", "read-only"),
    "full /usr": ("", "", FULL, "too little space"),
    "mounted binary": ("", "", "mount --bind ../1.36.0/kubectl usr/bin/kubectl", "mount point"),
    "noexec /var": ("", "", NOEXEC, ""),
    "noexec /var with a script": (
        "",
        "",
        f"install /bin/true var/lib/dpkg/info/kubelet.prerm; {NOEXEC}",
        "noexec",
    ),
}


@pytest.mark.parametrize("host", HOSTS)
def test_dry_run_fails_whenever_the_installation_does(machine: Machine, host: str) -> None:
    kubelet, other, change, cause = HOSTS[host]
    machine.package("kubelet", "1.37.0", kubelet)
    machine.package("other", "1.0", other)
    machine.package("client", "2.0", binary="kubectl")
    machine.dpkg("sh", "-ec", f'cd "$DPKG_ROOT"; {change}')
    listing = ("find", str(machine.at / "root"), "-printf", "%p %C@\n")
    before = machine.dpkg(*listing)

    dry_run = machine.guard("1.37.0", "try-packages", DRY_RUN, str(machine.at / "1.37.0"))
    assert (dry_run.returncode, bool(dry_run.stdout)) == (0, bool(cause)), dry_run
    assert cause in dry_run.stdout
    assert machine.dpkg(*listing) == before
    assert not [*machine.at.glob(".pawl-*"), *machine.at.glob("1.37.0.*")]

    machine.stop_kubelet()
    assert machine.install("1.37.0").returncode == (74 if cause else 0)
    assert machine.is_kubelet_held()
    machine.assert_kubelet_recovers()
    assert machine.is_kubelet_held()


def test_dry_run_rejects_another_architecture(machine: Machine) -> None:
    machine.package("kubelet", "1.37.0", arch="s390x")
    dry_run = machine.guard("1.37.0", "try-packages", DRY_RUN, str(machine.at / "1.37.0"))
    assert "s390x" in dry_run.stdout


def test_dry_run_runs_no_script_of_a_package(machine: Machine) -> None:
    preinst = machine.at / "kubelet-1.37.0/DEBIAN/preinst"
    preinst.write_text(f"#!/bin/sh\ntouch {machine.at}/ran\n")
    preinst.chmod(0o755)
    machine.package("kubelet", "1.37.0")
    dry_run = machine.guard("1.37.0", "try-packages", DRY_RUN, str(machine.at / "1.37.0"))
    assert (dry_run.stdout, (machine.at / "ran").exists()) == ("", False)
    assert machine.install("1.37.0").returncode == 0
    assert (machine.at / "ran").exists()


def test_kubelet_is_restored_from_its_binary_while_dpkg_is_locked(machine: Machine) -> None:
    machine.stop_kubelet()
    assert machine.install("1.37.0").returncode == 0
    with (machine.admin / "lock-frontend").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        machine.assert_kubelet_recovers()
    assert (machine.at / "1.36.0/.saved").exists(), "facts.sh must report the binary's version"


def test_modified_binary_is_not_restored(machine: Machine) -> None:
    machine.stop_kubelet()
    assert machine.install("1.37.0").returncode == 0
    (machine.at / "1.36.0/kubelet").write_text("modified")
    assert machine.guard("1.36.0", "recover", *KUBELET).returncode == 74
    assert "start" not in (machine.at / "systemctl.log").read_text()


def test_watchdog_restores_a_hold_that_met_a_lock(machine: Machine) -> None:
    """Another package manager starts between the installation and `dpkg --set-selections`."""
    dpkg, armed = machine.at / "bin/dpkg", machine.at / "var/epoch.watchdog"
    real = shutil.which("dpkg")
    dpkg.write_text(
        f'#!/bin/sh\n[ "$1" = --set-selections ] && exec {real} "$@"\n'
        f'mv {machine.admin}/lock-frontend {machine.at}/taken; {real} "$@"\n'
        f"mv {machine.at}/taken {machine.admin}/lock-frontend\n"
    )
    dpkg.chmod(0o755)
    with (machine.admin / "lock-frontend").open("w") as lock:
        fcntl.lockf(lock, fcntl.LOCK_EX)
        assert machine.install("1.37.0").returncode == 75
    assert "kubelet 1.37.0 install\n" in machine.installed()
    armed.touch()
    renewal = machine.dpkg("stat", "-c", "%y", str(armed)).strip()
    machine.guard("1.37.0", "expire", renewal, "999")
    assert "kubelet 1.37.0 hold\n" in machine.installed()


def test_package_that_was_held_is_held_again(machine: Machine) -> None:
    for version in ("1.37.0", "1.36.0"):
        result = machine.install(version)
        assert result.returncode == 0, result.stderr
        assert machine.installed() == f"kubectl {version} install\nkubelet {version} hold\n"


def test_hold_is_restored_after_an_interrupted_attempt(machine: Machine) -> None:
    dpkg = machine.at / "bin/dpkg"
    dpkg.write_text(f'#!/bin/sh\n{shutil.which("dpkg")} "$@"; kill -KILL 0')
    dpkg.chmod(0o755)
    machine.install("1.37.0")
    assert not machine.is_kubelet_held()
    dpkg.unlink()
    assert machine.install("1.37.0").returncode == 0
    assert "kubelet 1.37.0 hold\n" in machine.installed()


@pytest.mark.parametrize("file", ["lock", "lock-frontend"])
def test_locked_package_manager_is_a_temporary_failure(machine: Machine, file: str) -> None:
    with (machine.admin / file).open("w") as lock:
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
    (tmp_path / file).parent.mkdir()
    name = Path("/proc/self/comm").read_text().strip()
    with (tmp_path / file).open("w") as lock:
        assert name not in package_managers()
        fcntl.lockf(lock, fcntl.LOCK_EX)
        assert name in package_managers()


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
        reported = package_managers()
        process.communicate()
    assert ("in-a-container" in reported) is not contained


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


def test_noexec_mounts_are_reported_for_the_plan(machine: Machine) -> None:
    root = f"{machine.at}/root/var/not/created"

    def reported() -> list[str]:
        words = [root, "/none", "", "yes", "", "", "", ""]
        output = machine.dpkg("sh", "-s", "--", *words, stdin=reader.SCRIPT)
        return [line.split("\t")[1] for line in output.splitlines() if line.startswith("noexec")]

    (machine.admin / "info/kubelet.postinst").touch(0o755)
    assert reported() == []
    machine.dpkg("sh", "-ec", f'cd "$DPKG_ROOT"; {NOEXEC}')
    assert reported() == [root, "/var/lib/dpkg"]


@pytest.mark.parametrize("writer", ["pawl", "another tool"])
def test_stopped_kubelet_is_restarted_from_its_old_package(machine: Machine, writer: str) -> None:
    """The previous process installed the new package and died before starting the kubelet."""
    flags, kept = machine.at / "flags", machine.at / "kept"
    kept.write_text("--old")
    flags.symlink_to(kept.name)
    record = (str(machine.at), "1.36.0", str(flags), "")
    assert machine.guard("1.36.0", "stop", *KUBELET, *record).returncode == 0
    sums = [hashlib.sha256(text).hexdigest() for text in (b"--old", b"--new")]
    write = ("sh", GUARD, f"{machine.at}/var/epoch", "5", "4", "", "write", str(flags), *sums)
    machine.dpkg(*write, stdin="--new")
    expected = "--old" if writer == "pawl" else "--rotated"
    if writer != "pawl":
        kept.write_text(expected)
    assert machine.install("1.37.0").returncode == 0
    result = machine.guard("1.36.0", "recover", *KUBELET)
    assert (result.returncode, result.stderr) == (0, "")
    assert machine.installed() == "kubectl 1.36.0 install\nkubelet 1.36.0 hold\n"
    assert (flags.readlink(), kept.read_text()) == (Path(kept.name), expected)
    assert len(foreign_changes("h1", result.stdout)) == (writer != "pawl")


def test_staged_package_that_is_a_symbolic_link_is_rejected(
    machine: Machine, tmp_path: Path
) -> None:
    before = machine.installed()
    staged = machine.files("1.37.0")[0]
    staged.symlink_to(staged.rename(tmp_path / "writable-by-others"))
    assert f"{staged} is a symbolic link" in machine.install("1.37.0").stderr
    assert machine.installed() == before


SHIPPED = (
    "usr/lib/systemd/system/kubelet.service",
    "usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf",
    "etc/containerd/config.toml",
)


def ship_files(machine: Machine, postinst: str = "") -> Path:
    """Install a kubelet package that has the files in `SHIPPED`, and return the host's root."""
    for version in ("1.36.0", "1.37.0"):
        write_files(machine.at / f"kubelet-{version}", dict.fromkeys(SHIPPED, version))
    script = machine.at / "kubelet-1.37.0/DEBIAN/postinst"
    script.write_text(f'#!/bin/sh\ncd "$DPKG_ROOT"\n{postinst}\n')
    script.chmod(0o755)
    for version in ("1.36.0", "1.37.0"):
        machine.package("kubelet", version)
    assert machine.install("1.36.0").stdout == ""
    return machine.at / "root"


@pytest.mark.parametrize("edited", SHIPPED)
@pytest.mark.parametrize("fails", [False, True])
def test_package_replaces_only_the_files_that_were_not_edited(
    machine: Machine, edited: str, fails: bool
) -> None:
    root = ship_files(machine, f"exit {fails:d}")
    write_files(root, {edited: "password=hunter2"})
    (root / edited).chmod(0o600)

    result = machine.install("1.37.0")

    assert result.returncode == (74 if fails else 0)
    expected = dict.fromkeys(SHIPPED, "1.37.0") | {edited: "password=hunter2"}
    assert {name: (root / name).read_text() for name in expected} == expected
    assert (root / edited).stat().st_mode & 0o777 == 0o600
    reported = {change.subject for change in changed_files("h1", result.stdout)}
    assert reported == (set() if fails else {f"h1:{root / edited}"})
    assert "hunter2" not in result.stdout + result.stderr
    assert not (machine.at / "var/epoch.originals").exists()


def test_changes_of_the_tool_that_holds_the_lock_are_kept(machine: Machine) -> None:
    root, names = ship_files(machine), (*SHIPPED, "etc/kubernetes/kubelet.conf")
    write_files(root, dict.fromkeys(names[1:], "revoked"))
    rotate = "".join(f"printf current >{root / name}\n" for name in names)
    dpkg = machine.at / "bin/dpkg"  # The first attempt fails while the other tool works.
    dpkg.write_text(f"#!/bin/sh\n{rotate}cp {shutil.which('dpkg')} $0.real; mv $0.real $0; exit 2")
    dpkg.chmod(0o755)
    assert machine.install("1.37.0").returncode == 0
    assert {(root / name).read_text() for name in names} == {"current"}


@pytest.mark.parametrize("then", ["package", "claim", "start"])
@pytest.mark.parametrize("killed_in", ["postinst", "dpkg"])
def test_next_command_restores_the_files_of_a_killed_installation(
    machine: Machine, killed_in: str, then: str
) -> None:
    once = f"[ -e {machine.at}/killed ] || {{ touch {machine.at}/killed; kill -KILL 0; }}"
    root = ship_files(machine, once if killed_in == "postinst" else "")
    write_files(root, {SHIPPED[1]: "edited"})
    (root / SHIPPED[2]).unlink()
    write_files(machine.at, {"bin/dpkg": f'#!/bin/sh\n{shutil.which("dpkg")} "$@"\n{once}\n'})
    (machine.at / "bin/dpkg").chmod(0o755)
    assert machine.install("1.37.0").returncode < 0
    assert (root / SHIPPED[1]).read_text() == "1.37.0"

    next_ = (
        machine.install("1.37.0") if then == "package" else machine.guard("1.37.0", then, *KUBELET)
    )

    assert next_.returncode == 0, next_.stderr
    assert ((root / SHIPPED[1]).read_text(), (root / SHIPPED[2]).exists()) == ("edited", False)
    assert not (machine.at / "var/epoch.originals").exists()


def test_script_of_a_package_loses_no_edit(machine: Machine) -> None:
    root = ship_files(machine, f"rm {SHIPPED[0]}; echo migrated >{SHIPPED[1]}")
    write_files(root, dict.fromkeys(SHIPPED[:2], "edited"))
    changes = changed_files("h1", machine.install("1.37.0").stdout)
    assert {c.subject: c.is_restored for c in changes} == {
        f"h1:{root / SHIPPED[0]}": True,
        f"h1:{root / SHIPPED[1]}": False,
    }
    names = (*SHIPPED[:2], f"{SHIPPED[1]}.pawl-original")
    assert [(root / name).read_text() for name in names] == ["edited", "migrated\n", "edited"]


def test_file_that_only_the_new_package_ships_is_restored(machine: Machine) -> None:
    write_files(machine.at / "kubelet-1.37.0", {SHIPPED[1]: "new"})
    machine.package("kubelet", "1.37.0")
    write_files(machine.at / "root", {SHIPPED[1]: "handmade"})
    assert machine.install("1.37.0").returncode == 0
    assert (machine.at / "root" / SHIPPED[1]).read_text() == "handmade"


def test_package_does_not_recreate_a_deleted_configuration_file(machine: Machine) -> None:
    for version in ("1.7.0", "2.0.0"):
        write_files(
            machine.at / f"containerd-{version}", {SHIPPED[2]: "disabled_plugins = ['cri']"}
        )
        machine.package("containerd", version)
    assert machine.install("1.7.0").returncode == 0
    (config := machine.at / "root" / SHIPPED[2]).unlink()
    assert machine.install("2.0.0").stdout == f"pawl-file restored {config}\n"
    assert not config.exists()
