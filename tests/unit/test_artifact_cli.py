"""`pawl artifact` as a person or a script uses it, in a process of its own."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from pawl.core.adapters.artifacts.catalog import Platform
from support.deb_packages import index, publish_packages
from support.fake_releases import closed_port, write_programs, write_sums
from support.paths import ROOT


class Pawl:
    def __init__(self, cache: Path) -> None:
        nowhere = closed_port()
        self._environment = {
            "PATH": "/usr/bin:/bin",
            "PYTHONPATH": str(ROOT / "src"),
            "HOME": str(cache.parent),
            "PAWL_CACHE": str(cache),
            "PAWL_KUBERNETES_RELEASES": nowhere,
            "PAWL_ETCD_RELEASES": nowhere,
        }

    def __call__(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            [sys.executable, "-m", "pawl", "artifact", *arguments],
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == code, done.stderr
        return done


@pytest.fixture
def pawl(tmp_path: Path) -> Pawl:
    return Pawl(tmp_path / "cache")


def test_import_then_fetch_list_and_prune(pawl: Pawl, tmp_path: Path) -> None:
    write_programs(tmp_path / "mine" / "bin", ["etcd", "etcdctl", "etcdutl"], "3.6.14")
    write_sums(tmp_path / "mine" / "bin")
    taken = pawl("import", str(tmp_path / "mine"), "etcd", "3.6.14", "-o", "json")
    rows = json.loads(taken.stdout)
    assert [r["name"] for r in rows] == ["etcd", "etcdctl", "etcdutl"]
    assert all(len(r["sha256"]) == 64 for r in rows)
    assert f"served by local ({tmp_path}/mine)" in taken.stderr

    fetched = pawl("fetch", "etcd", "3.6.14", "--into", str(tmp_path / "out"))
    assert fetched.stderr == ""
    assert rows[0]["sha256"] in fetched.stdout
    assert os.access(tmp_path / "out" / "etcdutl", os.X_OK)

    (listed,) = json.loads(pawl("list", "-o", "json").stdout)
    assert (listed["component"], listed["version"]) == ("etcd", "3.6.14")
    assert pawl("list", "-o", "yaml").stdout.startswith("- component: etcd\n")

    assert json.loads(pawl("prune", "--max-gb", "0", "-o", "json").stdout) == []
    (gone,) = json.loads(pawl("prune", "--max-gb", "0", "--now", "-o", "json").stdout)
    assert gone["component"] == "etcd"
    assert json.loads(pawl("list", "-o", "json").stdout) == []


def test_fetch_from_a_directory_looks_there_first(pawl: Pawl, tmp_path: Path) -> None:
    write_programs(tmp_path / "mine", ["kubelet"], "1.37.0")
    write_sums(tmp_path / "mine")
    done = pawl("fetch", "kubelet", "1.37.0", "--from", str(tmp_path / "mine"))
    assert f"kubelet 1.37.0: served by local ({tmp_path}/mine)" in done.stderr


def test_a_cluster_made_by_kubeadm_gets_packages(pawl: Pawl, tmp_path: Path) -> None:
    arch = Platform.here().arch
    publish_packages(tmp_path / "repo", "1.37.0", "1.1", arch)
    index(tmp_path / "repo")
    config = {
        "cluster": "shop",
        "hosts": [{"name": "a", "address": "198.18.0.11", "roles": ["control-plane", "etcd"]}],
        "ssh": {"key": "key", "known_hosts": "known_hosts"},
        "etcd": {"ca": "ca.crt", "cert": "etcd.crt", "key": "etcd.key"},
        "api": {"endpoint": "https://198.18.0.2:6443", "kubeconfig": "kubeconfig"},
        "layout": {"kind": "kubeadm"},
        "artifacts": {"packages": "repo"},
    }
    (tmp_path / "pawl.yaml").write_text(json.dumps(config))
    done = pawl("fetch", "kubelet", "1.37.0", "-c", str(tmp_path / "pawl.yaml"), "-o", "json")
    files = [row["name"] for row in json.loads(done.stdout)]
    assert files == ["kubeadm", "kubeadm.deb", "kubectl.deb", "kubelet", "kubelet.deb"]
    (listed,) = json.loads(pawl("list", "-o", "json").stdout)
    assert listed["platform"] == f"linux-{arch}-deb"


def test_when_nothing_serves_each_source_is_named_and_the_code_is_4(pawl: Pawl) -> None:
    done = pawl("fetch", "kubelet", "1.37.0", "--source", "cache", "--source", "download", code=4)
    assert "no source has kubelet 1.37.0" in done.stderr
    assert "cache: not cached" in done.stderr
    assert "cannot be reached" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize(
    ("arguments", "says"),
    [
        (("fetch", "kubelet", "1.37"), "a full version"),
        (("fetch", "kublet", "1.37.0"), "unknown artifact 'kublet'"),
        (("import", "/nonexistent", "kubelet", "1.37.0"), "/nonexistent is not a directory"),
    ],
)
def test_a_mistake_is_a_sentence_and_code_4(
    pawl: Pawl, arguments: tuple[str, ...], says: str
) -> None:
    assert says in pawl(*arguments, code=4).stderr


def test_help_shows_examples(pawl: Pawl) -> None:
    assert "pawl artifact fetch etcd 3.5.33 3.6.14" in pawl("fetch", "--help").stdout
    known = json.loads(pawl("list", "--known", "-o", "json").stdout)
    assert {"kubernetes", "etcd", "kubelet", "kubeadm"} <= {row["name"] for row in known}
