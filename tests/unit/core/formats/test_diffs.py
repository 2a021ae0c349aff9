"""Diffs of whole objects and text files."""

import textwrap
from typing import Any

import pytest

from pawl.core.adapters.charts.helm_cli import without_secrets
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


@pytest.mark.parametrize(
    "values",
    [
        {"password": "s3cr3t-ä"},
        {"basicAuth": "alice:s3cr3t\nbob:s3cr4t\n"},
        {"config": "token: abc123\npass s3cr3t\n"},
        {"config": "port 6379\nlicense 0123-s3cr3t-4567\n"},
    ],
)
def test_helm_value_stays_out_of_a_diff_however_a_chart_indents_it(values: dict[str, str]) -> None:
    (text,) = values.values()
    old, new = ({"data": {"file": textwrap.indent(text, " " * width)}} for width in (0, 2))
    for diff in (object_diff(None, new), object_diff(old, new)):
        assert diff
        assert "s3cr" not in without_secrets("\n".join(diff), values)


@pytest.mark.parametrize(
    "text",
    [
        "- name: DB_PASSWORD\n  value: s3cr3t\n",
        "password: |\n  s3cr3t\n",
        'auth = "s3cr3t"\n',
        "requirepass s3cr3t\n",
        "etcd {\n    credentials root s3cr3t\n}\n",
        "aws_access_key ID s3cr3t\n",
        "<password>s3cr3t</password>\n",
    ],
)
def test_secret_in_an_edited_text_is_hidden(text: str) -> None:
    old, new = ({"data": {"file": content}} for content in (f"{text}ttl 30\n", "ttl 60\n"))
    diff = object_diff(old, new)
    assert "    - ttl 30" in diff
    assert "s3cr" not in str((diff, object_diff(old, None)))


def test_variable_or_entry_that_may_be_a_key_is_hidden_but_a_reference_is_not() -> None:
    env = [
        {"name": "SIGNING_KEY", "value": "s3cr3t"},
        {"name": "AUTH", "valueFrom": {"secretKeyRef": {"name": "accounts", "key": "operator"}}},
    ]
    diff = str(object_diff(pod(env=env) | {"data": {"ipsec-key": "s3cr3t"}}, pod(env=[])))
    assert "s3cr" not in diff
    assert all(name in diff for name in ("SIGNING_KEY", "ipsec-key", "accounts", "operator"))


def test_login_without_a_scheme_is_hidden_but_an_image_digest_is_not() -> None:
    variable = {"name": "UPSTREAM", "value": "ana:madeup@proxy.example.org:3128"}
    pod = {"kind": "Pod", "spec": {"env": [variable], "image": "pause:3.10@sha256:0123"}}
    text = "\n".join(object_diff({"kind": "Pod", "spec": {}}, pod))
    assert "madeup" not in text
    assert "pause:3.10@sha256:0123" in text
