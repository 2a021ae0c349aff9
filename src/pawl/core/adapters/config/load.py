"""Loads pawl.yaml into a `Config`, reporting all errors together and making paths absolute."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from pawl.core.adapters.config import local_checks, semantics, structure
from pawl.core.adapters.config.renamed import check_name
from pawl.core.adapters.yaml_file import invalid_values_as_errors, read
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.metrics import GateConfig
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.checks import effective_checks


def load_config(path: Path, *, offline: bool = False) -> Config:
    """Load and validate a pawl.yaml.

    Args:
        path: The configuration file.
        offline: Skip the credential and DNS checks, for commands that do not contact the cluster.

    Raises:
        ConfigError: The file is invalid. All errors are reported together.
    """
    with invalid_values_as_errors(path):
        config = parse_config(read(path), path, offline=offline)
        check_name(config, path)
    return config


def parse_config(data: Any, path: Path, *, offline: bool = False) -> Config:
    """Validate a YAML document and return its `Config`. Paths are relative to the file `path`."""
    base = path.parent.resolve()
    problems = structure.problems_of(data, Config)
    if isinstance(data, dict):
        problems += semantics.problems_of(data, base)
        problems += [] if offline else local_checks.problems_of(data, base)
    if problems:
        raise ConfigError(str(path), problems)
    try:
        config = structure.convert(data, Config)
    except msgspec.ValidationError as error:
        raise ConfigError(str(path), [str(error)]) from error
    return _with_gates(_with_absolute_paths(config, base), path)


def _with_gates(config: Config, path: Path) -> Config:
    """Merge the health checks of `metrics.gates_file` into the config; pawl.yaml overrides them."""
    metrics = config.metrics
    if metrics is None:
        return config
    if metrics.gates_file:
        from_file = _gates_of(Path(metrics.gates_file))
        merged = {
            name: _merge_gate(from_file.get(name), metrics.gates.get(name))
            for name in {**from_file, **metrics.gates}
        }
        metrics = msgspec.structs.replace(metrics, gates=merged)
    try:
        effective_checks(CATALOG, metrics.gates)
    except ValueError as error:
        raise ConfigError(str(path), str(error).splitlines()) from error
    return msgspec.structs.replace(config, metrics=metrics)


def _gates_of(path: Path) -> dict[str, GateConfig]:
    data = read(path) or {}
    if not isinstance(data, dict):
        raise ConfigError(str(path), ["must map names to health checks, like `metrics.gates`"])
    problems = [
        f"{name}: a health check name must be a string"
        for name in data
        if not isinstance(name, str)
    ]
    problems += [p for gate in data.values() for p in structure.problems_of(gate, GateConfig)]
    if problems:
        raise ConfigError(str(path), problems)
    return msgspec.convert(data, dict[str, GateConfig])


def _merge_gate(base: GateConfig | None, override: GateConfig | None) -> GateConfig:
    if base is None or override is None:
        return override or base or GateConfig()
    overrides = {
        f.name: value
        for f in msgspec.structs.fields(override)
        if (value := getattr(override, f.name)) is not None and (f.name != "enabled" or not value)
    }
    return msgspec.structs.replace(base, **overrides)


def _with_absolute_paths(config: Config, base: Path) -> Config:
    def place(given: str) -> str:
        return str(semantics.resolve_path(base, given))

    packages, go_cache = config.artifacts.packages, config.artifacts.go_cache
    if not semantics.is_url(packages):
        packages = place(packages)
    if go_cache not in ("", "default"):
        go_cache = place(go_cache)
    config = structure.map_local_paths(config, Config, place)
    return msgspec.structs.replace(
        config,
        state=place(config.state.replace("{cluster}", config.cluster)),
        layout=config.layout.for_cluster(config.cluster),
        artifacts=msgspec.structs.replace(config.artifacts, packages=packages, go_cache=go_cache),
    )
