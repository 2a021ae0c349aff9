"""A List that is read item by item gives the same results as a full parse, and as documents."""

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pawl.check.adapters.manifests.linting import Linter
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.core.documents.yaml_list import SkippedItem, read_list
from pawl.core.formats.yaml_header import peek, split
from pawl.core.release_data.store import default_release_data
from support.paths import ROOT

CHECKER = ManifestChecker(default_release_data(), "1.37")
SERVICE = b"apiVersion: v1\nkind: Service\nmetadata:\n  name: web\n"
CRONJOB = b"apiVersion: batch/v1beta1\nkind: CronJob\nmetadata:\n  name: nightly\n"
CASES = sorted((ROOT / "tests/cases/lint").glob("*.yaml"))


class FullParse(Linter):
    def _list_items(self, *_):
        return False


def results(data: bytes, kind: type[Linter] = Linter):
    linter = kind(CHECKER)
    linter.data(data, "x.yaml")
    return linter.findings, linter.not_read, linter.objects, linter.documents, linter.notes


def as_list(documents: list[bytes], indent: bytes = b"") -> bytes:
    items = (d.rstrip(b"\n").replace(b"\n", b"\n  " + indent) + b"\n" for d in documents)
    return b"apiVersion: v1\nitems:\n%skind: List\n" % b"".join(indent + b"- " + i for i in items)


def manifests(data: bytes) -> list[bytes]:
    """Return the documents of a file that have a header, and are valid by themselves."""
    texts = (chunk.text for chunk in split(data) if peek(chunk).api_version)
    return [text for text in texts if not results(text)[1] and b"\n..." not in text]


@pytest.mark.parametrize("indent", [b"", b"  "])
def test_every_lint_case_has_the_same_findings_in_a_list(indent: bytes) -> None:
    def summary(data: bytes):
        findings, not_read, objects, *_ = results(data)
        return [(f.code, f.kind, f.name, f.message) for f in findings], not_read, objects

    documents = [text for case in CASES for text in manifests(case.read_bytes())]
    assert len(documents) > 50
    for document in documents:
        data = as_list([SERVICE, document, CRONJOB], indent)
        assert results(data) == results(data, FullParse), document
        assert summary(data) == summary(b"\n---\n".join([SERVICE, document, CRONJOB])), document


@pytest.mark.parametrize("indent", [b"", b"  "])
@pytest.mark.parametrize("newline", [b"\n", b"\r\n"])
def test_only_the_selected_items_are_parsed(indent: bytes, newline: bytes) -> None:
    data = as_list([SERVICE, CRONJOB, SERVICE], indent).replace(b"\n", newline)
    first, second, third = read_list(data, 1, CHECKER.needs_parsing)
    assert (first, third) == (SkippedItem("v1", "Service", 3), SkippedItem("v1", "Service", 11))
    assert [(n.text("kind"), n.line) for n in second.get("items").items()] == [("CronJob", 7)]


FRAGMENTS = [
    b'  note: "open', b'  more: closed"', b"  note: [open,", b"  ]", b"  text: |", b"    text",
    b"- apiVersion: v1", b"  kind: Pod", b"- {apiVersion: batch/v1beta1, kind: CronJob}", b"-",
    b"- text", b"- - kind: Pod", b"- |", b"-\tx", b"- &base", b"  spec: &base {a: b}", b"- *base",
    b"  <<: *base", b"  other: [*missing]", b"  apiVersion: batch/v1beta1", b"  kind: PodList",
    b"# comment", b"  # comment", b"", b" misplaced: key", b"\tkey: value", b"  a: b: c", b"...",
    b"items:", b"items: []", b"kind: PodList", b'text: "open', b'closed"', b"{{- end }}",
    b"  name: {{ .name }}-x", b"  a: \xff", b"  a: b\r- apiVersion: batch/v1beta1\r  kind: CronJob",
    "  a: b\u2028- apiVersion: batch/v1beta1\u2028  kind: CronJob".encode(),
]  # fmt: skip


@settings(max_examples=400, deadline=None, derandomize=True)
@given(st.lists(st.tuples(st.integers(0, 16), st.sampled_from(FRAGMENTS)), max_size=4))
@example([(4, b"    text")])
@example([(3, b'  note: "open'), (5, b'  more: closed"')])
@example([(3, b"  note: [open,"), (5, b"  ]")])
def test_an_irregular_or_broken_list_has_the_results_of_a_full_parse(insertions) -> None:
    lines = as_list([SERVICE, CRONJOB, SERVICE]).split(b"\n")
    for position, fragment in insertions:
        lines.insert(position, fragment)
    data = b"\n".join(lines)
    assert results(data) == results(data, FullParse)


def test_a_string_that_looks_like_an_item_does_not_hide_the_rest_of_its_object() -> None:
    pod = (
        b'- apiVersion: v1\n  kind: Pod\n  note: "\n- apiVersion: v1\n  kind: Service\n  end: x"\n'
    )
    data = b"apiVersion: v1\nkind: List\nitems:\n%s  spec: {volumes: [glusterfs: {a: b}]}\n" % pod
    assert [f.kind for f in results(data)[0]] == ["Pod"]
