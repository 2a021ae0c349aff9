"""Diffs of whole objects and text files."""

from __future__ import annotations

from typing import Any

from pawl.core.formats.diffs import object_diff, text_diff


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


def test_diff_shows_only_the_changed_lines_of_a_text_field() -> None:
    old, new = ({"data": {"Corefile": f"errors\ncache {ttl}\n"}} for ttl in (30, 60))
    assert object_diff(old, new) == ("~ data.Corefile", "    - cache 30", "    + cache 60")


def test_changed_secret_is_reported_without_its_value() -> None:
    diffs = [
        object_diff(*(pod(env=[{"name": "API_TOKEN", "value": v}]) for v in ("s3cr3t", "s3cr4t"))),
        object_diff(pod(args=[]), pod(args=["--password", "s3cr3t"])),
        object_diff(None, {"kind": "Secret", "data": {"a": "s3cr3t"}}),
        text_diff("token: s3cr3t\n", "token: s3cr4t\n"),
    ]
    assert all(diffs)
    assert "s3cr" not in str(diffs)
