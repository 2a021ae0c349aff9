"""Regenerating the release data of the two newest minor versions gives identical bytes.

Reads about 200 MB of Go module source, which is downloaded if it is not cached, and compiles two
small Go binaries. Takes about a minute on two cores, plus two minutes the first time that the
Kubernetes API packages are compiled.
"""

import sys

import pytest

from support.conversions import verdicts
from support.paths import ROOT

sys.path.insert(0, str(ROOT))

from tools.release_data import conversions, extract, history, openapi, scheme, sources, tables
from tools.release_data.__main__ import build_tables

NEWEST = (sources.LAST_MINOR - 1, sources.LAST_MINOR)

pytestmark = pytest.mark.full


@pytest.mark.parametrize("minor", NEWEST)
def test_minor_version_extract_is_reproducible(minor: int) -> None:
    assert extract.encode(extract.minor(minor)) == extract.path(minor).read_bytes()
    document = openapi.load(sources.kubernetes(minor)["k8s.io/kubernetes"][1])
    assert openapi.schema(document) == history.at(history.load(), minor)
    assert scheme.kinds(sources.directories(minor)) == scheme.at(scheme.load(), minor)


def test_etcd_flag_extract_is_reproducible() -> None:
    line = max(sources.ETCD)
    assert (
        extract.encode(extract.etcd_flags(line))
        == (extract.EXTRACTS / f"etcd-{line}.json").read_bytes()
    )


def test_tables_are_reproducible() -> None:
    for name, data in build_tables().items():
        assert (tables.DATA / name).read_bytes() == data, (
            f"{name}: run `… tools.release_data build`"
        )


@pytest.mark.parametrize("minor", NEWEST)
def test_removed_kinds_match_the_openapi_documents(
    minor: int,
) -> None:
    """Compares with the releases' OpenAPI documents rather than with the extracts."""

    def kinds(n: int) -> set[str]:
        return set(openapi.kinds(openapi.load(sources.kubernetes(n)["k8s.io/kubernetes"][1])))

    if minor == NEWEST[0]:  # Use the previous extract to avoid downloading a third release.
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


SCHEME = conversions.schemes(conversions.load())[-1]
CONVERSIONS = [pair for pair, row in conversions.load().items() if row["minor"] == SCHEME]
PODS = ("Deployment", "DaemonSet", "StatefulSet", "ReplicaSet", "CronJob", "VolumeAttachment")
"""Kinds with so many fields that each takes a minute. The object test below covers them."""


def test_api_version_differences_are_reproducible() -> None:
    """Uses the defaulting and conversion functions of the newest release."""
    known, few = conversions.load(), [p for p in CONVERSIONS if not p.endswith(PODS)]
    assert conversions.differences(SCHEME, few) == {pair: known[pair] for pair in few}


def test_fix_applies_only_to_objects_that_convert_unchanged() -> None:
    """This is the same check as the fast test, with ten times as many objects."""
    objects = conversions.query(SCHEME, "objects", "60", *CONVERSIONS)
    fixed = 0
    for old, to, same, finding in verdicts(objects):
        assert same or not finding.fixable, (old, to, finding)
        fixed += finding.fixable
    assert fixed > 1000
