"""Read and write the versions file, which declares the versions an environment should run.

The file is JSON, or a Terraform file that assigns each version as a string literal on its own line.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from pawl.app.planning.releases import is_release
from pawl.core.model.errors import ConfigError
from pawl.core.model.plan import KEEP
from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.git import Git

DesiredVersions = dict[str, str]
"""Exact release by product, such as {"etcd": "3.6.14", "kubernetes": "1.37.0"}. The value for etcd
may also be "keep"."""
PRODUCTS = {
    "etcd": "etcd",
    "etcd_version": "etcd",
    "kubernetes": "kubernetes",
    "kubernetes_version": "kubernetes",
}
"""The product that each variable name refers to."""
_TERRAFORM_SUFFIXES = (".tf", ".tfvars")
_ASSIGNMENT = re.compile(
    r'^[ \t]*/\*(?s:.*?)\*/|^(?P<start>[ \t]*(?P<name>\w+)[ \t]*=[ \t]*")(?P<value>[^"\n$]*)"', re.M
)
"""Matches a literal assignment, or a block comment so that its contents are skipped."""


def parse(text: str, source: str) -> DesiredVersions:
    """Parse the contents of a versions file. Raises ConfigError listing every problem."""
    found: dict[str, Any] = {}
    problems = []
    for name, value in _assignments(text, source):
        version = value.removeprefix("v") if isinstance(value, str) else value
        if found.setdefault(PRODUCTS[name], version) != version:
            problems.append(f"{name}: is set to different versions; use one version in this file")
    problems += [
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


def committed_versions(repository: Git, file: Path) -> Iterator[DesiredVersions]:
    """Yield the versions from each commit that changed the versions file, newest first.

    Commits in which the file is invalid are skipped.
    """
    for commit in repository.changes(file):
        with suppress(ConfigError):
            yield parse(repository.text(file, commit.id) or "", str(file))


def with_versions(text: str, versions: DesiredVersions, source: str) -> str:
    """Return the versions file's text with the given versions set and all other keys preserved."""
    existing = dict(_assignments(text, source))
    updates = {
        name: ("v" if str(old).startswith("v") else "") + versions[PRODUCTS[name]]
        for name, old in existing.items()
        if PRODUCTS[name] in versions
    }
    added = {p: v for p, v in versions.items() if p not in map(PRODUCTS.get, existing)}
    if not source.endswith(_TERRAFORM_SUFFIXES):
        return json.dumps({**_parse_object(text, source), **updates, **added}, indent=2) + "\n"
    if added:
        raise ConfigError(source, [f"{p}_version: is missing; add it first" for p in added])
    return _ASSIGNMENT.sub(
        lambda m: f'{m["start"]}{updates[m["name"]]}"' if m["name"] in updates else m[0], text
    )


def require_group_versions(
    versions: DesiredVersions, groups: Sequence[GroupConfig], source: str
) -> None:
    """Raise `ConfigError` if groups run Kubernetes and the file does not declare its version.

    pawl would miss a version change, and Terraform would publish all templates at once.
    """
    if "kubernetes" not in versions and any(group.role != "etcd" for group in groups):
        problem = "kubernetes_version: is missing; set it to the version of the groups' templates"
        raise ConfigError(source, [problem])


def format_versions(versions: Mapping[str, str]) -> str:
    """Format versions for display, such as "etcd 3.6.14, kubernetes 1.37.0"."""
    return ", ".join(f"{product} {version}" for product, version in sorted(versions.items()))


def _assignments(text: str, source: str) -> list[tuple[str, Any]]:
    """Return the name and value of each version variable in the file."""
    if source.endswith(_TERRAFORM_SUFFIXES):
        pairs = [(m["name"], m["value"]) for m in _ASSIGNMENT.finditer(text)]
    else:
        pairs = list(_parse_object(text, source).items())
    return [(name, value) for name, value in pairs if name in PRODUCTS]


def _parse_object(text: str, source: str) -> dict[str, Any]:
    try:
        values = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise ConfigError(source, [f"is not valid JSON: {error}"]) from error
    if not isinstance(values, dict):
        raise ConfigError(source, ['must contain a JSON object, such as {"etcd": "3.6.14"}'])
    return values
