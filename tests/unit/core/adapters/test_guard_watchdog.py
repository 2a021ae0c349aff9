"""How the watchdog in guard.sh is armed, recovers components, and removes itself."""

import hashlib
import os
import subprocess
from importlib import resources
from pathlib import Path

import pytest

from pawl.core.adapters.kube.pods import CORDONED_BY
from pawl.core.planning.rollback.restore import DISARM
from pawl.core.ports.hosts import RECOVER_AFTER_SECONDS

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
SYSTEMCTL = """\
case $* in
*UnitPath) echo "UnitPath=/etc/systemd/system.control $HOME/etc/systemd/system /run" ;;
*MainPID*) cat "$HOME/pid" || : ;;
is-active*) cat "$HOME/state" ;;
start*) echo active >"$HOME/state" ;;
stop*) echo inactive >"$HOME/state" ;;
esac
"""


class Host:
    """A host with a fake systemd, on which `sleep` returns immediately."""

    def __init__(self, at: Path) -> None:
        self.at, self.manifest, self.armed = at, at / "etcd.yaml", at / "var/epoch.watchdog"
        for directory in ("bin", "etc/systemd/system", "data/member"):
            (at / directory).mkdir(parents=True)
        for name, script in (("systemctl", SYSTEMCTL), ("sleep", "")):
            (at / "bin" / name).write_text(f"#!/bin/sh\n{script}")
            (at / "bin" / name).chmod(0o755)
        self.original = f"  - hostPath:\n      path: {at}/data\n"
        self.manifest.write_text(self.original)

    def guard(self, *words: object, epoch: int = 5, stdin: str = "") -> int:
        argv = ["sh", GUARD, f"{self.at}/var/epoch", str(epoch), "5", "", *map(str, words)]
        env = {"HOME": str(self.at), "PATH": f"{self.at}/bin:{os.environ['PATH']}"}
        return subprocess.run(
            argv, input=stdin, text=True, env=env, timeout=300, check=False
        ).returncode

    def stop_pod(self) -> None:
        assert self.guard("stop-pod", "etcd", self.manifest, "3.5.33") == 0
        assert len(self.unit_files()) == 2
        (self.at / "var/epoch.stopped/etcd/pod.yaml").write_text("upgraded")

    def unit_files(self) -> list[Path]:
        return list(self.at.glob("etc/**/*.service"))

    def renewal(self) -> str:
        return subprocess.check_output(["stat", "-c", "%y", self.armed], text=True, env={}).strip()

    def watch(self) -> None:
        assert self.guard("watch", epoch=0) == 0
        assert (self.unit_files(), self.armed.exists()) == ([], False)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


def test_previous_manifest_is_restored_and_the_next_change_is_rejected(host: Host) -> None:
    host.stop_pod()
    host.watch()
    assert host.manifest.read_text() == host.original
    assert [host.guard("stop", "kubelet", "kubelet.service") for _ in range(2)] == [75, 0]


def test_manifest_that_changes_during_its_removal_stays(host: Host) -> None:
    systemctl = host.at / "bin/systemctl"
    systemctl.write_text(f"#!/bin/sh\nprintf edited >{host.manifest}\n{SYSTEMCTL}")
    assert host.guard("stop-pod", "etcd", host.manifest, "3.5.33") == 75
    assert host.manifest.read_text() == "edited"


def test_manifest_is_restored_on_a_full_disk(host: Host) -> None:
    host.stop_pod()
    full = host.at / "bin/cp"
    full.write_text('#!/bin/sh\nfor last; do :; done; : >"$last"; exit 1')
    full.chmod(0o755)
    assert host.guard("start-pod", "etcd", host.manifest, "before") == 0
    assert (host.manifest.read_text(), host.manifest.stat().st_nlink) == (host.original, 1)


def test_new_manifest_is_used_after_the_new_kubelet_has_started(host: Host) -> None:
    host.stop_pod()
    assert host.guard("start", "kubelet", "kubelet.service") == 0
    host.watch()
    assert host.manifest.read_text() == "upgraded"


def test_every_component_is_recovered_with_the_ln_of_older_rust_coreutils(host: Host) -> None:
    """uutils 0.0.30 and 0.2.2 (Ubuntu 25.10) fail if the link already exists."""
    ln, api_server = host.at / "bin/ln", host.at / "kube-apiserver.yaml"
    ln.write_text('#!/bin/sh\n[ "$1" = -f ] && [ "$3" -ef "$4" ] && exit 1; exec /bin/ln "$@"')
    ln.chmod(0o755)
    api_server.touch()
    host.stop_pod()
    assert host.guard("stop-pod", "kube-apiserver", api_server, "1.36.0") == 0
    assert [host.guard("start", "kubelet", "kubelet.service") for _ in range(2)] == [0, 0]
    assert host.guard("expire", host.renewal(), 999) == 0
    assert (host.manifest.exists(), api_server.exists()) == (True, True)


def test_watchdog_is_removed_after_a_normal_start(host: Host) -> None:
    host.stop_pod()
    assert host.guard("start-pod", "etcd", host.manifest, "pod") == 0
    host.watch()
    assert host.guard("stop", "kubelet", "kubelet.service") == 0
    assert host.unit_files() == [], "a permanent stop needs no watchdog"


@pytest.mark.parametrize(("epoch", "early", "starts"), [(5, 0, False), (4, 0, True), (4, 1, False)])
def test_only_the_current_epoch_postpones_the_recovery(
    host: Host, epoch: int, early: int, starts: bool
) -> None:
    host.stop_pod()
    os.utime(host.armed, (0, 0))
    renewal = host.renewal()
    assert host.guard("postpone", epoch=epoch) == 0
    assert host.guard("expire", renewal, int(RECOVER_AFTER_SECONDS) - early) == 0
    assert host.manifest.exists() is starts


def test_member_is_not_started_without_its_data(host: Host) -> None:
    host.stop_pod()
    (host.at / "data/member").rmdir()
    assert host.guard("expire", host.renewal(), 999) == 74
    assert (host.manifest.exists(), host.armed.exists()) == (False, True)


def test_restore_disarms_the_watchdog(host: Host) -> None:
    host.stop_pod()
    subprocess.run(["sh", "-c", DISARM, "sh", host.armed], check=True)
    host.watch()
    assert not host.manifest.exists()


@pytest.mark.parametrize(("state", "version"), [("inactive", "old"), ("active", "new")])
def test_unit_is_rolled_back_unless_the_new_version_has_started(
    host: Host, state: str, version: str
) -> None:
    directory = host.at / "etcd"
    (directory / "old").mkdir(parents=True)
    (directory / "old/etcd").touch()
    checksums = f"{hashlib.sha256().hexdigest()}  etcd\n"
    assert (
        host.guard("stop", "etcd", "etcd.service", directory, "old", "", "", stdin=checksums) == 0
    )
    (directory / "current").symlink_to("new")
    (host.at / "state").write_text(f"{state}\n")
    host.watch()
    assert (directory / "current").readlink().name == version
    assert (host.at / "state").read_text() == "active\n"


@pytest.mark.parametrize("layout", ["pod", "subdirectory", "member mount", "unit", "crashed unit"])
def test_member_is_started_only_on_its_own_disk(host: Host, layout: str) -> None:
    """A disk that fails to mount can expose an older copy below its mount point."""
    data, unmounted, state = host.at / "data", host.at / "unmounted", host.at / "state"
    (data / "member/snap").mkdir()
    with (data / "member/snap/db").open("wb"):
        if "unit" in layout:
            for pid in (os.getpid(), 0) if layout == "crashed unit" else (os.getpid(),):
                (host.at / "pid").write_text(f"MainPID={pid}")
                assert host.guard("stop", "etcd", "etcd.service", "", "old", "", "") == 0
        else:
            volume = {"subdirectory": host.at, "member mount": data / "member"}.get(layout, data)
            host.manifest.write_text(f'{{"hostPath": {{"path": "{volume}"}}}}')
            host.stop_pod()

    def is_started() -> bool:
        return state.read_text() == "active\n" if "unit" in layout else host.manifest.exists()

    data.rename(unmounted)
    (data / "member/snap").mkdir(parents=True)
    assert (host.guard("expire", host.renewal(), 999), is_started()) == (74, False)
    if "unit" in layout:  # systemd runs this check after a reboot.
        (required,) = host.at.glob("etc/systemd/system/etcd.service.requires/*")
        assert host.guard(required.read_text().split()[-1], epoch=0) == 74
        settings = set(required.read_text().splitlines())
        assert {f"ConditionPathExists={GUARD}", "StartLimitInterval=0"} <= settings
    data.rename(host.at / "stale")
    unmounted.rename(data)
    assert (host.guard("expire", host.renewal(), 999), is_started()) == (0, True)
    assert host.unit_files() == []


@pytest.mark.parametrize("is_drained", [False, True])
def test_node_is_uncordoned_only_during_its_drain(host: Host, is_drained: bool) -> None:
    kubeconfig, curl, request = host.at / "kubeconfig", host.at / "bin/curl", host.at / "request"
    kubeconfig.write_text("    server: https://api:6443\n    client-key: /pki/key\n")
    curl.write_text(f'#!/bin/sh\n{{ cat; echo "$@"; }} >{request}; printf 200')
    curl.chmod(0o755)
    argv = ["sh", "-c", "read _", f"--kubeconfig={kubeconfig}"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE) as kubelet:
        (host.at / "pid").write_text(f"MainPID={kubelet.pid}")
        for owner in ("pawl/run", "")[: 1 + is_drained]:
            assert host.guard("cordon", "w-1", owner, "kubelet.service") == 0
    request.touch()
    host.watch()
    parts = (
        'key = "/pki/key"',
        "https://api:6443/api/v1/nodes/w-1",
        CORDONED_BY.replace("/", "~1"),
    )
    assert [part in request.read_text() for part in parts] == [not is_drained] * 3
