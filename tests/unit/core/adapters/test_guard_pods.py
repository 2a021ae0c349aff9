"""How guard.sh removes and restores static pod manifests and switches binaries."""

import hashlib
import os
import subprocess
from importlib import resources
from pathlib import Path

import pytest

from pawl.core.adapters.hosts.ssh import foreign_changes

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
MANIFEST = "kind: Pod\n" + "# a flag\n" * 200


class Host:
    """A host with the manifest of one static pod."""

    def __init__(self, at: Path) -> None:
        self.at = at
        self.manifest = at / "manifests/etcd.yaml"
        self.manifest.parent.mkdir()
        self.manifest.write_text(MANIFEST)

    def guard(self, *order: str, blocks: str = "unlimited", stdin: str = "") -> int:
        """Run a guard command with a file size limit of `blocks` and return its exit code."""
        words = [str(self.at / "var/epoch"), "5", "5", "", *order]
        script = f'ulimit -f {blocks}; exec sh "$@"'
        command = ["sh", "-c", script, "sh", GUARD, *words]
        return subprocess.run(command, input=stdin, text=True, check=False).returncode

    def stop(self, *, blocks: str = "unlimited") -> int:
        return self.guard("stop-pod", "etcd", str(self.manifest), "3.6.14", blocks=blocks)

    def start(self, which: str) -> int:
        return self.guard("start-pod", "etcd", str(self.manifest), which)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.mark.parametrize("which", ["pod", "before"])
def test_full_disk_does_not_lose_the_manifest(host: Host, which: str) -> None:
    """Regression test: a truncated copy was treated as the manifest, and the original was
    deleted."""
    assert host.stop(blocks="1") != 0
    assert host.manifest.read_text() == MANIFEST
    assert host.stop() == 0
    assert not host.manifest.exists()
    assert host.start(which) == 0
    assert host.manifest.read_text() == MANIFEST


def test_manifest_changed_after_an_earlier_backup_is_preserved(host: Host) -> None:
    """The copy saved by an earlier command is older than the current manifest."""
    assert host.guard("save-manifest", "etcd", str(host.manifest)) == 0
    host.manifest.write_text(MANIFEST + "# by kubeadm join\n")
    os.utime(host.manifest, (0, 0))
    assert host.stop() == 0
    assert host.start("pod") == 0
    assert host.manifest.read_text() == MANIFEST + "# by kubeadm join\n"


@pytest.mark.parametrize("verb", [("save-manifest",), ("stop-pod", "3.6.14"), ("start-pod", "pod")])
def test_manifest_that_another_tool_recreates_is_named_and_kept(
    host: Host, verb: tuple[str, ...], capfd: pytest.CaptureFixture[str]
) -> None:
    assert host.stop() == 0
    host.manifest.write_text("from a backup")
    os.utime(host.manifest, (0, 0))
    assert host.guard(verb[0], "etcd", str(host.manifest), *verb[1:]) == 75
    (change,) = foreign_changes("h1", capfd.readouterr().out)
    assert change.subject == f"h1:{host.manifest}"
    assert change.foreign_at == int(host.manifest.stat().st_ctime)
    assert (host.stop(), host.start("pod")) == (0, 0)
    assert host.manifest.read_text() == "from a backup"


def test_manually_restored_manifest_is_left_in_place(host: Host) -> None:
    """This is the documented recovery without pawl. The next pawl process has nothing to
    restart."""
    assert host.stop() == 0
    kept = host.at / "var/epoch.stopped/etcd"
    host.manifest.write_text((kept / "before.yaml").read_text())
    assert host.guard("claim") == 0
    assert host.manifest.read_text() == MANIFEST
    assert not kept.exists()


def test_full_disk_does_not_prevent_switching_to_the_old_binary(host: Host) -> None:
    old = host.at / "etcd/3.6.8"
    old.mkdir(parents=True)
    (old / "etcd").write_text("a binary")
    (old / ".checksums.new").symlink_to("/dev/full")
    checksums = f"{hashlib.sha256(b'a binary').hexdigest()}  etcd\n"
    assert host.guard("switch", str(old.parent), old.name, stdin=checksums) == 0
    assert (old.parent / "current").readlink() == Path(old.name)
