"""Read and write the versions file, which declares the versions an environment should run."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pawl.app.releases import is_release
from pawl.core.model.errors import ConfigError
from pawl.core.model.plan import KEEP
from pawl.infra.ports.repository import Repository

DesiredVersions = dict[str, str]
"""Exact release by product, such as {"etcd": "3.6.14", "kubernetes": "1.37.0"}. The value for etcd
may also be "keep"."""
PRODUCTS = ("etcd", "kubernetes")


def parse(text: str, source: str) -> DesiredVersions:
    """Parse the contents of a versions file. Raises ConfigError listing every problem."""
    values = _parse_object(text, source)
    found = {p: values[p] for p in PRODUCTS if p in values}
    problems = [
        f"{product}: {version!r} is not an exact release; use a version such as "
        f"{'3.6.14' if product == 'etcd' else '1.37.0'}"
        for product, version in found.items()
        if not (isinstance(version, str) and is_release(version))
        and (product, version) != ("etcd", KEEP)
    ]
    if not pinned_releases(found):
        problems.append(
            'specifies no version; set "etcd", "kubernetes" or both: {"etcd": "3.6.14"}'
        )
    if problems:
        raise ConfigError(source, problems)
    return found


def pinned_releases(versions: DesiredVersions) -> DesiredVersions:
    """Return the entries that name a release, omitting `"etcd": "keep"`."""
    return {product: version for product, version in versions.items() if version != KEEP}


def committed_versions(repository: Repository, file: Path) -> Iterator[DesiredVersions]:
    """Yield the versions from each commit that changed the versions file, newest first.

    Commits in which the file is invalid are skipped.
    """
    for commit in repository.changes(file):
        with suppress(ConfigError):
            yield parse(repository.text(file, commit.id) or "", str(file))


def with_versions(text: str, versions: DesiredVersions, source: str) -> str:
    """Return the versions file's text with the given versions set and all other keys preserved."""
    return json.dumps({**_parse_object(text, source), **versions}, indent=2) + "\n"


def format_versions(versions: Mapping[str, str]) -> str:
    """Format versions for display, such as "etcd 3.6.14, kubernetes 1.37.0"."""
    return ", ".join(f"{product} {version}" for product, version in sorted(versions.items()))


def _parse_object(text: str, source: str) -> dict[str, Any]:
    try:
        values = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ConfigError(source, [f"is not valid JSON: {error}"]) from error
    if not isinstance(values, dict):
        raise ConfigError(source, ['must contain a JSON object, such as {"etcd": "3.6.14"}'])
    return values
