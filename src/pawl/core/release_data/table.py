"""Read the release data tables, and define the key that identifies each row."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

from pawl.core.model.json_input import decode_json
from pawl.core.release_data.rows import (
    Api,
    FeatureGate,
    FieldChange,
    Flag,
    Release,
    Row,
    VersionRequirement,
)

DATA = Path(__file__).with_name("data")
"""The directory of the tables. `importlib.resources` would slow down the start of `pawl lint`."""

KEYS: dict[str, tuple[type[Row], Callable[[Any], str]]] = {
    "apis": (Api, lambda r: f"{r.group}/{r.version}/{r.kind}"),
    "gates": (FeatureGate, lambda r: r.name),
    "flags": (Flag, lambda r: f"{r.component}/{r.flag}"),
    "fields": (FieldChange, lambda r: f"{r.definition}.{r.field}@{r.minor}"),
    "releases": (Release, lambda r: f"{r.project}/{r.minor}"),
    "requirements": (VersionRequirement, lambda r: f"{r.on}/{r.minor}/{r.requirement}"),
}
"""The row type and key function of each table that accepts user corrections. A correction replaces
the row with the same key."""


def table_json(name: str) -> bytes:
    """Return the JSON of one table of the release data."""
    return (DATA / f"{name}.json").read_bytes()


def data_version() -> int:
    """Return the version of the release data: its build date and a serial number (YYYYMMDDNN)."""
    return int(decode_json(table_json("manifest"))["version"])


def table[T](name: str, kind: type[T]) -> tuple[T, ...]:
    """Decode one table of the release data."""
    data = table_json(name)
    rows: tuple[T, ...] = decode_json(data, tuple[kind, ...])  # type: ignore[valid-type]
    return rows
