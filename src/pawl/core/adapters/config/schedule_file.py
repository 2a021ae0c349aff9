"""Reloads maintenance windows and change freezes from pawl.yaml during a run."""

from pathlib import Path

from msgspec.structs import replace

from pawl.core import user_files
from pawl.core.adapters.config.essentials import load_essential_config
from pawl.core.model.settings.config import Config


class ScheduleFile:
    """Tracks schedule changes in the pawl.yaml that a run was started with."""

    def __init__(self, config: Config, path: Path) -> None:
        self._path = path
        self._schedule = config.policy.schedule
        self._text: bytes | None = None

    def reload(self, config: Config) -> Config:
        """Return `config` with the maintenance windows and change freezes reloaded from the
        file, which is parsed only if it has changed. Other settings are unchanged.

        Raises:
            ConfigError: The file is invalid.
        """
        if (text := user_files.read_if_possible(self._path)) == self._text:
            return config
        found = load_essential_config(self._path, offline=True).policy.schedule
        known, self._schedule, self._text = self._schedule, found, text
        if found == known:
            return config
        policy = replace(config.policy, window=found.windows, freeze=found.freezes)
        return replace(config, policy=policy)
