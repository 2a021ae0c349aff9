"""Audit logs: the prefilter finds exactly the relevant records, which are grouped by client."""

import gzip
import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pawl.check.adapters.scan import audit
from pawl.check.adapters.scan.audit import (
    AuditLog,
    audit_log_from_flags,
    read_blocks,
    read_local_log,
)
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.auditlog import (
    DEPRECATED,
    CallAggregator,
    first_timestamp_in,
    matching_lines,
    search_patterns,
)
from pawl.check.scan.facts import AuditLogFile, ClientCalls, ServedResource, UnavailableSource
from pawl.core.release_data.store import default_release_data

SERVED = (
    ServedResource(api_version="batch/v1beta1", kind="CronJob", resource="cronjobs"),
    ServedResource(
        api_version="networking.k8s.io/v1beta1", kind="ServiceCIDR", resource="servicecidrs"
    ),
    ServedResource(api_version="apps/v1", kind="Deployment", resource="deployments"),
)


def verdicts(target: str = "1.25") -> ApiVerdicts:
    made = ApiVerdicts(ManifestChecker(default_release_data(), target))
    for fact in SERVED:
        made.add_served(fact)
    return made


def record(
    group: str = "batch",
    version: str = "v1beta1",
    resource: str = "cronjobs",
    *,
    removed: str = "1.25",
    time: str = "2026-11-23T10:00:00.000001Z",
    stage: str = "ResponseComplete",
    agent: str = "velero/v1",
    verb: str = "list",
) -> bytes:
    notes = {"authorization.k8s.io/decision": "allow"}
    if removed:
        notes |= {"k8s.io/deprecated": "true", "k8s.io/removed-release": removed}
    return json.dumps(
        {
            "kind": "Event",
            "stage": stage,
            "verb": verb,
            "user": {"username": "v"},
            "sourceIPs": ["198.18.0.9"],
            "userAgent": agent,
            "objectRef": {
                "resource": resource,
                "namespace": "a",
                "apiGroup": group,
                "apiVersion": version,
            },
            "requestReceivedTimestamp": time,
            "annotations": notes,
        },
        separators=(",", ":"),
    ).encode()


PLAIN = record("apps", "v1", "deployments", removed="")


def calls(data: bytes, target: str = "1.25") -> list[ClientCalls]:
    aggregator = CallAggregator("cp-1")
    for line in matching_lines(data, search_patterns(verdicts(target), "1.24")):
        aggregator.add(line)
    assert aggregator.unparsable == 0
    return list(aggregator.facts())


def test_records_are_grouped_by_client_and_api() -> None:
    data = b"\n".join(
        [
            PLAIN,
            record(),
            record(verb="watch", time="2026-11-23T11:00:00Z"),
            record(stage="RequestReceived"),
            record(agent="other/v2"),
            PLAIN,
        ]
    )
    (first, second) = calls(data)
    assert (first.agent, first.count, first.verbs) == ("velero/v1", 2, ("list", "watch"))
    assert first.last[:19] == "2026-11-23T11:00:00"
    assert (first.removed, first.addresses, first.namespaces) == ("1.25", ("198.18.0.9",), ("a",))
    assert (second.agent, second.count) == ("other/v2", 1)


def test_api_never_marked_deprecated_is_matched_by_group_and_version() -> None:
    unmarked = record("networking.k8s.io", "v1beta1", "servicecidrs", removed="")
    assert [c.resource for c in calls(unmarked, "1.37")] == ["servicecidrs"]
    assert calls(unmarked, "1.36") == []


def test_only_served_apis_that_will_be_removed_are_searched_for() -> None:
    assert search_patterns(verdicts("1.25"), "1.24") == (
        DEPRECATED,
    )  # batch/v1beta1 is marked since 1.21
    assert set(search_patterns(verdicts("1.37"), "1.20")) > {DEPRECATED}


def test_truncated_record_is_counted() -> None:
    aggregator = CallAggregator("cp-1")
    aggregator.add(record()[:-20])
    assert (aggregator.unparsable, aggregator.facts()) == (1, ())


@given(
    st.lists(st.sampled_from([b"", b"x", b"aa", b"ab", b"xabx", b"bb", b"abab"]), max_size=12),
    st.booleans(),
)
def test_prefilter_finds_each_matching_line_once(lines: list[bytes], end: bool) -> None:
    block = b"\n".join(lines) + (b"\n" if end else b"")
    expected = (b"ab", b"bb")
    assert list(matching_lines(block, expected)) == [
        x for x in lines if any(w in x for w in expected)
    ]


@given(st.lists(st.binary(max_size=9).map(lambda b: b.replace(b"\n", b"-")), max_size=9))
def test_blocks_are_whole_lines_and_lose_nothing(lines: list[bytes]) -> None:
    import io

    data = b"\n".join(lines)
    blocks = list(read_blocks(io.BytesIO(data), size=4))
    assert b"".join(blocks) == data
    assert all(b.endswith(b"\n") for b in blocks[:-1])


@pytest.mark.parametrize("name", ["audit.log", "audit-2026.log.gz"])
def test_local_log_file_is_read(tmp_path: Path, name: str) -> None:
    path = tmp_path / name
    data = b"\n".join([PLAIN, record(time="2026-11-23T12:00:00Z"), b""])
    path.write_bytes(gzip.compress(data) if name.endswith(".gz") else data)
    facts = read_local_log(path, [DEPRECATED])
    assert [type(f) for f in facts] == [ClientCalls, AuditLogFile]
    log = facts[1]
    assert isinstance(log, AuditLogFile)
    assert log.first[:13] == "2026-11-23T10"


def test_unreadable_local_file_is_reported(tmp_path: Path) -> None:
    (missing,) = read_local_log(tmp_path / "none", [DEPRECATED])
    assert isinstance(missing, UnavailableSource)
    cut = tmp_path / "cut.gz"
    cut.write_bytes(gzip.compress(record() * 1000)[:-30])
    assert any(isinstance(f, UnavailableSource) for f in read_local_log(cut, [DEPRECATED]))


def test_audit_log_path_is_derived_from_flags() -> None:
    flags = ["--a=b", "--audit-log-path=/var/log/audit.log"]
    assert audit_log_from_flags("h", flags) == AuditLog(host="h", path="/var/log/audit.log")
    assert audit_log_from_flags("h", ["--a=b"]).path == ""
    assert audit_log_from_flags("h", flags, "/srv/audit.log").path == "/srv/audit.log"
    assert audit_log_from_flags("h", flags, "").path == audit.IN_CONTAINER
    assert audit_log_from_flags("h", []).path == audit.UNKNOWN


def test_timestamp_is_extracted_from_a_record() -> None:
    assert first_timestamp_in(record()) == "2026-11-23T10:00:00.000001Z"
    assert first_timestamp_in(b"{}") == ""
