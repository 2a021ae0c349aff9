"""Numbers, invalid values and encrypted content in pawl's own YAML files."""

from pathlib import Path

import pytest

from pawl.core.adapters.config import load_config
from pawl.core.adapters.yaml_file import read
from pawl.core.model.errors import ConfigError

CONFIG = """\
cluster: shop
hosts: [{name: cp-1, address: 127.0.0.1, roles: [control-plane, etcd]}]
ssh: {key: key, known_hosts: known}
etcd: {ca: ca, cert: cert, key: key}
api: {endpoint: "https://127.0.0.1:6443", kubeconfig: kubeconfig}
"""


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("0600", 600),
        ("-090", -90),
        ("0o17", 15),
        ("0x1f", 31),
        ("1.5e3", 1500.0),
        (".5", 0.5),
        ("1e+07", 1e7),
        ('"22"', 22),
        *((text, text) for text in ("1:30", "1:30.5", "0x_", "1.2.3")),
    ],
)
def test_numbers_follow_yaml_1_2(tmp_path: Path, text: str, value: object) -> None:
    (path := tmp_path / "file.yaml").write_text(f"a: {text}\n")
    assert read(path, dict[str, float]) == {"a": value}


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("state: !!bool x", "line 6: the value is not a valid bool"),
        ("state: !!timestamp x", "not a valid timestamp"),
        ("state: !!map x", "not a valid map"),
        (f"policy: {{soak: {{node: {'9' * 5000}}}}}", "policy.soak.node: invalid value"),
        ("state: ~nobody9/x", "`~nobody9/x` refers to an unknown user's home directory"),
        (f"artifacts: {{packages_key: {'a' * 5000}}}", "too long|no file at"),
        ('store: "postgresql://[::1"', "invalid value"),
        ("sops:\n    mac: ENC[AES256_GCM,data:x]", "encrypted with SOPS"),
    ],
    ids=lambda value: value[:30],
)
def test_invalid_value_is_a_config_error(tmp_path: Path, line: str, error: str) -> None:
    (path := tmp_path / "pawl.yaml").write_text(f"{CONFIG}{line}\n")
    with pytest.raises(ConfigError, match=error):
        load_config(path, offline=True)
