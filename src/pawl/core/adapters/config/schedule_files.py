"""Reloads maintenance windows and change freezes from pawl.yaml and fleet.yaml during a run."""

from __future__ import annotations

from pathlib import Path

from msgspec.structs import asdict, replace

from pawl.core.adapters.config.load import load_config
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.fleet import FleetPolicy


def load_with_fleet(path: Path, fleet: Path | None, *, offline: bool) -> Config:
    """Load a pawl.yaml and apply the maintenance windows, change freezes and web UI settings of a
    fleet.yaml.

    Raises:
        ConfigError: One of the files is invalid.
    """
    config = load_config(path, offline=offline)
    if fleet is None:
        return config
    from pawl.core.adapters.config.fleet import load_fleet

    fleet_config = load_fleet(fleet)
    web_ui = fleet_config.web_ui if fleet_config.web_ui.url else config.web_ui
    return replace(config, policy=fleet_config.effective_policy(config.policy), web_ui=web_ui)


class ScheduleFiles:
    """Tracks schedule changes in the pawl.yaml and fleet.yaml that a run was started with.

    The files are parsed only after they change, because a worker handles many runs and a fleet.yaml
    may match a thousand files.
    """

    def __init__(self, config: Config, path: Path, fleet: Path | None = None) -> None:
        self._path, self._fleet = path, fleet
        self._schedule = config.policy.schedule
        self._texts: list[bytes] = []

    def reload(self, config: Config) -> Config:
        """Return `config` with the maintenance windows and change freezes reloaded from the
        configuration files. Other settings are unchanged.

        Raises:
            ConfigError: One of the files is invalid.
        """
        texts = [_text(file) for file in (self._path, self._fleet) if file]
        if texts == self._texts:
            return config
        found = load_with_fleet(self._path, self._fleet, offline=True).policy.schedule
        known, self._schedule, self._texts = self._schedule, found, texts
        if found == known:
            return config
        new = {"window": found.windows, "outer": found.outer, "freeze": found.freezes}
        return replace(config, policy=FleetPolicy(**asdict(config.policy) | new))


def _text(file: Path) -> bytes:
    try:
        return file.read_bytes()
    except OSError:
        return b""  # loading the file reports the error
