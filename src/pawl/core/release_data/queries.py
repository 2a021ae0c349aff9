"""Queries on pawl's data about Kubernetes releases: what each minor version removes, and what
replaces it.

Queries for a minor version that the data does not cover are rejected, because an empty result would
wrongly suggest that nothing was removed.
"""

import re
from collections.abc import Iterable

from pawl.core.model.errors import ConfigError
from pawl.core.model.facts.flags import parse_bool
from pawl.core.release_data.rows import Api, Flag, ReplacementApi, minor_sort_key
from pawl.core.release_data.store import ReleaseData

_MINOR = re.compile(r"v?(\d+)\.(\d+)(?:\.\d+(?:[-+].*)?)?", re.ASCII)
"""Matches a minor version or a release, including vendor builds such as "v1.36.2+k3s1"."""


def require_known_minor(release_data: ReleaseData, minor: str, *, or_newer: bool = False) -> str:
    """Normalize a version such as "v1.37" or "1.37.2-rc.1" to its minor version, "1.37".

    With `or_newer`, a minor version after the release data is accepted too.

    Raises:
        ConfigError: The version is invalid, or the release data does not cover it.
    """
    match = _MINOR.fullmatch(minor.strip())
    if match is None:
        raise ConfigError(
            "target",
            [f"{minor!r} is not a Kubernetes minor version, such as {release_data.newest}"],
        )
    normalized = f"{int(match[1])}.{int(match[2])}"
    is_newer = match[1] == "1" and minor_sort_key(normalized) > minor_sort_key(release_data.newest)
    if not release_data.covers(normalized) and not (or_newer and is_newer):
        raise ConfigError(
            "target",
            [
                f"no release data for Kubernetes {normalized}: the data covers "
                f"{release_data.oldest} to {release_data.newest} (as of {release_data.as_of}). "
                "Install a newer version of pawl."
            ],
        )
    return normalized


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
                text = item.strip().rpartition(":")[2]  # since 1.31: "kubelet:Gate=true"
                gate_name, _, setting = text.partition("=")
                if gate_name:
                    gates[gate_name] = parse_bool(setting) is not False
    return gates


def removed_flags_in_use(
    release_data: ReleaseData, component: str, flags: Iterable[str], target: str
) -> tuple[Flag, ...]:
    """Return the given flags that the component no longer supports at minor version `target`.

    For etcd, `target` is an etcd minor version, such as "3.6".
    """
    removed = []
    for text in flags:
        name = text.lstrip("-").partition("=")[0].replace("_", "-")
        row = release_data.by_flag.get((component, name))
        if row and minor_sort_key(row.removed) <= minor_sort_key(target):
            removed.append(row)
    return tuple(removed)


def best_config_version(release_data: ReleaseData, group: str, kind: str, target: str) -> str:
    """Return the best "group/version Kind" to migrate a component configuration to, or "".

    The version must be supported by `target`. Versions that the previous minor version also
    supports are preferred, because the file is migrated before the upgrade.
    """
    supported = [
        row
        for row in release_data.configurations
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
