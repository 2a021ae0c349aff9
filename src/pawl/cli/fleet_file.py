"""The `--fleet` option and the loading of fleet.yaml for the `pawl fleet` commands."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from pawl.app.session.hosts import raise_open_file_limit
from pawl.core.adapters.config.fleet import load_fleet
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.fleet import Fleet
from pawl.output.suggested import remember_options

FleetFile = Annotated[
    Path, Parameter(name=["--fleet", "-f"], help="The file that defines the clusters and waves.")
]
DEFAULT_FLEET_FILE = Path("fleet.yaml")


def load(file: Path) -> Fleet:
    """Load fleet.yaml and remember its path for suggested commands.

    Raises:
        ConfigError: The file is invalid or defines no waves.
    """
    fleet = load_fleet(file)
    if not fleet.waves:
        raise ConfigError(str(file), ["waves: is missing; a fleet upgrade needs at least one wave"])
    remember_options({"--fleet": str(file)})
    raise_open_file_limit()  # each cluster's open journal uses three file descriptors
    return fleet
