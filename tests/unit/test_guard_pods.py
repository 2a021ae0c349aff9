"""Manifests and programs as guard.sh takes them away and puts them back."""

from __future__ import annotations

import hashlib
import subprocess
from importlib import resources
from pathlib import Path

import pytest

GUARD = str(resources.files("pawl.core.adapters.hosts").joinpath("guard.sh"))
WHOLE = "kind: Pod\n" + "# a flag\n" * 200


class Host:
    """A host with the manifest of one static pod."""

    def __init__(self, at: Path) -> None:
        self.at = at
        self.manifest = at / "manifests/etcd.yaml"
        self.manifest.parent.mkdir()
        self.manifest.write_text(WHOLE)

    def guard(self, *order: str, blocks: str = "unlimited", stdin: str = "") -> int:
        """Return the exit code of an order; no file may become larger than so many blocks."""
        words = [str(self.at / "var/epoch"), "5", "5", "", *order]
        script = f'ulimit -f {blocks}; exec sh "$@"'
        command = ["sh", "-c", script, "sh", GUARD, *words]
        return subprocess.run(command, input=stdin, text=True, check=False).returncode

    def stop(self, *, blocks: str = "unlimited") -> int:
        return self.guard("park", "etcd", str(self.manifest), "3.6.14", blocks=blocks)

    def start(self, which: str) -> int:
        return self.guard("place", "etcd", str(self.manifest), which)


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.mark.parametrize("which", ["pod", "before"])
def test_a_full_disk_costs_no_manifest(host: Host, which: str) -> None:
    """A copy that broke off was once taken for the manifest, and the only whole one deleted."""
    assert host.stop(blocks="1") != 0
    assert host.manifest.read_text() == WHOLE
    assert host.stop() == 0
    assert not host.manifest.exists()
    assert host.start(which) == 0
    assert host.manifest.read_text() == WHOLE


def test_a_manifest_that_was_changed_meanwhile_is_kept_as_it_is(host: Host) -> None:
    """What an earlier order has kept is older than what stands there by now."""
    assert host.guard("keep", "etcd", str(host.manifest)) == 0
    host.manifest.write_text(WHOLE + "# by kubeadm join\n")
    assert host.stop() == 0
    assert host.start("pod") == 0
    assert host.manifest.read_text() == WHOLE + "# by kubeadm join\n"


def test_a_manifest_that_a_person_puts_back_is_left_in_place(host: Host) -> None:
    """As docs/run.md says, where nobody can run pawl; the next pawl has nothing to start there."""
    assert host.stop() == 0
    kept = host.at / "var/epoch.stopped/etcd"
    host.manifest.write_text((kept / "before.yaml").read_text())
    assert host.guard("claim") == 0
    assert host.manifest.read_text() == WHOLE
    assert not kept.exists()


def test_a_full_disk_does_not_keep_an_old_program_from_starting(host: Host) -> None:
    old = host.at / "etcd/3.6.8"
    old.mkdir(parents=True)
    (old / "etcd").write_text("a program")
    (old / ".sums.new").symlink_to("/dev/full")
    sums = f"{hashlib.sha256(b'a program').hexdigest()}  etcd\n"
    assert host.guard("switch", str(old.parent), old.name, stdin=sums) == 0
    assert (old.parent / "current").readlink() == Path(old.name)
