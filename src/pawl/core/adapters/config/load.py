"""Loads pawl.yaml into a `Config`, reporting all errors together and making paths absolute."""

from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec

from pawl.core.adapters.config import access, local_checks, semantics, structure
from pawl.core.adapters.config.renamed import check_name
from pawl.core.adapters.git_ignore import ignore_existing
from pawl.core.adapters.yaml_file import invalid_values_as_errors, read
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.verify.analysis.catalog import CATALOG
from pawl.core.verify.analysis.checks import effective_checks


def load_config(path: Path, *, offline: bool = False, omitted: Collection[str] = ()) -> Config:
    """Load and validate a pawl.yaml, and hide the cluster's existing secret files from Git.

    Args:
        path: The configuration file.
        offline: Skip the credential and DNS checks, for commands that do not contact the cluster.
        omitted: Settings to treat as absent, such as "metrics" or "policy.packs".

    Raises:
        ConfigError: The file is invalid. All errors are reported together.
    """
    with invalid_values_as_errors(path):
        data = read(path, Config)
        for setting in omitted:
            parent, _, key = setting.rpartition(".")
            (data[parent] if parent else data).pop(key, None)
        config = parse_config(data, path, offline=offline)
        check_name(config, path)
    ignore_existing(config, path)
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
    try:
        effective_checks(CATALOG, config.metrics.checks if config.metrics else {})
    except ValueError as error:
        raise ConfigError(str(path), str(error).splitlines()) from error
    return _with_absolute_paths(config, base)


def _with_absolute_paths(config: Config, base: Path) -> Config:
    def absolute(given: str) -> str:
        return str(semantics.resolve_path(base, given))

    repositories = {
        name: absolute(location)
        for name in ("packages", "containerd_packages")
        if (location := getattr(config.artifacts, name)) and not semantics.is_url(location)
    }
    state = config.state.replace("{cluster}", config.cluster)
    mapped: Config = structure.map_local_paths(config, Config, absolute)
    return msgspec.structs.replace(
        mapped,
        state=absolute(state),
        layout=mapped.layout.for_cluster(config.cluster),
        artifacts=msgspec.structs.replace(mapped.artifacts, **repositories),
    )
