"""`pawl plan` reports a connection problem once, with real adapters and closed ports."""

from pathlib import Path

import pytest

from pawl.cli import exit_codes
from pawl.cli.main import main
from support.pki import credentials

CONFIG = """\
cluster: shop
hosts:
- {name: cp-1, address: 127.0.0.2, roles: [control-plane, etcd]}
- {name: worker-1, address: 127.0.0.3, roles: [worker]}
ssh: {jump: "ops@127.0.0.1:1", forward: true}
etcd: {ca: ca.crt, cert: etcd.crt, key: etcd.key}
api: {endpoint: "https://127.0.0.2:1", kubeconfig: kubeconfig}
state: state
"""


def test_bastion_that_is_down_is_the_only_error(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    credentials(tmp_path)
    (config := tmp_path / "pawl.yaml").write_text(CONFIG)
    with pytest.raises(SystemExit) as ended:
        main(["plan", "--to", "1.34.3", "--no-binaries", "--no-changelog", "--config", str(config)])
    output = " ".join("".join(capsys.readouterr()).split())
    assert ended.value.code == exit_codes.INCOMPLETE, output
    assert output.count("PAWL-") == output.count("ops@127.0.0.1:1: Connection refused") == 1, output
    assert "etcd" not in output
