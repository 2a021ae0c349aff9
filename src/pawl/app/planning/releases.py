"""Resolve a minor version to an exact release."""

from collections.abc import Iterable, Mapping

from pawl.core.model.errors import ConfigError
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.rows import Release
from pawl.core.release_data.store import ReleaseData
lazy from pawl.check.adapters.manifests import latest_patches

NewestReleases = Mapping[Minor, Version]
"""The newest patch release of each Kubernetes and etcd minor version."""


def known_releases(tables: ReleaseData) -> tuple[tuple[Release, ...], str]:
    """Return the latest known release of each minor version, and the date of that information.

    The result of the last `pawl check versions --refresh` overrides the release data unless it is
    older.
    """
    refreshed = latest_patches.load_cached()
    if refreshed is None or refreshed.day < tables.as_of:
        return tables.releases, tables.as_of
    refreshed_rows = {(r.project, r.minor): r for r in refreshed.rows}
    rows = (
        *(refreshed_rows.pop((r.project, r.minor), r) for r in tables.releases),
        *refreshed_rows.values(),
    )
    return rows, refreshed.day


def releases_by_minor(
    pinned: Mapping[str, str], newest: NewestReleases, running: Iterable[str] = ()
) -> dict[str, str]:
    """Return the exact release for each minor version.

    The artifact cache is deliberately ignored, so that the target is the same on every machine.

    Args:
        pinned: The releases from `--release`, which take precedence.
        newest: The newest known patch release of each minor version.
        running: The versions in the cluster. One that is newer than `newest` is used instead, so
            that a cluster ahead of pawl's tables is not downgraded.
    """
    found = dict(newest)
    for version in map(Version.parse, running):
        if not version.pre:
            found[version.minor_line] = max(version, found.get(version.minor_line, version))
    return {**{str(minor): str(version) for minor, version in found.items()}, **pinned}


def resolve_release(text: str, product: str, releases: Mapping[str, str]) -> str:
    """Resolve a minor version to its exact release. Exact or empty versions are returned as is.

    Raises:
        ConfigError: No release of the minor version is known.
    """
    if not text or is_release(text):
        return str(Version.parse(text)) if text else ""
    minor = str(Minor.parse(text))
    if minor in releases:
        return releases[minor]
    raise ConfigError(
        "pawl plan",
        [f"no release of {product} {minor} is known; specify one, for example {minor}.0"],
    )


def is_release(text: str) -> bool:
    """Return whether the text is an exact release version, such as 1.37.0."""
    try:
        Version.parse(text)
    except ValueError:
        return False
    return True
