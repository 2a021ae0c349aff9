"""The two newest minors derive again, from their own source, to the very same bytes.

Reads some 200 MB of Go module source (downloaded when it is not in the module cache) and compiles
two small Go programs; about a minute on two cores, and two more when Kubernetes' API packages are
compiled for the first time.
"""

from __future__ import annotations

import sys

import pytest

from support.conversions import verdicts
from support.paths import ROOT

sys.path.insert(0, str(ROOT))

from tools.knowledge import conversions, extract, history, openapi, scheme, sources, tables
from tools.knowledge.__main__ import built

NEWEST = (sources.LAST_MINOR - 1, sources.LAST_MINOR)

pytestmark = pytest.mark.full


@pytest.mark.parametrize("minor", NEWEST)
def test_a_minor_derives_to_the_same_bytes(minor: int) -> None:
    assert extract.encode(extract.minor(minor)) == extract.path(minor).read_bytes()
    document = openapi.load(sources.kubernetes(minor)["k8s.io/kubernetes"][1])
    assert openapi.schema(document) == history.at(history.load(), minor)
    assert scheme.kinds(sources.directories(minor)) == scheme.at(scheme.load(), minor)


def test_etcds_flags_derive_to_the_same_bytes() -> None:
    line = max(sources.ETCD)
    assert (
        extract.encode(extract.etcd_flags(line))
        == (extract.EXTRACTS / f"etcd-{line}.json").read_bytes()
    )


def test_the_tables_build_to_the_same_bytes() -> None:
    for name, data in built().items():
        assert (tables.DATA / name).read_bytes() == data, f"{name}: run `… tools.knowledge build`"


@pytest.mark.parametrize("minor", NEWEST)
def test_removed_kinds_are_absent_from_the_release_and_present_in_the_one_before(
    minor: int,
) -> None:
    """Against the releases' own OpenAPI documents, not against the extracts."""

    def kinds(n: int) -> set[str]:
        return set(openapi.kinds(openapi.load(sources.kubernetes(n)["k8s.io/kubernetes"][1])))

    if minor == NEWEST[0]:  # the one before the oldest of them needs one source more
        before, after = set(extract.load(minor - 1)["kinds"]), kinds(minor)
    else:
        before, after = kinds(minor - 1), kinds(minor)
    from pawl.core.release_data.store import default_release_data

    rows = [
        r
        for r in default_release_data().apis
        if r.removed == f"1.{minor}" and r.what != "subresource"
    ]
    named = {f"{r.group}/{r.version}/{r.kind}" for r in rows}
    assert named == before - after - {
        k for k in before - after if extract.load(minor - 1)["kinds"][k]["what"] == "subresource"
    }


CONVERSIONS = [
    pair for pair, row in conversions.load().items() if row["minor"] == sources.LAST_MINOR
]
PODS = ("Deployment", "DaemonSet", "StatefulSet", "ReplicaSet", "CronJob", "VolumeAttachment")
"""Kinds with so many fields that trying each takes a minute; the objects below hold them too."""


def test_what_changes_with_an_api_version_derives_again() -> None:
    """By the defaulting and conversion functions of the newest release."""
    known, few = conversions.load(), [p for p in CONVERSIONS if not p.endswith(PODS)]
    assert conversions.differences(sources.LAST_MINOR, few) == {pair: known[pair] for pair in few}


def test_fix_mends_only_what_the_newest_release_makes_the_same_of() -> None:
    """As the fast test does with a small corpus, with ten times as many objects."""
    objects = conversions.ask(sources.LAST_MINOR, "objects", "60", *CONVERSIONS)
    fixed = 0
    for old, to, same, finding in verdicts(objects):
        assert same or not finding.fixable, (old, to, finding)
        fixed += finding.fixable
    assert fixed > 1000
