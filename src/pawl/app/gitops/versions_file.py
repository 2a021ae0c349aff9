"""Read and write the versions file, which declares the versions an environment should run.

The file is JSON, or a Terraform file that assigns each version as a quoted string.
"""

import difflib
import json
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from pawl.app.planning.releases import is_release
from pawl.core.model.errors import ConfigError
from pawl.core.model.plan import KEEP
from pawl.core.model.settings.groups import GroupConfig
from pawl.infra.git import Git
from pawl.infra.terraform import hcl, variables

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
_HCL_SUFFIXES = (".tf", ".tfvars", ".tofu")
_RELEASE_PREFIX = {"etcd": re.compile(r'"?v?3\.\d'), "kubernetes": re.compile(r'"?v?1\.\d\d')}
"""Tells a product's version from other values under its name, such as a count or a machine type."""
_RECENT = re.compile(r'"v?1\.[3-9]\d[."]')
"""Matches a value that is a Kubernetes version under any name. Few add-ons have such numbers."""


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
    problems += _misnamed_versions(text, source, found)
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
    if not source.endswith(_HCL_SUFFIXES):
        return variables.with_json_values(text, updates | added)
    if added:
        raise ConfigError(source, [f"{p}_version: is missing; add it first" for p in added])
    changed = [found for found in _hcl_versions(text) if found.name in updates]
    return hcl.with_strings(text, {found: updates[found.name] for found in changed})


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


def _misnamed_versions(text: str, source: str, found: Collection[str]) -> Iterator[str]:
    """Yield an error for each other variable that seems to hold a version which the file lacks."""
    if source.endswith(_HCL_SUFFIXES):
        values = [(a.name, a.expression) for a in hcl.assignments(text) if a.block != "terraform"]
    else:
        values = [*_json_leaves(variables.json_values(text))]
    unmanaged = {PRODUCTS.get(name) for name, value in values if value == "null"}
    for product in sorted({*PRODUCTS.values()} - {*found} - unmanaged):
        for name, value in values:
            stem = re.sub(r"[\W_]|version", "", name.lower())
            is_similar = difflib.get_close_matches(stem, [product], cutoff=0.75)
            is_version = _RELEASE_PREFIX[product].match(value) or value == f'"{KEEP}"'
            if (is_similar and is_version) or (product == "kubernetes" and _RECENT.match(value)):
                yield (
                    f"{name}: pawl does not read this version; rename it to {product}_version, or "
                    f"add {product}_version with the value null if it is something else"
                )


def _json_leaves(values: Mapping[str, Any], parent: str = "") -> Iterator[tuple[str, str]]:
    """Yield the dotted name and the JSON text of each value that is not an object."""
    for name, value in values.items():
        if isinstance(value, dict):
            yield from _json_leaves(value, f"{parent}{name}.")
        else:
            yield parent + name, json.dumps(value)


def _assignments(text: str, source: str) -> list[tuple[str, Any]]:
    """Return the name and value of each version variable in the file."""
    try:
        if source.endswith(_HCL_SUFFIXES):
            return [(found.name, found.value) for found in _hcl_versions(text)]
        return _json_versions(text)
    except ValueError as error:
        raise ConfigError(source, [str(error)]) from error


def _json_versions(text: str) -> list[tuple[str, Any]]:
    versions = []
    for name, value in variables.json_values(text).items():
        is_version = _has_suffix(name) or not isinstance(value, dict | list)
        if name.lower() in PRODUCTS and is_version and value is not None:
            if name not in PRODUCTS:
                raise ValueError(f"{name}: is not in lowercase; did you mean `{name.lower()}`?")
            versions.append((name, value))
    return versions


def _hcl_versions(text: str) -> list[hcl.Assignment]:
    """Return the version variables that are set to a quoted string.

    Raises:
        ValueError: The syntax is invalid, or the file sets a version only in a way that pawl cannot
            evaluate. Ignoring that version would skip its upgrade.
    """
    # The `terraform` block has the version of the provider that is named "kubernetes".
    named = [
        found
        for found in hcl.assignments(text)
        if found.name.lower() in PRODUCTS and found.block != "terraform"
    ]
    readable = [a for a in named if a.name in PRODUCTS and a.value is not None and not a.is_in_map]
    products = {PRODUCTS[found.name] for found in readable}
    for found in named:
        if PRODUCTS[found.name.lower()] not in products and (fix := _unreadable_version_fix(found)):
            raise ValueError(f"line {found.line}: pawl cannot evaluate {found.name}; {fix}")
    return readable


def _unreadable_version_fix(found: hcl.Assignment) -> str | None:
    """Return how to make a version readable, or None if the assignment is not a version."""
    is_release_like = _RELEASE_PREFIX[PRODUCTS[found.name.lower()]].match(found.expression)
    if found.expression == "null" or not (_has_suffix(found.name) or is_release_like):
        return None
    if found.is_in_map:
        return "move it out of the map"
    if found.value is not None:
        return f"did you mean `{found.name.lower()}`?"
    return "set it to a quoted version"


def _has_suffix(name: str) -> bool:
    """Return whether a variable must be a version. `etcd` could also be a map of settings."""
    return name.lower().endswith("_version")
