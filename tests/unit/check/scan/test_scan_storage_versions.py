"""Storage versions in etcd: which resources to check, how to decode them, and the findings."""

import json

import pytest

from pawl.check.adapters.scan.storage_versions import (
    UnknownStorageVersion,
    layout_from_flags,
    stored_api_version,
)
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.collect import Collector
from pawl.check.scan.facts import RunningVersion, UnreadableObjects
from pawl.check.scan.rules import plan_findings
from pawl.check.scan.storage_versions import at_risk_resources
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.release_data.store import default_release_data


def names(target: str, *served: tuple[str, str]) -> dict[str, list[str]]:
    found = at_risk_resources(default_release_data(), target, set(served))
    return {s.name: sorted(s.versions) for s in found}


def test_undecodable_versions_of_surviving_resources_are_checked() -> None:
    at_1_37 = names("1.37")
    assert at_1_37["priorityclasses.scheduling.k8s.io"] == ["scheduling.k8s.io/v1alpha1"]
    assert at_1_37["servicecidrs.networking.k8s.io"] == ["networking.k8s.io/v1alpha1"]
    assert "priorityclasses.scheduling.k8s.io" not in names("1.35"), "1.35 still reads it"
    assert "ingresses.networking.k8s.io" not in at_1_37, (
        "v1beta1 is not served but can still be decoded"
    )
    assert "podsecuritypolicies.policy" not in at_1_37, (
        "the resource is removed, so its stored objects are never read"
    )


def test_disabled_by_default_resource_is_checked_only_if_enabled() -> None:
    served = ("scheduling.k8s.io", "workloads")
    assert "workloads.scheduling.k8s.io" not in names("1.37")
    assert names("1.37", served)["workloads.scheduling.k8s.io"] == [
        "scheduling.k8s.io/v1alpha1",
        "scheduling.k8s.io/v1alpha2",
    ]


def test_no_version_is_unreadable_while_it_is_served() -> None:
    lost = [r for r in default_release_data().apis if r.unreadable]
    assert len(lost) > 30
    for row in lost:
        assert row.what == "object"
        assert row.removed, row.name
        assert minor_sort_key(row.removed) <= minor_sort_key(row.unreadable), row.name


def test_release_data_lists_unreadable_storage_versions() -> None:
    rows = [row for row in default_release_data().apis if row.unreadable]
    assert {(r.kind, r.unreadable) for r in rows} >= {("ServiceCIDR", "1.34"), ("CronJob", "1.21")}
    assert all(r.resource for r in rows)


def protobuf(version: str, kind: str) -> bytes:
    def field(number: int, value: bytes) -> bytes:
        return bytes([number << 3 | 2, len(value)]) + value

    meta = field(1, version.encode()) + field(2, kind.encode())
    return b"k8s\x00" + field(1, meta) + field(2, b"\x0a\x03\x0a\x01a")


def test_stored_version_is_decoded_from_json_and_protobuf() -> None:
    body = {"kind": "IPAddress", "apiVersion": "networking.k8s.io/v1alpha1", "spec": {}}
    assert stored_api_version(json.dumps(body).encode()) == "networking.k8s.io/v1alpha1"
    assert (
        stored_api_version(protobuf("scheduling.k8s.io/v1", "PriorityClass"))
        == "scheduling.k8s.io/v1"
    )


@pytest.mark.parametrize(
    ("value", "why"),
    [
        (b"k8s:enc:aescbc:v1:key1:\x00\x01", "encrypted at rest"),
        (b"\xd9\xd9\xf7\xa1", "unsupported encoding"),
        (b"k8s\x00", "not valid protobuf"),
        (b"k8s\x00\x0a\x50\x0a\x02v1", "not valid protobuf"),
        (b"k8s\x00\x12\x02v1", "not valid protobuf"),
        (b'{"apiVersion": 1}', "not valid JSON"),
        (b"", "unsupported encoding"),
    ],
)
def test_undecodable_value_reports_the_reason(value: bytes, why: str) -> None:
    with pytest.raises(UnknownStorageVersion, match=why):
        stored_api_version(value)


def test_storage_layout_is_derived_from_api_server_flags() -> None:
    assert layout_from_flags(()).prefix == "/registry"
    layout = layout_from_flags(
        ("--etcd-prefix=k8s/", "--etcd-servers-overrides=/events#https://e:1,apps/foos#https://f:1")
    )
    assert (layout.prefix, layout.overridden_resources) == ("/k8s", ("events", "apps/foos"))


def test_unreadable_objects_block_the_plan_and_are_listed() -> None:
    collector = Collector(ManifestChecker(default_release_data(), "1.37"), now=0.0)
    collector.add(
        [
            RunningVersion(minor="1.35"),
            UnreadableObjects(
                resource="priorityclasses",
                kind="PriorityClass",
                api_version="scheduling.k8s.io/v1alpha1",
                count=2,
                examples=("old", "older"),
            ),
        ]
    )
    (found,) = plan_findings(collector.report().findings)
    assert (found.code, found.severity, found.minor) == ("PAWL-S017", "blocker", "1.36")
    assert found.where == "etcd/priorityclasses.scheduling.k8s.io"
    assert found.message == (
        "2 objects are stored in etcd as scheduling.k8s.io/v1alpha1, which API servers 1.36 and "
        "later cannot read: listing priorityclasses fails; examples: old, older."
    )
    assert "kubectl replace" in found.remedy
