"""Load pawl's data about Kubernetes releases and apply the user's corrections to it, in the same
way for every command."""

from collections.abc import Iterable, Sequence
from pathlib import Path

from msgspec.structs import asdict

from pawl.core.adapters.yaml_file import read
from pawl.core.release_data import add_on_matrix
from pawl.core.release_data.add_on_matrix import Addon
from pawl.core.release_data.corrections import Corrections, decode_corrections
from pawl.core.release_data.store import ReleaseData, default_release_data
lazy from pawl.check.inventory import compat
lazy from pawl.core.model.settings.config import Config


def load_release_data(paths: tuple[Path, ...]) -> ReleaseData:
    """Return the release data with the correction files in `paths` applied in order.

    Raises:
        ConfigError: A file is missing or invalid.
    """
    if not paths:
        return default_release_data()
    merged = Corrections()
    for path in paths:
        loaded = decode_corrections(read(path, Corrections), str(path))
        combined = (
            (name, (*rows, *getattr(loaded, name))) for name, rows in asdict(merged).items()
        )
        merged = Corrections(**dict(combined))
    return ReleaseData(merged)


def release_data_for(config: Config, extra_paths: Sequence[Path] = ()) -> ReleaseData:
    """Return the release data after applying the corrections in pawl.yaml and `extra_paths`."""
    configured = config.findings.corrections
    return load_release_data((*((Path(configured),) if configured else ()), *extra_paths))


def load_addon_table(paths: Iterable[Path | str]) -> tuple[Addon, ...]:
    """Return the built-in add-on compatibility table merged with the given files.

    Raises:
        ConfigError: A file is missing or invalid.
    """
    merged = add_on_matrix.shipped()
    for path in paths:
        merged = compat.merged(read(Path(path), tuple[Addon, ...]), str(path), merged)
    return merged
