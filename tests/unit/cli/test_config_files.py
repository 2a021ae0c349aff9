"""Every command reports the name of an unusable file that pawl.yaml refers to."""

from collections.abc import Callable
from pathlib import Path

import pytest
import yaml

from pawl.cli.check.changelog import _load_facts
from pawl.cli.main import main
from pawl.core.kubeconfig.context import current_context
from pawl.core.kubeconfig.tls import etcd_context
from pawl.core.model.errors import ConfigError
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


def _delete(file: Path) -> None:
    file.unlink()


def _empty(file: Path) -> None:
    file.write_text("")


def _directory(file: Path) -> None:
    file.unlink()
    file.mkdir()


def _binary_garbage(file: Path) -> None:
    file.write_bytes(b"\xff\xfe\x00\x80")


@pytest.mark.parametrize("command", ["status", "verify probe start"])
@pytest.mark.parametrize("name", ["ca.crt", "etcd.crt", "etcd.key", "key", "kubeconfig"])
@pytest.mark.parametrize("breaks", [_delete, _empty, _directory, _binary_garbage])
def test_unusable_credential_file_is_named(
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    command: str,
    name: str,
    breaks: Callable[[Path], None],
) -> None:
    credentials(tmp_path)
    (tmp_path / "pawl.yaml").write_text(CONFIG)
    breaks(tmp_path / name)
    with pytest.raises(SystemExit) as exited:
        main([*command.split(), "--config", str(tmp_path / "pawl.yaml")])
    output = capsys.readouterr().err
    assert exited.value.code == 4
    assert f"{tmp_path}/{name}" in output
    assert "Traceback" not in output


def test_expired_certificate_is_reported_before_it_is_used(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """etcd and the API server would respond with a TLS alert or a 401 that gives no reason."""
    credentials(tmp_path)
    (tmp_path / "pawl.yaml").write_text(CONFIG)
    Authority(tmp_path).issue("etcd", days=-1)
    kubeconfig = yaml.safe_load(KUBECONFIG)
    kubeconfig["users"][0]["user"] = {"client-certificate": "etcd.crt", "client-key": "etcd.key"}
    (tmp_path / "kubeconfig").write_text(yaml.safe_dump(kubeconfig))
    with pytest.raises(SystemExit):
        main(["config", "check", "--config", str(tmp_path / "pawl.yaml")])
    output = capsys.readouterr()
    assert f"etcd.cert: {tmp_path}/etcd.crt expired on" in output.out + output.err
    with pytest.raises(ConfigError, match="its client certificate expired on"):
        current_context(tmp_path / "kubeconfig").tls()


def test_prober_names_a_deleted_certificate(tmp_path: Path) -> None:
    Authority(tmp_path).issue("etcd")
    files = [tmp_path / name for name in ("ca.crt", "etcd.crt", "etcd.key")]
    files[1].unlink()
    with pytest.raises(ConfigError, match=r"etcd\.crt.* cannot be used: No such file"):
        etcd_context(*files)


def test_config_check_loads_custom_artifact_sources(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    credentials(tmp_path)
    (tmp_path / "pawl.yaml").write_text(CONFIG + 'artifacts: {sources: ["absent:Source"]}')
    with pytest.raises(SystemExit):
        main(["config", "check", "--config", str(tmp_path / "pawl.yaml")])
    assert "cannot load `absent:Source`" in "".join(capsys.readouterr())


def test_changelog_reads_the_cluster_of_the_default_configuration(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "pawl.yaml").write_text(CONFIG)
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ConfigError, match="no file at"):
        _load_facts(None, None, (), "1.37")
