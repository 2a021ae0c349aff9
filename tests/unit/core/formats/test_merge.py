"""Three-way merges of JSON values, and of kubeadm's workloads."""

from typing import Any

import msgspec
import pytest

from pawl.core.adapters.kube.objects import WorkloadObject
from pawl.core.adapters.kube.rollouts import as_add_on
from pawl.core.formats.kubeadm_objects import main_container, upgraded
from pawl.core.formats.merge import merge
from pawl.core.model.facts.add_ons import at_release, release_of
from pawl.core.model.version import Version
from pawl.core.release_data import corefile
from pawl.core.rules import coredns

A, B, C = ({"key": name} for name in "abc")


def workload(name: str, image: str) -> dict[str, Any]:
    return {"spec": {"template": {"spec": {"containers": [{"name": name, "image": image}]}}}}


@pytest.mark.parametrize(
    ("base", "live", "new", "merged"),
    [
        ({"a": 1, "b": 1}, {"a": 2, "b": 1}, {"a": 1, "b": 2}, {"a": 2, "b": 2}),
        ({"a": 1, "b": 1}, {"b": 1}, {"a": 1, "c": 0}, {"c": 0}),
        (None, {"a": 1}, {"b": False}, {"a": 1, "b": False}),
        ([A, B], [C, B, A], [B], [C, B]),
        ([A], [A, C], [B], [C, B]),
        (
            [{"name": "a", "port": 1}],
            [{"name": "z"}, {"name": "a", "port": 1, "own": 1}],
            [{"name": "a", "port": 2}, {"name": "b"}],
            [{"name": "z"}, {"name": "a", "port": 2, "own": 1}, {"name": "b"}],
        ),
        ("cache 30\n", "cache 60\n", "cache 30\nloop\n", "cache 60\n"),
    ],
)
def test_merge_keeps_independent_changes(base: Any, live: Any, new: Any, merged: Any) -> None:
    assert merge(base, live, new) == (merged, [])


@pytest.mark.parametrize(
    ("base", "live", "new"),
    [
        (1, 2, 3),
        (None, 2, 3),
        ({"port": 1}, None, {"port": 2}),
        ({"port": 1}, {"port": 2}, None),
        (["--v=1"], ["--v=2"], ["--v=3"]),
        ([A], [B], [C]),
    ],
)
def test_conflict_names_the_field_and_keeps_the_live_value(base: Any, live: Any, new: Any) -> None:
    merged, conflicts = merge(*({"spec": {"field": value}} for value in (base, live, new)))
    assert (merged["spec"].get("field"), conflicts) == (live, ["spec.field"])


@pytest.mark.parametrize(
    ("live", "expected"),
    [
        ("registry.k8s.io/coredns/coredns:v1.11.1", "registry.k8s.io/coredns/coredns:v1.12.0"),
        ("k8s.gcr.io/coredns:v1.8.6", "registry.k8s.io/coredns/coredns:v1.12.0"),
        ("mirror.example:5000/dns:v1.11.3@sha256:ab", "mirror.example:5000/dns:v1.12.0"),
        ("mirror.example/dns:v1.12.0@sha256:ab", "mirror.example/dns:v1.12.0@sha256:ab"),
        ("coredns/coredns:1.11.3", "coredns/coredns:1.12.0"),
    ],
)
def test_image_gets_the_new_version_in_the_operators_repository(live: str, expected: str) -> None:
    base, new = (
        workload("coredns", f"registry.k8s.io/coredns/coredns:{tag}")
        for tag in ("v1.11.3", "v1.12.0")
    )
    merged, conflicts = upgraded(coredns.WORKLOAD, base, workload("dns", live), new)
    assert (main_container(merged), conflicts) == ({"name": "dns", "image": expected}, [])


def test_stock_image_follows_a_changed_image_repository() -> None:
    base, live, new = (
        workload("coredns", image)
        for image in (
            "mirror.example/coredns:v1.11.3",
            "registry.k8s.io/coredns/coredns:v1.11.3",
            "mirror.example/coredns:v1.12.0",
        )
    )
    assert upgraded(coredns.WORKLOAD, base, live, new) == (new, [])


def test_sidecar_in_first_place_does_not_count_as_the_add_on() -> None:
    found = workload("coredns", "registry.k8s.io/coredns/coredns:v1.11.3")
    found["metadata"] = {"namespace": "kube-system", "name": "coredns"}
    found["spec"]["template"]["spec"]["containers"].insert(0, {"name": "log", "image": "log:2.0.0"})
    add_on = as_add_on("Deployment", msgspec.convert(found, WorkloadObject))
    assert release_of(add_on) == "1.11.3"
    assert dict(at_release(add_on.images, "1.11.1"))["log"] == "log:2.0.0"


def test_no_supported_coredns_release_needs_a_corefile_migration() -> None:
    """pawl keeps an edited Corefile, so a release that removes an option needs a new rule."""
    removals = [row.since for row in corefile.shipped().rows if row.status == "removed"]
    assert max(map(Version.parse, removals)) == coredns.OLDEST_WITHOUT_MIGRATION
