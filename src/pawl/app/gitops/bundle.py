"""The one file that a pull request changes: which versions an environment shall run."""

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
"""Product -> exact release: {"etcd": "3.6.14", "kubernetes": "1.37.0"}. etcd may be "keep"."""
PRODUCTS = ("etcd", "kubernetes")


def read(text: str, where: str) -> Bundle:
    """Return the versions in the file's text. Raises ConfigError with every mistake."""
    values = _values(text, where)
    found = {p: values[p] for p in PRODUCTS if p in values}
    problems = [
        f"{product}: {version!r} is no exact release; write one such as "
        f"{'3.6.14' if product == 'etcd' else '1.37.0'}"
        for product, version in found.items()
        if not (isinstance(version, str) and is_release(version))
        and (product, version) != ("etcd", KEEP)
    ]
    if not exact(found):
        problems.append('names no version; write {"etcd": "3.6.14"}, or "kubernetes", or both')
    if problems:
        raise ConfigError(where, problems)
    return found


def exact(bundle: Bundle) -> Bundle:
    """Return the entries that name a release, omitting `"etcd": "keep"`."""
    return {product: version for product, version in bundle.items() if version != KEEP}


def committed(repository: Repository, file: Path) -> Iterator[Bundle]:
    """Yield the versions after each change of the file, newest first, as far as they can be
    read."""
    for commit in repository.changes(file):
        with suppress(ConfigError):
            yield read(repository.text(file, commit.id) or "", str(file))


def with_versions(text: str, bundle: Bundle, where: str) -> str:
    """Return the file's text with these versions; whatever else stands in it stays."""
    return json.dumps({**_values(text, where), **bundle}, indent=2) + "\n"


def told(bundle: Mapping[str, str]) -> str:
    """ "etcd 3.6.14, kubernetes 1.37.0"."""
    return ", ".join(f"{product} {version}" for product, version in sorted(bundle.items()))


def _values(text: str, where: str) -> dict[str, Any]:
    try:
        values = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ConfigError(where, [f"is no JSON: {error}"]) from error
    if not isinstance(values, dict):
        raise ConfigError(where, ['holds no names; write {"etcd": "3.6.14"}'])
    return values
