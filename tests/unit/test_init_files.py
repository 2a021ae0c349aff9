"""`pawl init` beside the files of another cluster."""

from __future__ import annotations

import resource
from pathlib import Path

import pytest

from pawl.cli.commands.init import certificate_files, init
from pawl.core.model.errors import ConfigError
from support.pki import credentials

ETCD = {"ca": "pki/etcd-ca.crt", "cert": "pki/etcd-client.crt", "key": "pki/etcd-client.key"}
PROD = ("prod's CA", "prod's certificate", "prod's key")


def test_the_credentials_of_another_cluster_are_not_overwritten(tmp_path: Path) -> None:
    """`pawl init -o prod.yaml` beside dev's pawl.yaml once gave dev's run the keys of prod."""
    wanted = certificate_files(tmp_path, ETCD, PROD)
    assert tuple(wanted.values()) == PROD
    key = tmp_path / ETCD["key"]
    key.parent.mkdir()
    key.write_text(PROD[2])
    assert certificate_files(tmp_path, ETCD, PROD) == wanted, "written anew by the same command"
    key.write_text("dev's key")
    with pytest.raises(ConfigError, match=r"etcd-client\.key: already exists.*--force"):
        certificate_files(tmp_path, ETCD, PROD)
    assert certificate_files(tmp_path, ETCD, PROD, force=True) == wanted


def test_a_full_disk_costs_nobody_the_pawl_yaml_that_was_there(tmp_path: Path) -> None:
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
