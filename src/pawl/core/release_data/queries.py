"""Queries on pawl's data about Kubernetes releases: what each minor version removes, and what
replaces it.

Queries for a minor version that the data does not cover are rejected, because an empty result would
wrongly suggest that nothing was removed.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from pawl.core.model.errors import ConfigError
from pawl.core.release_data.rows import Api, Flag, ReplacementApi, minor_sort_key
from pawl.core.release_data.store import ReleaseData


class Removal(msgspec.Struct, frozen=True, kw_only=True):
    """A removed API, as listed by `pawl knowledge removals`."""

    group: str
    version: str
    kind: str
    stage: str
    default_served: bool
    introduced: str
    deprecated: str
    removed: str
    replacement: str
    field_compatible: bool | None
    source: str


class UnreadableStorageVersion(msgspec.Struct, frozen=True, kw_only=True):
    """An API version in which objects may be stored in etcd, and which API servers can no longer
    read starting with the minor version `unreadable`.

    `pawl knowledge storage-versions` lists these rows.
    """

    group: str
    version: str
    kind: str
    resource: str
    removed: str
    unreadable: str
    source: str


class Coverage(msgspec.Struct, frozen=True, kw_only=True):
    """The completeness, sources and date of the release data for one minor version."""

    target: str
    as_of: str
    sources: dict[str, str]
    missing: tuple[str, ...]
    removed: dict[str, int]
    verdict: str
    disagreements: int


_MINOR = re.compile(r"v?(\d+)\.(\d+)(?:\.\d+(?:[-+].*)?)?", re.ASCII)
"""Matches a minor version or a release, including vendor builds such as "v1.36.2+k3s1"."""


def require_known_minor(knowledge: ReleaseData, minor: str) -> str:
    """Normalize a version such as "v1.37" or "1.37.2-rc.1" to its minor version, "1.37".

    Raises:
        ConfigError: The version is invalid, or the release data does not cover it.
    """
    match = _MINOR.fullmatch(minor.strip())
    if match is None:
        raise ConfigError(
            "target", [f"{minor!r} is not a Kubernetes minor version, such as {knowledge.newest}"]
        )
    normalized = f"{int(match[1])}.{int(match[2])}"
    if not knowledge.covers(normalized):
        raise ConfigError(
            "target",
            [
                f"no release data for Kubernetes {normalized}: the data covers {knowledge.oldest} "
                f"to {knowledge.newest} (as of {knowledge.as_of}). Install newer release "
                "data with `pawl data update`."
            ],
        )
    return normalized


def require_known_range(knowledge: ReleaseData, since: str, to: str) -> tuple[str, str]:
    """Validate and normalize a range of minor versions. Either end can be "" for unbounded.

    The range excludes `since`, so `since` can be one minor version older than the release data.

    Raises:
        ConfigError: The release data does not cover a version, or the range is empty.
    """
    if to:
        to = require_known_minor(knowledge, to)
    major, oldest = minor_sort_key(knowledge.oldest)
    before = f"{major}.{oldest - 1}"
    if since.strip().removeprefix("v") != before:
        since = require_known_minor(knowledge, since) if since else ""
    else:
        since = before
    if since and to and minor_sort_key(since) >= minor_sort_key(to):
        raise ConfigError("--from, --to", [f"{to} is not newer than {since}: the range is empty"])
    return since, to


def removals(
    knowledge: ReleaseData, since: str = "", to: str = "", *, subresources: bool = False
) -> tuple[Removal, ...]:
    """Return the APIs removed after minor version `since`, up to and including minor version `to`.

    Both ends default to the limits of the release data. Subresource kinds are only included if
    `subresources` is set.
    """
    floor = minor_sort_key(since) if since else (0, 0)
    ceiling = minor_sort_key(to or knowledge.newest)
    removed = [
        row
        for row in knowledge.apis
        if row.removed
        and floor < minor_sort_key(row.removed) <= ceiling
        and (subresources or row.what != "subresource")
    ]
    removed.sort(key=lambda r: (minor_sort_key(r.removed), r.group, r.version, r.kind))
    return tuple(as_removal(row, to or knowledge.newest) for row in removed)


def unreadable_storage_versions(
    knowledge: ReleaseData, to: str = ""
) -> tuple[UnreadableStorageVersion, ...]:
    """Return the API versions in which objects may be stored in etcd, but which an API server at
    minor version `to` cannot read.

    `to` defaults to the newest known minor version.
    """
    ceiling = minor_sort_key(to or knowledge.newest)
    apis = [r for r in knowledge.apis if r.unreadable and minor_sort_key(r.unreadable) <= ceiling]
    apis.sort(key=lambda r: (minor_sort_key(r.unreadable), r.group, r.version, r.kind))
    rows = msgspec.convert(apis, tuple[UnreadableStorageVersion, ...], from_attributes=True)
    return tuple(
        replace(r, source=f"not registered in the scheme of kube-apiserver v{r.unreadable}.0")
        for r in rows
    )


def as_removal(row: Api, target: str) -> Removal:
    """Convert the release data entry for a removed API to a `Removal`, which includes the best
    replacement API at the target version."""
    best = replacement(row, target)
    return replace(
        msgspec.convert(row, Removal, from_attributes=True),
        replacement=best.api if best else "",
        field_compatible=best.compatible if best else None,
    )


def replacement(row: Api, target: str) -> ReplacementApi | None:
    """Return the best replacement for a removed API among those that Kubernetes version `target`
    serves by default, or None if there is none.

    A row from a corrections file can set only `replacement`, without any candidates.
    """
    target_key = minor_sort_key(target)
    for candidate in row.candidates:
        if minor_sort_key(candidate.from_) <= target_key < minor_sort_key(candidate.until):
            return candidate
    if row.replacement and not row.candidates:
        return ReplacementApi(api=row.replacement, from_="0.0", compatible=row.field_compatible)
    return None


def parse_feature_gates(flags: Iterable[str]) -> dict[str, bool]:
    """Parse the feature gate settings from all --feature-gates flags of a component."""
    gates = {}
    for flag in flags:
        name, _, value = flag.lstrip("-").partition("=")
        if name == "feature-gates":
            for item in value.strip("\"'").split(","):
                gate, _, text = item.strip().rpartition(":")  # since 1.31: "kubelet:Gate=true"
                del gate
                gate_name, _, setting = text.partition("=")
                if gate_name:
                    gates[gate_name] = setting.strip().lower() not in (
                        "0",
                        "f",
                        "false",
                    )  # Go's ParseBool
    return gates


def removed_flags_in_use(
    knowledge: ReleaseData, component: str, flags: Iterable[str], target: str
) -> tuple[Flag, ...]:
    """Return the given flags that the component no longer supports at minor version `target`.

    For etcd, `target` is an etcd minor version, such as "3.6".
    """
    removed = []
    for text in flags:
        name = text.lstrip("-").partition("=")[0].replace("_", "-")
        row = knowledge.by_flag.get((component, name))
        if row and minor_sort_key(row.removed) <= minor_sort_key(target):
            removed.append(row)
    return tuple(removed)


def best_config_version(knowledge: ReleaseData, group: str, kind: str, target: str) -> str:
    """Return the best "group/version Kind" to migrate a component configuration to, or "".

    The version must be supported by `target`. Versions that the previous minor version also
    supports are preferred, because the file is migrated before the upgrade.
    """
    supported = [
        row
        for row in knowledge.configurations
        if row.group == group
        and row.kind == kind
        and minor_sort_key(row.removed) > minor_sort_key(target)
        and (not row.added or minor_sort_key(row.added) <= minor_sort_key(target))
    ]
    supported.sort(
        key=lambda r: (
            not r.added or minor_sort_key(r.added) < minor_sort_key(target),
            "alpha" not in r.version,
            "beta" not in r.version,
            r.version,
        )
    )
    return f"{group}/{supported[-1].version} {kind}" if supported else ""


def coverage(knowledge: ReleaseData, target: str) -> Coverage:
    """Summarize the release data for a minor version. Raises ConfigError if it is not covered."""
    minor = require_known_minor(knowledge, target)
    read = next(dict(s["read"]) for s in knowledge.sources if s["minor"] == minor)
    expected = {name for s in knowledge.sources for name in s["read"]}
    if minor_sort_key(minor) < (1, 20):
        expected.discard("k8s.io/controller-manager")  # split off in 1.20
    if minor_sort_key(minor) < (1, 38):
        expected.discard("k8s.io/apiextensions-api")  # split off in 1.38
    apis = [r for r in knowledge.apis if r.removed == minor and r.what != "subresource"]
    counts = {
        "APIs on by default": sum(r.default_served for r in apis),
        "APIs off by default": sum(not r.default_served for r in apis),
        "feature gates": sum(g.removed == minor for g in knowledge.gates),
        "flags": sum(f.removed == minor and f.component != "etcd" for f in knowledge.flags),
        "fields": sum(f.minor == minor and f.change == "removed" for f in knowledge.fields),
        "admission plugins": sum(p.removed == minor for p in knowledge.plugins),
        "configuration kinds": sum(c.removed == minor for c in knowledge.configurations),
        "in-tree plugins": sum(i.removed == minor for i in knowledge.in_tree),
    }
    missing = tuple(sorted(expected - read.keys()))
    verdict = "complete" if not missing else f"complete except for {', '.join(missing)}"
    if not apis:
        verdict += ", no APIs removed"  # `counts` lists other removals
    return Coverage(
        target=minor,
        as_of=knowledge.as_of,
        sources=read,
        missing=missing,
        removed=counts,
        verdict=verdict,
        disagreements=sum(d.minor == minor for d in knowledge.disagreements),
    )
