"""A file that pawl.yaml names and that is of no use is told by its name, whoever needs it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from pawl.cli.main import main
from pawl.core.model.errors import ConfigError
from pawl.core.verify.prober.kubeconfig import current_context, etcd_context
from support.pki import KUBECONFIG, Authority, credentials

CONFIG = """\
cluster: test
hosts:
- {name: etcd-1, address: 127.0.0.1, roles: [etcd]}
- {name: cp-1, address: 127.0.0.2, roles: [control-plane]}
ssh: {key: key, known_hosts: known_hosts, port: 9}
etcd: {ca: ca.crt, cert: etcd.crt, key: etcd.key, client_port: 9}
api: {endpoint: "https://127.0.0.1:9", kubeconfig: kubeconfig}
"""


def _gone(file: Path) -> None:
    file.unlink()


def _empty(file: Path) -> None:
    file.write_text("")


def _directory(file: Path) -> None:
    file.unlink()
    file.mkdir()


def _no_text(file: Path) -> None:
    file.write_bytes(b"\xff\xfe\x00\x80")


@pytest.mark.parametrize("command", ["status", "probe start"])
@pytest.mark.parametrize("name", ["ca.crt", "etcd.crt", "etcd.key", "key", "kubeconfig"])
@pytest.mark.parametrize("breaks", [_gone, _empty, _directory, _no_text])
def test_credentials_that_cannot_be_used_are_named(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    command: str,
    name: str,
    breaks: Callable[[Path], None],
) -> None:
    credentials(tmp_path)
    (tmp_path / "pawl.yaml").write_text(CONFIG)
    breaks(tmp_path / name)
    with pytest.raises(SystemExit) as ended:
        main([*command.split(), "--config", str(tmp_path / "pawl.yaml")])
    said = capsys.readouterr().err
    assert ended.value.code == 4
    assert f"{tmp_path}/{name}" in said
    assert "Traceback" not in said


def test_an_expired_certificate_is_told_before_it_is_shown(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """etcd and the API answer it with a TLS alert or a 401, which tell nobody why."""
    credentials(tmp_path)
    (tmp_path / "pawl.yaml").write_text(CONFIG)
    Authority(tmp_path).issue("etcd", days=-1)
    told = yaml.safe_load(KUBECONFIG)
    told["users"][0]["user"] = {"client-certificate": "etcd.crt", "client-key": "etcd.key"}
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(told))
    with pytest.raises(SystemExit):
        main(["config", "check", "--config", str(tmp_path / "pawl.yaml")])
    said = capsys.readouterr()
    assert f"etcd.cert: {tmp_path}/etcd.crt expired on" in said.out + said.err
    with pytest.raises(ConfigError, match="its client certificate expired on"):
        current_context(tmp_path / "kubeconfig").tls()


def test_the_prober_names_a_certificate_that_went_away_meanwhile(tmp_path: Path) -> None:
    Authority(tmp_path).issue("etcd")
    files = [tmp_path / name for name in ("ca.crt", "etcd.crt", "etcd.key")]
    files[1].unlink()
    with pytest.raises(ConfigError, match=r"etcd\.crt.* cannot be used: No such file"):
        etcd_context(*files)
