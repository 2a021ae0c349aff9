"""fleet.yaml -> Fleet, with all mistakes in one ConfigError, and the files of its clusters."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from pawl.adapters.config import semantics, structure
from pawl.adapters.config.known import load_known
from pawl.adapters.config.load import load_config
from pawl.adapters.yaml_file import invalid_values_as_errors, read
from pawl.model.errors import ConfigError
from pawl.model.settings.fleet import Fleet


def load_fleet(path: Path) -> Fleet:
    """Return what a fleet.yaml says, its clusters as the absolute paths of their files. A pawl.yaml
    is a fleet of one. Raises ConfigError with one sentence for each mistake."""
    with invalid_values_as_errors(path):
        return _parse_fleet(read(path), path)


def _parse_fleet(data: object, path: Path) -> Fleet:
    if isinstance(data, dict) and "cluster" in data:
        page = load_config(path, offline=True).page
        return Fleet(clusters=(str(path.resolve()),), page=page)
    problems = structure.problems_of(data, Fleet)
    if isinstance(data, dict):
        problems += semantics.page_problems(semantics.section(data, "page"))
        problems += semantics.schedule_problems(data, "")
        problems += _waves(semantics.listed(data.get("waves")))
        problems += _approvers(data)
        problems += _bind_nothing(data)
        problems += (
            f"skip[{index}].reason: is empty; say why, for who looks at the fleet"
            for index, each in enumerate(semantics.listed(data.get("skip")))
            if isinstance(each, Mapping) and each.get("reason") == ""
        )
    if problems:
        raise ConfigError(str(path), problems)
    fleet = msgspec.convert(data, Fleet)
    files, unknown = _files(fleet.clusters, path.parent.resolve())
    if unknown:
        raise ConfigError(str(path), unknown)
    return msgspec.structs.replace(fleet, clusters=files)


def together(files: Sequence[Path]) -> Fleet:
    """Return several files as one fleet. Raises ConfigError where they differ in more than their
    clusters: who may approve in one would approve in all."""
    fleets = {file: load_fleet(file) for file in files}
    rules = {file: msgspec.structs.replace(f, clusters=()) for file, f in fleets.items()}
    first = rules[files[0]]
    if others := [file for file, theirs in rules.items() if theirs != first]:
        raise ConfigError(
            str(others[0]),
            [
                f"page, waves, window, freeze, skip: differ from those of {files[0]}, and would "
                "hold for all clusters of one page; name the clusters in one fleet.yaml"
            ],
        )
    clusters = tuple(c for fleet in fleets.values() for c in fleet.clusters)
    return msgspec.structs.replace(first, clusters=clusters)


def clusters_of(fleet: Fleet) -> dict[str, Path]:
    """Return the file of each cluster by the cluster's name, which is read though the file has
    other mistakes. Raises ConfigError for a name that two have."""
    found: dict[str, Path] = {}
    mistakes: dict[str, str] = {}
    for file in map(Path, fleet.clusters):
        name, mistake = _name(file)
        if name in found:
            twice = f"cluster: `{name}` is also the name in {found[name]}"
            raise ConfigError(str(file), [twice, *filter(None, (mistakes[name], mistake))])
        found[name], mistakes[name] = file, mistake
    return found


def stores_of(fleet: Fleet) -> set[str]:
    """Return the databases in which the clusters' journals lie, "" for files of their own. A
    pawl.yaml with a mistake names none: only its cluster waits until that is mended."""
    found = set[str]()
    for file in fleet.clusters:
        with suppress(ConfigError):
            found.add(load_config(Path(file), offline=True).store)
    return found


def _name(file: Path) -> tuple[str, str]:
    """Return the name of a cluster, that of its directory where the file does not tell it, and what
    is wrong with the file: it may be why a name is another than what stands there."""
    try:
        config, mistake = load_known(file)
        return config.cluster, mistake
    except ConfigError as error:
        return file.resolve().parent.name, str(error)


def _files(patterns: tuple[str, ...], base: Path) -> tuple[tuple[str, ...], list[str]]:
    """Return the files that patterns name, each once, and a sentence for each that names none."""
    found: dict[str, None] = {}
    unknown = []
    for index, pattern in enumerate(patterns):
        place = semantics.resolved(base, pattern)
        root = Path(place.anchor)
        files = sorted(root.glob(str(place.relative_to(root))))
        if not files:
            unknown.append(f"clusters[{index}]: no file is at {place}; correct the path")
        found.update(dict.fromkeys(str(f) for f in files))
    return tuple(found), unknown


def _waves(waves: list[Any]) -> Iterator[str]:
    known: list[str] = []
    for index, wave in enumerate(w for w in waves if isinstance(w, Mapping)):
        name, after = str(wave.get("name")), str(wave.get("after") or "")
        if name in known:
            yield f"waves[{index}].name: `{name}` is also another's; give each its own"
        if after and after not in known:
            near = structure.nearest(after, known)
            yield f"waves[{index}].after: no wave above is named `{after}`; {near}"
        known.append(name)


def _approvers(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield each wave with approvers of whom the page knows nothing."""
    known = semantics.listed(semantics.section(data, "page").get("approve"))
    for index, wave in enumerate(semantics.listed(data.get("waves"))):
        named = semantics.listed(wave.get("approve")) if isinstance(wave, Mapping) else []
        if strangers := [str(g) for g in named if g not in known]:
            yield (
                f"waves[{index}].approve: `{strangers[0]}` does not stand in page.approve, which "
                "this narrows; add it there"
            )


def _bind_nothing(data: Mapping[str, Any]) -> Iterator[str]:
    """Yield each schedule that would hold nothing back: only a campaign asks for the fleet's."""
    for key in ("window", "freeze"):
        if data.get(key) and not data.get("waves"):
            yield (
                f"{key}: binds no cluster without `waves`; add waves, or write it into each "
                f"pawl.yaml as policy.{key}"
            )
