"""YAML and JSON are decoded to the values that kubectl would send."""

import pytest

from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import documents, scalar


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("12", 12), ("-3", -3), ("010", 8), ("0o17", 15), ("0x1F", 31), ("0b11", 3), ("1_0", 10),
        ("08", 8), ("1.5", 1.5), ("1e3", 1000), (".5", 0.5), ("5.", 5),
        ("yes", True), ("On", True), ("y", True), ("FALSE", False), ("off", False),
        ("12:30", "12:30"), ("2026-02-20", "2026-02-20"), ("=", "="), ("1.2.3", "1.2.3"),
        (".inf", ".inf"), ("1e999", "1e999"), ("9" * 5000, "9" * 5000), ("٣", "٣"), ("²", "²"),
    ],
)  # fmt: skip
def test_plain_scalar_is_resolved_like_kubectl(text: str, value: object) -> None:
    """Follows resolve.go in sigs.k8s.io/yaml. Values that JSON cannot represent stay strings."""
    assert scalar(text) == value
    assert type(scalar(text)) is type(value)


def test_quoted_scalars_and_keys_are_strings() -> None:
    text = b"{a: '1', b: !!str 1, c: !!int '1', d: \"yes\", 5432: x, e: null, f: 'null'}"
    assert [v for _, v in documents(text)] == [
        {"a": "1", "b": "1", "c": 1, "d": "yes", "5432": "x", "f": "null"}
    ]
    literal = b"a: |\n  1\nb: >-\n  yes\n"
    assert [v for _, v in documents(literal)] == [{"a": "1\n", "b": "yes"}]


def test_json_is_read_as_json() -> None:
    """Covers concatenated documents, as from `kubectl get -o json` in a loop, and float
    overflow."""
    text = b'{"a": 1e999, "b": 123456789012345678901}\n{"a":\t[true, null, 1.5]}'
    assert list(documents(text)) == [
        (1, {"a": "1e999", "b": 123456789012345678901}),
        (2, {"a": [True, None, 1.5]}),
    ]


def test_excessive_alias_expansion_is_rejected_like_kubectl() -> None:
    rows = [f"l{i}: &l{i} [{','.join([f'*l{i - 1}'] * 10)}]\n" for i in range(1, 10)]
    with pytest.raises(Unparsable, match="aliases expand to more than 400,000 values"):
        list(documents(("l0: &l0 [x]\n" + "".join(rows)).encode()))
