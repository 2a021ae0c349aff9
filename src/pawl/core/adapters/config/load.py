"""Loads pawl.yaml into a `Config`, reporting all errors together and making paths absolute."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec

from pawl.core.adapters.config import access, local_checks, semantics, structure
from pawl.core.adapters.config.renamed import check_name
from pawl.core.adapters.yaml_file import invalid_values_as_errors, read
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.metrics import MetricCheckConfig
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
        problems += access.problems_of(data)
        if not offline and data.get("simulator") is None:
            problems += local_checks.problems_of(data, base)
    if problems:
        raise ConfigError(str(path), problems)
    try:
        config = structure.convert(data, Config)
    except msgspec.ValidationError as error:
        raise ConfigError(str(path), [str(error)]) from error
    return _with_metric_checks(_with_absolute_paths(config, base), path)


def _with_metric_checks(config: Config, path: Path) -> Config:
    """Merge the metric health checks from the file `metrics.checks_file` into the configuration.
    Values in pawl.yaml take precedence."""
    metrics = config.metrics
    if metrics is None:
        return config
    if metrics.checks_file:
        from_file = _read_checks(Path(metrics.checks_file))
        merged = {
            name: _merge_check(from_file.get(name), metrics.checks.get(name))
            for name in {**from_file, **metrics.checks}
        }
        metrics = msgspec.structs.replace(metrics, checks=merged)
    try:
        effective_checks(CATALOG, metrics.checks)
    except ValueError as error:
        raise ConfigError(str(path), str(error).splitlines()) from error
    return msgspec.structs.replace(config, metrics=metrics)


def _read_checks(path: Path) -> dict[str, MetricCheckConfig]:
    data = read(path) or {}
    if not isinstance(data, dict):
        raise ConfigError(str(path), ["must map names to metric checks, like `metrics.checks`"])
    problems = [
        f"{name}: a health check name must be a string"
        for name in data
        if not isinstance(name, str)
    ]
    problems += [
        p for check in data.values() for p in structure.problems_of(check, MetricCheckConfig)
    ]
    if problems:
        raise ConfigError(str(path), problems)
    return msgspec.convert(data, dict[str, MetricCheckConfig])


def _merge_check(
    base: MetricCheckConfig | None, override: MetricCheckConfig | None
) -> MetricCheckConfig:
    if base is None or override is None:
        return override or base or MetricCheckConfig()
    overrides = {
        f.name: value
        for f in msgspec.structs.fields(override)
        if (value := getattr(override, f.name)) is not None and (f.name != "enabled" or not value)
    }
    return msgspec.structs.replace(base, **overrides)


def _with_absolute_paths(config: Config, base: Path) -> Config:
    def absolute(given: str) -> str:
        return str(semantics.resolve_path(base, given))

    repositories = {
        name: absolute(location)
        for name in ("packages", "containerd_packages")
        if (location := getattr(config.artifacts, name)) and not semantics.is_url(location)
    }
    config = structure.map_local_paths(config, Config, absolute)
    return msgspec.structs.replace(
        config,
        state=absolute(config.state.replace("{cluster}", config.cluster)),
        layout=config.layout.for_cluster(config.cluster),
        artifacts=msgspec.structs.replace(config.artifacts, **repositories),
    )
