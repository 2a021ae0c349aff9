"""Diffs name every field that changes, and show only harmless values."""

import itertools
import json
from collections.abc import Callable
from typing import Any

import pytest

from pawl.core.adapters.charts.helm_cli import without_secrets
from pawl.core.formats.chart_diffs import exceeding
from pawl.core.formats.diffs import flag_diff, object_diff


def pod(**container: Any) -> dict[str, Any]:
    return {"kind": "Pod", "spec": {"containers": [{"name": "dns", **container}]}}


def test_diff_names_a_list_item_by_its_name() -> None:
    assert object_diff(pod(image="a:1"), pod(image="a:2")) == (
        '- spec.containers[dns].image: "a:1"',
        '+ spec.containers[dns].image: "a:2"',
    )


def test_diff_ignores_what_the_server_maintains() -> None:
    metadata = {"uid": "1", "annotations": {"deployment.kubernetes.io/revision": "2"}}
    assert object_diff(pod(), pod() | {"status": {"phase": "Running"}, "metadata": metadata}) == ()


def test_diff_reports_a_changed_order() -> None:
    assert object_diff(pod(args=["a", "b"]), pod(args=["b", "a"])) == (
        "~ spec.containers[dns].args: the order changes",
    )


def test_text_field_shows_its_versions_and_the_places_of_other_changes() -> None:
    text = "errors\nkubernetesVersion: v1.{0}.0\nready\ncache {0}\n"
    old, new = ({"data": {"file": text.format(number)}} for number in (33, 34))
    assert object_diff(old, new) == (
        "~ data.file",
        "    - kubernetesVersion: v1.33.0",
        "    + kubernetesVersion: v1.34.0",
        "    - line 4",
        "    + line 4",
    )


PLACES: dict[str, Callable[[Any], dict[str, Any]]] = {
    "DATABASE": lambda value: pod(env=[{"name": "DATABASE", "value": value}]),
    "args": lambda value: pod(args=["--db", value]),
    "--db=": lambda value: pod(args=[f"--db={value}"]),
    "command": lambda value: pod(command=["sh", "-c", f"--feature-gates=A=true {value}"]),
    "httpHeaders": lambda value: pod(probe={"httpHeaders": [{"name": "X", "value": value}]}),
    "data.image": lambda value: {"data": {"image": value}},
    "data.file": lambda value: {"data": {"file": f"port 1\nname: {value}\n"}},
    "annotations.name": lambda value: {"metadata": {"annotations": {"name": value}}},
    "spec.resources": lambda value: {"spec": {"resources": f"a\n{value}"}},
    "spec.targets": lambda value: {"spec": {"targets": [{"url": value}, [value]]}},
    "redacted": lambda value: {"kind": "Secret", "data": {"a": value}},
}


@pytest.mark.parametrize("field", PLACES)
@pytest.mark.parametrize("value", ["Server=db;Uid=shop;Pwd=7391", "7391", 7391, "a\n7391\n"])
def test_diff_names_the_field_but_never_shows_its_value(field: str, value: object) -> None:
    secret, other = PLACES[field](value), PLACES[field]("other")
    assert field in "\n".join(object_diff(other, secret))
    for old, new in itertools.permutations((secret, other, None, pod()), 2):
        assert "7391" not in str(object_diff(old, new))


def test_harmless_values_are_shown_inside_a_new_object() -> None:
    new = pod(image="a:1@sha256:01", tty=True, resources={"limits": {"memory": "1Gi"}})
    assert "redacted" not in str(object_diff(None, new))


def test_stored_diff_that_shows_every_value_covers_the_same_change() -> None:
    stored = ("~ data.file", "    - b", "    + c", "- spec.ttl: 1", "+ spec.ttl: 2")
    old = {"data": {"file": "a\nb"}, "spec": {"ttl": 1}}
    assert not exceeding(object_diff(old, {"data": {"file": "a\nc"}, "spec": {"ttl": 2}}), stored)
    assert exceeding(object_diff(old, old | {"spec": {"ttl": 1, "other": 2}}), stored)


def test_flag_diff_shows_the_values_of_the_flags_that_pawl_sets() -> None:
    diff = flag_diff(["--v=2", "--db=7391", "7391"], ["--v=2", "--emulated-version=1.33"])
    assert diff == ("- --db=[redacted]", "- [redacted]", "+ --emulated-version=1.33")


@pytest.mark.parametrize("value", ["Pwd=7391", 'a"7391-ä', "port 1\n  pass 7391\n"])
def test_helm_error_keeps_only_harmless_values(value: str) -> None:
    values = {"db": [{"url": value}], "image": "example:1.0"}
    quoted = json.dumps(value, ensure_ascii=False)
    text = without_secrets(f"example:1.0: {quoted} near {value.splitlines()[-1].strip()}", values)
    assert text == 'example:1.0: "[redacted]" near [redacted]'
