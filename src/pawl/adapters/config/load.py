"""pawl.yaml -> Config, with all mistakes in one ConfigError and all paths made exact."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from pawl.adapters.config import local_checks, semantics, structure
from pawl.adapters.config.renamed import check_name
from pawl.adapters.yaml_file import invalid_values_as_errors, read
from pawl.measure.catalog import CATALOG
from pawl.measure.gates import effective
from pawl.model.errors import ConfigError
from pawl.model.settings.config import Config
from pawl.model.settings.metrics import GateConfig


def load_config(path: Path, *, offline: bool = False) -> Config:
    """Read and check the file. `offline`: for who touches no cluster, so that neither credentials
    nor names that resolve are asked for. Raises ConfigError with one sentence for each mistake."""
    with invalid_values_as_errors(path):
        config = parse_config(read(path), path, offline=offline)
        check_name(config, path)
    return config


def parse_config(data: Any, path: Path, *, offline: bool = False) -> Config:
    """Return the Config of a YAML document; relative paths start at the directory of `path`."""
    base = path.parent.resolve()
    problems = structure.problems_of(data, Config)
    if isinstance(data, dict):
        problems += semantics.problems_of(data, base)
        problems += [] if offline else local_checks.problems_of(data, base)
    if problems:
        raise ConfigError(str(path), problems)
    try:
        config = msgspec.convert(data, Config)
    except msgspec.ValidationError as error:
        raise ConfigError(str(path), [str(error)]) from error
    return _with_gates(_absolute(config, base), path)


def _with_gates(config: Config, path: Path) -> Config:
    """Return the config with the gates of `metrics.gates_file` below those of pawl.yaml."""
    metrics = config.metrics
    if metrics is None:
        return config
    if metrics.gates_file:
        from_file = _gates_of(Path(metrics.gates_file))
        merged = {
            name: _over(from_file.get(name), metrics.gates.get(name))
            for name in {**from_file, **metrics.gates}
        }
        metrics = msgspec.structs.replace(metrics, gates=merged)
    try:
        effective(CATALOG, metrics.gates)
    except ValueError as error:
        raise ConfigError(str(path), str(error).splitlines()) from error
    return msgspec.structs.replace(config, metrics=metrics)


def _gates_of(path: Path) -> dict[str, GateConfig]:
    data = read(path) or {}
    if not isinstance(data, dict):
        raise ConfigError(str(path), ["must hold gates by name, as `metrics.gates` does"])
    problems = [
        f"{name}: is a number; a gate has a name" for name in data if not isinstance(name, str)
    ]
    problems += [p for gate in data.values() for p in structure.problems_of(gate, GateConfig)]
    if problems:
        raise ConfigError(str(path), problems)
    return msgspec.convert(data, dict[str, GateConfig])


def _over(below: GateConfig | None, above: GateConfig | None) -> GateConfig:
    if below is None or above is None:
        return above or below or GateConfig()
    given = {
        f.name: value
        for f in msgspec.structs.fields(above)
        if (value := getattr(above, f.name)) is not None and (f.name != "enabled" or not value)
    }
    return msgspec.structs.replace(below, **given)


def _absolute(config: Config, base: Path) -> Config:
    def place(given: str) -> str:
        return str(semantics.resolved(base, given))

    packages, go_cache = config.artifacts.packages, config.artifacts.go_cache
    if not semantics.is_address(packages):
        packages = place(packages)
    if go_cache not in ("", "default"):
        go_cache = place(go_cache)
    config = structure.with_places(config, Config, place)
    return msgspec.structs.replace(
        config,
        state=place(config.state.replace("{cluster}", config.cluster)),
        layout=config.layout.for_cluster(config.cluster),
        artifacts=msgspec.structs.replace(config.artifacts, packages=packages, go_cache=go_cache),
    )
