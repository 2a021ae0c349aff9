"""Decode release data tables, and define the key that identifies each row."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import msgspec

from pawl.core.release_data.bundle import table_json
from pawl.core.release_data.rows import (
    Api,
    FeatureGate,
    FieldChange,
    Flag,
    Release,
    Row,
    VersionRequirement,
)

T = TypeVar("T")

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


def table(name: str, kind: type[T]) -> tuple[T, ...]:
    """Decode one table of the release data."""
    data = table_json(name)
    rows: tuple[T, ...] = msgspec.json.decode(data, type=tuple[kind, ...])  # type: ignore[valid-type]
    return rows
