"""Track which upgrade plans were created on this machine, using a directory with one empty file per
plan."""

import os
from contextlib import suppress
from pathlib import Path


class OwnPlanFiles:
    """The set of upgrade plans that were created on this machine, stored as files. Write errors are
    ignored, because pawl verifies a plan that is not in the set by planning again."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def __contains__(self, key: str, /) -> bool:
        return os.path.exists(self._directory / key)

    def add(self, key: str, /) -> None:
        with suppress(OSError):
            self._directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._directory.mkdir(mode=0o700, exist_ok=True)
            (self._directory / key).touch(mode=0o600)

    def discard(self, key: str, /) -> None:
        with suppress(OSError):
            (self._directory / key).unlink()
