"""`pawl artifact` with an empty cache and unreachable download servers."""

import json
import os
from pathlib import Path
from typing import NamedTuple

import pytest

from pawl.cli.main import main
from pawl.core.adapters.artifacts.catalog import Platform
from support.deb_packages import index, publish_packages
from support.fake_releases import closed_port, write_binaries, write_checksum_files


class Output(NamedTuple):
    stdout: str
    stderr: str


class Pawl:
    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def __call__(self, *arguments: str, code: int = 0) -> Output:
        with pytest.raises(SystemExit) as exited:
            main(["artifact", *arguments])
        output = Output(*self._capsys.readouterr())
        assert exited.value.code == code, output.stderr
        return output


@pytest.fixture
def pawl(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Pawl:
    """Return the command in an environment without the developer's cache, mirrors and tools."""
    for name in [*os.environ]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("PATH", "/usr/bin:/bin")
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PAWL_CACHE", str(tmp_path / "cache"))
    monkeypatch.setenv("PAWL_KUBERNETES_RELEASES", closed_port())
    monkeypatch.setenv("PAWL_ETCD_RELEASES", closed_port())
    return Pawl(capsys)


def test_import_then_fetch_list_and_prune(pawl: Pawl, tmp_path: Path) -> None:
    write_binaries(tmp_path / "mine" / "bin", ["etcd", "etcdctl", "etcdutl"], "3.6.14")
    write_checksum_files(tmp_path / "mine" / "bin")
    imported = pawl("import", str(tmp_path / "mine"), "etcd", "3.6.14", "-o", "json")
    rows = json.loads(imported.stdout)
    assert [r["name"] for r in rows] == ["etcd", "etcdctl", "etcdutl"]
    assert all(len(r["sha256"]) == 64 for r in rows)
    assert f"served by local ({tmp_path}/mine)" in imported.stderr

    fetched = pawl("fetch", "etcd", "3.6.14", "--into", str(tmp_path / "out"))
    assert fetched.stderr == ""
    assert rows[0]["sha256"] in fetched.stdout
    assert os.access(tmp_path / "out" / "etcdutl", os.X_OK)

    (listed,) = json.loads(pawl("list", "-o", "json").stdout)
    assert (listed["component"], listed["version"]) == ("etcd", "3.6.14")
    assert pawl("list", "-o", "yaml").stdout.startswith("- component: etcd\n")

    assert json.loads(pawl("prune", "--max-gb", "0", "-o", "json").stdout) == []
    (pruned,) = json.loads(pawl("prune", "--max-gb", "0", "--now", "-o", "json").stdout)
    assert pruned["component"] == "etcd"
    assert json.loads(pawl("list", "-o", "json").stdout) == []


def test_fetch_tries_the_given_directory_first(pawl: Pawl, tmp_path: Path) -> None:
    write_binaries(tmp_path / "mine", ["kubelet"], "1.37.0")
    write_checksum_files(tmp_path / "mine")
    result = pawl("fetch", "kubelet", "1.37.0", "--from", str(tmp_path / "mine"))
    assert f"kubelet 1.37.0: served by local ({tmp_path}/mine)" in result.stderr


@pytest.mark.parametrize(
    ("limit", "kept"), [("1", ["kube-proxy", "kubelet"]), ("1e-9", ["kubelet"])]
)
def test_fetch_evicts_only_above_the_given_cache_limit(
    pawl: Pawl, tmp_path: Path, limit: str, kept: list[str]
) -> None:
    write_binaries(tmp_path / "mine", ["kube-proxy", "kubelet"], "1.37.0")
    write_checksum_files(tmp_path / "mine")
    pawl("fetch", "kube-proxy", "1.37.0", "--from", str(tmp_path / "mine"))
    for entry in (tmp_path / "cache").rglob("*"):
        os.utime(entry, (0, 0))

    pawl("fetch", "kubelet", "1.37.0", "--from", str(tmp_path / "mine"), "--max-cache-gb", limit)

    assert sorted(row["component"] for row in json.loads(pawl("list", "-o", "json").stdout)) == kept


def test_kubeadm_cluster_fetches_packages(pawl: Pawl, tmp_path: Path) -> None:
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
    result = pawl("fetch", "kubelet", "1.37.0", "-c", str(tmp_path / "pawl.yaml"), "-o", "json")
    files = [row["name"] for row in json.loads(result.stdout)]
    assert files == ["kubeadm", "kubeadm.deb", "kubectl.deb", "kubelet", "kubelet.deb"]
    (listed,) = json.loads(pawl("list", "-o", "json").stdout)
    assert listed["platform"] == f"linux-{arch}-deb"


def test_failed_fetch_lists_every_source_and_exits_4(pawl: Pawl) -> None:
    result = pawl("fetch", "kubelet", "1.37.0", "--source", "cache", "--source", "download", code=4)
    assert "no source has kubelet 1.37.0" in result.stderr
    assert "cache: not cached" in result.stderr
    assert "cannot be reached" in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("fetch", "kubelet", "1.37"), "a full version"),
        (("fetch", "kublet", "1.37.0"), "unknown artifact 'kublet'"),
        (("import", "/nonexistent", "kubelet", "1.37.0"), "/nonexistent is not a directory"),
    ],
)
def test_usage_error_prints_a_message_and_exits_4(
    pawl: Pawl, arguments: tuple[str, ...], error: str
) -> None:
    assert error in pawl(*arguments, code=4).stderr


def test_help_shows_examples(pawl: Pawl) -> None:
    assert "pawl artifact fetch etcd 3.5.33 3.6.14" in pawl("fetch", "--help").stdout
    known = json.loads(pawl("list", "--known", "-o", "json").stdout)
    assert {"kubernetes", "etcd", "kubelet", "kubeadm"} <= {row["name"] for row in known}
