"""Resolve a minor version to an exact release."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pawl.compat.knowledge.rows import Release
from pawl.compat.knowledge.store import Knowledge
from pawl.model.errors import ConfigError
from pawl.model.version import Minor, Version

Newest = Mapping[Minor, Version]
"""The newest release of each minor, of Kubernetes and etcd alike."""


def known(tables: Knowledge) -> tuple[tuple[Release, ...], str]:
    """Return a row for each minor, and the day until which they are known: of the tables, and of
    the last `pawl versions --refresh` where that is not older."""
    from pawl.compat.adapters.manifests import latest_patches

    newer = latest_patches.kept()
    if newer is None or newer.day < tables.as_of:
        return tables.releases, tables.as_of
    own = {(r.project, r.minor): r for r in newer.rows}
    rows = (*(own.pop((r.project, r.minor), r) for r in tables.releases), *own.values())
    return rows, newer.day


def releases(
    pinned: Mapping[str, str], newest: Newest, running: Iterable[str] = ()
) -> dict[str, str]:
    """Return the exact release for each minor version.

    The artifact cache is deliberately ignored, so that the target is the same on every machine.

    Args:
        pinned: The releases from `--release`, which take precedence.
        newest: The newest known patch release of each minor.
        running: The versions in the cluster. One that is newer than `newest` is used instead, so
            that a cluster ahead of pawl's tables is not downgraded.
    """
    found = dict(newest)
    for version in map(Version.parse, running):
        if not version.pre:
            found[version.minor_line] = max(version, found.get(version.minor_line, version))
    return {**{str(minor): str(version) for minor, version in found.items()}, **pinned}


def exact(text: str, product: str, releases: Mapping[str, str]) -> str:
    """Return the release that `text` means: itself, or that of its minor; "" for "". Raises
    ConfigError when there is none."""
    if not text or is_release(text):
        return str(Version.parse(text)) if text else ""
    minor = str(Minor.parse(text))
    if minor in releases:
        return releases[minor]
    raise ConfigError(
        "pawl plan",
        [f"no release of {product} {minor} is known: name one, for example {minor}.0"],
    )


def is_release(text: str) -> bool:
    """Return whether this is an exact release, such as 1.37.0."""
    try:
        Version.parse(text)
    except ValueError:
        return False
    return True
