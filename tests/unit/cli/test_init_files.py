"""`pawl init` in a directory that already contains the files of another cluster."""

import resource
from pathlib import Path

import pytest

from pawl.cli.commands.init import certificate_files, init
from pawl.core.model.errors import ConfigError
from support.pki import credentials

ETCD = {"ca": "pki/etcd-ca.crt", "cert": "pki/etcd-client.crt", "key": "pki/etcd-client.key"}
PROD = ("prod's CA", "prod's certificate", "prod's key")


def test_credentials_of_another_cluster_are_not_overwritten(tmp_path: Path) -> None:
    """Regression test: `pawl init -o prod.yaml` replaced the keys that dev's pawl.yaml used."""
    expected = certificate_files(tmp_path, ETCD, PROD)
    assert tuple(expected.values()) == PROD
    key = tmp_path / ETCD["key"]
    key.parent.mkdir()
    key.write_text(PROD[2])
    assert certificate_files(tmp_path, ETCD, PROD) == expected, (
        "rerunning the same command may rewrite them"
    )
    key.write_text("dev's key")
    with pytest.raises(ConfigError, match=r"etcd-client\.key: already exists.*--force"):
        certificate_files(tmp_path, ETCD, PROD)
    assert certificate_files(tmp_path, ETCD, PROD, force=True) == expected


def test_full_disk_preserves_the_existing_config(tmp_path: Path) -> None:
    credentials(tmp_path)
    hosts, file = tmp_path / "hosts.csv", tmp_path / "pawl.yaml"
    hosts.write_text("cp-1,198.18.0.5,control-plane+etcd\n")
    file.write_text("cluster: mine\n")
    before = resource.getrlimit(resource.RLIMIT_FSIZE)
    try:
        resource.setrlimit(resource.RLIMIT_FSIZE, (64, before[1]))
        with pytest.raises(OSError, match="too large"):
            init(hosts, kubeconfig=tmp_path / "kubeconfig", output=file, force=True)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, before)
    assert file.read_text() == "cluster: mine\n"
    init(hosts, kubeconfig=tmp_path / "kubeconfig", output=file, force=True)
    assert "198.18.0.5" in file.read_text()
