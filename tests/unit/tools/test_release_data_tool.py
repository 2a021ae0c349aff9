"""The maintainer command that regenerates the release data."""

import json
import sys
from pathlib import Path

import pytest

from support.fake_releases import release_server
from support.paths import ROOT

sys.path.insert(0, str(ROOT))

from tools.release_data import checksums, extract, kubeadm, manifest, update, upstream

A, B = "a" * 64, "b" * 64


def test_version_was_increased_after_the_last_change_to_a_table() -> None:
    stamped = json.loads(manifest.MANIFEST.read_bytes())["sha256"]
    assert stamped == manifest.digest(), "run `python -m tools.release_data build`"


def test_known_checksum_never_changes() -> None:
    known = {"project": "etcd", "version": "3.7.1", "platform": "linux-amd64", "source": "old"}
    known["archive"] = f"sha256:{A}"
    assert checksums.merge([known], [known | {"source": "new"}]) == [known]
    with pytest.raises(ValueError, match="from old and new differ"):
        checksums.merge([known], [known | {"source": "new", "archive": f"sha256:{B}"}])


def test_missing_checksums_come_from_upstream_once_a_release_is_published(tmp_path: Path) -> None:
    (tmp_path / "v3.7.9").mkdir()
    lines = f"{A}  etcd-v3.7.9-linux-amd64.tar.gz\n{B}  etcd-v3.7.9-linux-arm64.tar.gz\n"
    (tmp_path / "v3.7.9/SHA256SUMS").write_text(lines)
    (directory := tmp_path / "v1.37.9/bin/linux/amd64").mkdir(parents=True)
    for name in checksums.BINARIES:
        (directory / f"{name}.sha256").write_text(B)
    releases = [
        {"project": "etcd", "minor": "3.7", "latest": "3.7.9"},
        {"project": "etcd", "minor": "3.6", "latest": "3.6.99"},
        {"project": "kubernetes", "minor": "1.37", "latest": "1.37.9"},
    ]
    known = [{"project": "etcd", "version": "3.7.9", "platform": "linux-arm64"}]
    with release_server(tmp_path) as site:
        etcd, kubernetes = upstream.missing_checksums(
            releases, known, {"etcd": site, "kubernetes": site}
        )
    assert (etcd["platform"], etcd["archive"]) == ("linux-amd64", f"sha256:{A}")
    assert kubernetes["binaries"] == dict.fromkeys(checksums.BINARIES, B)


def test_kinds_of_packages_with_the_same_group_and_version_are_merged() -> None:
    packages = [{"group": "g", "version": "v1", "kinds": [kind]} for kind in "BA"]
    assert extract.configurations(packages) == {"g/v1": ["A", "B"]}


def test_failed_update_restores_the_pins_and_the_extracts(tmp_path: Path) -> None:
    def fail() -> None:
        (tmp_path / "pins.json").write_text("new")
        (tmp_path / "1.99.json").write_text("new")
        sys.exit("a download failed")

    (tmp_path / "pins.json").write_text("old")
    with pytest.raises(SystemExit), update.restored_on_error([tmp_path]):
        fail()
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"pins.json": "old"}


def test_missing_kubeadm_constant_stops_the_update() -> None:
    with pytest.raises(LookupError, match="CoreDNSVersion"):
        kubeadm.image_versions('PauseVersion = "3.10"')
