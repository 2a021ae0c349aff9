"""Read and write the versions file, which declares the versions an environment should run."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from pawl.app.releases import is_release
from pawl.model.errors import ConfigError
from pawl.model.plan import KEEP
from pawl.ports.repository import Repository

Bundle = dict[str, str]
"""Exact release by product, such as {"etcd": "3.6.14", "kubernetes": "1.37.0"}. The value for etcd
may also be "keep"."""
PRODUCTS = ("etcd", "kubernetes")


def read(text: str, where: str) -> Bundle:
    """Parse the contents of a versions file. Raises ConfigError listing every problem."""
    values = _values(text, where)
    found = {p: values[p] for p in PRODUCTS if p in values}
    problems = [
        f"{product}: {version!r} is not an exact release; use a version such as "
        f"{'3.6.14' if product == 'etcd' else '1.37.0'}"
        for product, version in found.items()
        if not (isinstance(version, str) and is_release(version))
        and (product, version) != ("etcd", KEEP)
    ]
    if not exact(found):
        problems.append(
            'specifies no version; set "etcd", "kubernetes" or both: {"etcd": "3.6.14"}'
        )
    if problems:
        raise ConfigError(where, problems)
    return found


def exact(bundle: Bundle) -> Bundle:
    """Return the entries that name a release, omitting `"etcd": "keep"`."""
    return {product: version for product, version in bundle.items() if version != KEEP}


def committed(repository: Repository, file: Path) -> Iterator[Bundle]:
    """Yield the versions from each commit that changed the versions file, newest first.

    Commits in which the file is invalid are skipped.
    """
    for commit in repository.changes(file):
        with suppress(ConfigError):
            yield read(repository.text(file, commit.id) or "", str(file))


def with_versions(text: str, bundle: Bundle, where: str) -> str:
    """Return the versions file's text with the given versions set and all other keys preserved."""
    return json.dumps({**_values(text, where), **bundle}, indent=2) + "\n"


def told(bundle: Mapping[str, str]) -> str:
    """Format versions for display, such as "etcd 3.6.14, kubernetes 1.37.0"."""
    return ", ".join(f"{product} {version}" for product, version in sorted(bundle.items()))


def _values(text: str, where: str) -> dict[str, Any]:
    try:
        values = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ConfigError(where, [f"is not valid JSON: {error}"]) from error
    if not isinstance(values, dict):
        raise ConfigError(where, ['must contain a JSON object, such as {"etcd": "3.6.14"}'])
    return values
