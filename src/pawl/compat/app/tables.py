"""Load the release data and apply the user's corrections, in the same way for every command."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import asdict

from pawl.adapters.yaml_file import read
from pawl.compat.knowledge.corrections import Corrections, corrections
from pawl.compat.knowledge.store import Knowledge, shipped

if TYPE_CHECKING:
    from pawl.compat.inventory.compat import Addon
    from pawl.model.settings.config import Config


def knowledge(paths: tuple[Path, ...]) -> Knowledge:
    """Return the release data with the correction files in `paths` applied in order.

    Raises:
        ConfigError: A file is missing or invalid.
    """
    if not paths:
        return shipped()
    merged = Corrections()
    for path in paths:
        loaded = corrections(read(path), str(path))
        combined = (
            (name, (*rows, *getattr(loaded, name))) for name, rows in asdict(merged).items()
        )
        merged = Corrections(**dict(combined))
    return Knowledge(merged)


def tables_of(config: Config, given: Sequence[Path] = ()) -> Knowledge:
    """Return the release data after applying the corrections in pawl.yaml and `given`."""
    configured = config.findings.corrections
    return knowledge((*((Path(configured),) if configured else ()), *given))


def addon_table(paths: Iterable[Path | str]) -> tuple[Addon, ...]:
    """Return the built-in add-on compatibility table merged with the given files.

    Raises:
        ConfigError: A file is missing or invalid.
    """
    from pawl.compat.inventory import compat

    merged = compat.shipped()
    for path in paths:
        merged = compat.merged(read(Path(path)), str(path), merged)
    return merged
