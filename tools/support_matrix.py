"""Generate docs/reference/support.md, with the test status and the recorded results.

The page calls an upgrade "simulated" only because `simulated_upgrades` lists it, and
tests/slow/test_support_matrix.py plans and runs each entry of that list.
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple

from shard_records import Record, Result
from tiers import REQUIRED, ROTATION_WEEKS, SHARDS, WEEKLY

from pawl.core.model.version import Minor
from pawl.core.model.version_table import EMULATION_FLOOR, NEWEST_TESTED, OLDEST_SUPPORTED
from pawl.core.release_data.rows import latest_patches_by_minor
from pawl.core.release_data.store import default_release_data

LAYOUTS = ("kubeadm", "kubespray", "systemd")


class Upgrade(NamedTuple):
    """One kind of upgrade. `project` is "kubernetes" or "etcd"; equal minors mean a patch."""

    project: str
    source: Minor
    target: Minor
    layout: str


def tested_upgrades(result: Result) -> set[Upgrade]:
    """Return the upgrades that a run has tested."""
    pairs = {"kubernetes": result.kubernetes, "etcd": result.etcd}
    return {
        Upgrade(project, Minor.parse(before), Minor.parse(after), result.layout)
        for project, (before, after) in pairs.items()
        if before != after
    }


def minors(project: str) -> list[Minor]:
    """Return the supported minor versions of "kubernetes" or "etcd", oldest first."""
    oldest = OLDEST_SUPPORTED if project == "kubernetes" else Minor(3, 4)
    known = sorted(
        m
        for m in latest_patches_by_minor(default_release_data().releases)
        if m.major == oldest.major and m >= oldest
    )
    return [m for m in known if project == "etcd" or m <= NEWEST_TESTED]


def simulated_upgrades() -> list[Upgrade]:
    """Return every upgrade that the simulator test plans and runs."""
    kubernetes, etcd = minors("kubernetes"), minors("etcd")
    several = [(kubernetes[0], kubernetes[3]), (EMULATION_FLOOR, EMULATION_FLOOR + 3)]
    patches = [(minor, minor) for minor in (kubernetes[0], EMULATION_FLOOR, kubernetes[-1])]
    pairs = {
        "kubernetes": [*pairwise(kubernetes), *patches, *several, (kubernetes[0], kubernetes[-1])],
        "etcd": [*pairwise(etcd), (etcd[1], etcd[1]), (etcd[0], etcd[-1])],
    }
    return [
        Upgrade(project, source, target, layout)
        for project in pairs
        for source, target in pairs[project]
        for layout in LAYOUTS
    ]


def support_page(records: dict[str, Record], status_table: str) -> str:
    """Return the Markdown of docs/reference/support.md."""
    return _PAGE.format(status=status_table, results=_results(records), shards=_shards(records))


def _results(records: dict[str, Record]) -> str:
    header = ["Shard", "Layout", "Kubernetes", "etcd", "API servers, etcd members", "Duration"]
    header += ["Failed API requests", "Lost etcd writes", "Date"]
    rows = (
        [
            f"[{name}](#shard-{name})",
            f"{r.layout} ({r.note})" if r.note else r.layout,
            *(" → ".join(dict.fromkeys(pair)) for pair in (r.kubernetes, r.etcd)),
            f"{r.control_planes}, {r.etcd_members}",
            f"{r.seconds // 60} min {r.seconds % 60} s",
            f"{r.failed_api_requests} of {r.api_requests:,}",
            f"{r.lost_writes} of {r.etcd_writes:,}",
            record.date,
        ]
        for name, record in records.items()
        for r in record.results
    )
    return markdown_table(header, rows)


def _shards(records: dict[str, Record]) -> str:
    rows = (
        [
            f'`{name}` <a id="shard-{name}"></a>',
            tier.summary,
            _schedule(name),
            str(records.get(name, "No record")),
        ]
        for name, tier in SHARDS.items()
    )
    return markdown_table(["Shard", "Contents", "Runs", "Last passed"], rows)


def _schedule(shard: str) -> str:
    if variable := SHARDS[shard].tester_input:
        return f"Manually, with `{variable}`"
    interval = "Weekly" if shard in WEEKLY else f"Every {ROTATION_WEEKS} weeks"
    return f"{interval}, and for each release" if shard in REQUIRED else interval


def markdown_table(header: list[str], rows: Iterable[list[str]]) -> str:
    """Return a Markdown table without a final newline."""
    return "\n".join(f"| {' | '.join(row)} |" for row in (header, ["---"] * len(header), *rows))


_PAGE = """\
# Supported versions and test status

<!-- `make pages` generates this page with tools/support_table.py. Do not edit it. -->

## Test status

Each link leads to a recorded run on a real [test cluster](../project/lab.md). pawl's simulator, \
which runs no real binaries or host scripts, also covers every minor upgrade in these ranges, for \
kubeadm, Kubespray and systemd units. Older versions are unsupported, and newer ones need \
[`--allow-untested`](../how-to/release-data.md#plan-an-untested-minor-version).

{status}

## Results on real clusters

All machines of a test cluster share one host, and the tests shorten the soaks to a few seconds. \
In a cluster with one API server, API requests fail while that server or its etcd member restarts.

{results}

## Extended tests

`make test-extended SHARD=NAME` runs one shard, and updates this page if the shard passes. Each \
record applies to its commit, which can be older than the release. The intervals are those of the \
scheduled workflow `shards.yml`, which has not run on GitHub yet.

{shards}
"""
