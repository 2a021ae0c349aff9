"""Loads and validates fleet.yaml, and finds the pawl.yaml of each cluster in the fleet."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from pawl.core.adapters.config import semantics, structure
from pawl.core.adapters.config.lenient import load_config_leniently
from pawl.core.adapters.config.load import load_config
from pawl.core.adapters.yaml_file import invalid_values_as_errors, read
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.fleet import Fleet


def load_fleet(path: Path) -> Fleet:
    """Load a fleet.yaml and resolve its cluster patterns to absolute file paths.

    A pawl.yaml is accepted as a fleet with a single cluster.

    Raises:
        ConfigError: The file is invalid. All errors are reported together.
    """
    with invalid_values_as_errors(path):
        return _parse_fleet(read(path), path)


def _parse_fleet(data: object, path: Path) -> Fleet:
    if isinstance(data, dict) and "cluster" in data:
        web_ui = load_config(path, offline=True).web_ui
        return Fleet(clusters=(str(path.resolve()),), web_ui=web_ui)
    problems = structure.problems_of(data, Fleet)
    if isinstance(data, dict):
        problems += semantics.web_ui_problems(semantics.section(data, "web_ui"))
        problems += semantics.schedule_problems(data, "")
        problems += _wave_problems(semantics.as_list(data.get("waves")))
        problems += _approver_problems(data)
        problems += _unused_schedule_problems(data)
        problems += (
            f"skip[{index}].reason: is empty; explain why the cluster is skipped"
            for index, each in enumerate(semantics.as_list(data.get("skip")))
            if isinstance(each, Mapping) and each.get("reason") == ""
        )
    if problems:
        raise ConfigError(str(path), problems)
    fleet = structure.convert(data, Fleet)
    files, unknown = _expand_patterns(fleet.clusters, path.parent.resolve())
    if unknown:
        raise ConfigError(str(path), unknown)
    return msgspec.structs.replace(fleet, clusters=files)


def load_merged_fleet(files: Sequence[Path]) -> Fleet:
    """Load several fleet.yaml or pawl.yaml files and merge them into one fleet.

    Raises:
        ConfigError: The files differ in anything but their clusters. Otherwise, an approver in one
            file could approve plans for all clusters.
    """
    fleets = {file: load_fleet(file) for file in files}
    rules = {file: msgspec.structs.replace(f, clusters=()) for file, f in fleets.items()}
    first = rules[files[0]]
    if others := [file for file, theirs in rules.items() if theirs != first]:
        raise ConfigError(
            str(others[0]),
            [
                f"web_ui, waves, window, freeze, skip: differ from those of {files[0]}, but a web "
                "UI needs the same settings for all its clusters; list the clusters in a single "
                "fleet.yaml"
            ],
        )
    clusters = tuple(c for fleet in fleets.values() for c in fleet.clusters)
    return msgspec.structs.replace(first, clusters=clusters)


def clusters_of(fleet: Fleet) -> dict[str, Path]:
    """Return the pawl.yaml path of each cluster by cluster name, even if the file is invalid.

    Raises:
        ConfigError: Two clusters have the same name.
    """
    found: dict[str, Path] = {}
    load_errors: dict[str, str] = {}
    for file in map(Path, fleet.clusters):
        name, load_error = _cluster_name(file)
        if name in found:
            duplicate = f"cluster: `{name}` is also the name in {found[name]}"
            raise ConfigError(
                str(file), [duplicate, *filter(None, (load_errors[name], load_error))]
            )
        found[name], load_errors[name] = file, load_error
    return found


def stores_of(fleet: Fleet) -> set[str]:
    """Return the databases that store the clusters' journals; "" represents local files.

    Clusters with an invalid pawl.yaml are skipped, so that the error blocks only that cluster.
    """
    found = set[str]()
    for file in fleet.clusters:
        with suppress(ConfigError):
            found.add(load_config(Path(file), offline=True).store)
    return found


def _cluster_name(file: Path) -> tuple[str, str]:
    """Return a cluster's name and the error in its pawl.yaml, if any.

    If the name cannot be read from the file, the directory name is used. The error may explain why
    the name differs from the one in the file.
    """
    try:
        config, load_error = load_config_leniently(file)
        return config.cluster, load_error
    except ConfigError as error:
        return file.resolve().parent.name, str(error)


def _expand_patterns(patterns: tuple[str, ...], base: Path) -> tuple[tuple[str, ...], list[str]]:
    """Return the distinct files that match the patterns, and an error per unmatched pattern."""
    found: dict[str, None] = {}
    unknown = []
    for index, pattern in enumerate(patterns):
        resolved = semantics.resolve_path(base, pattern)
        root = Path(resolved.anchor)
        files = sorted(root.glob(str(resolved.relative_to(root))))
        if not files:
            unknown.append(f"clusters[{index}]: no file matches {resolved}; correct the path")
        found.update(dict.fromkeys(str(f) for f in files))
    return tuple(found), unknown


def _wave_problems(waves: list[Any]) -> Iterator[str]:
    known: list[str] = []
    for index, wave in enumerate(w for w in waves if isinstance(w, Mapping)):
        name, after = str(wave.get("name")), str(wave.get("after") or "")
        if name in known:
            yield f"waves[{index}].name: `{name}` is already used; give each wave a unique name"
        if after and after not in known:
            suggestion = structure.spelling_hint(after, known)
            yield f"waves[{index}].after: no earlier wave is named `{after}`; {suggestion}"
        known.append(name)


def _approver_problems(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield an error for each wave (a group of clusters that are upgraded together) whose approver
    is not listed in the `web_ui.approve` setting."""
    known = semantics.as_list(semantics.section(data, "web_ui").get("approve"))
    for index, wave in enumerate(semantics.as_list(data.get("waves"))):
        named = semantics.as_list(wave.get("approve")) if isinstance(wave, Mapping) else []
        if unknown_groups := [str(g) for g in named if g not in known]:
            yield (
                f"waves[{index}].approve: `{unknown_groups[0]}` is not listed in web_ui.approve, "
                "and a "
                "wave can only restrict that list; add it there"
            )


def _unused_schedule_problems(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield an error if fleet.yaml defines maintenance windows or change freezes but no waves of
    clusters. Only multi-cluster upgrade campaigns, which need waves, apply those settings."""
    for key in ("window", "freeze"):
        if data.get(key) and not data.get("waves"):
            yield (
                f"{key}: has no effect without `waves`; add waves, or set it in each "
                f"pawl.yaml as policy.{key}"
            )
