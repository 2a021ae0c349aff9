"""Remember recently unreachable artifact sources, to avoid repeated connection timeouts.

The state is a small file in the cache, so that consecutive pawl processes (such as those of a
script that fetches one component at a time) wait for the timeout only once.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from pawl.core.adapters.files import write_atomic
from pawl.core.model.json_input import decode_json

RETRY_AFTER_SECONDS = 300.0
"""Seconds to wait before contacting an unreachable artifact source again."""


class ReachabilityCache:
    """Records in a file when each download URL was last found to be unreachable."""

    def __init__(self, path: Path, *, clock: Callable[[], float] = time.time) -> None:
        self._path = path
        self._clock = clock

    def down_since(self, url: str) -> float | None:
        """Return the Unix time at which a URL was last unreachable, or None if not recently."""
        at = self._read().get(url)
        if at is None or not 0 <= self._clock() - at < RETRY_AFTER_SECONDS:
            return None
        return at

    def mark_down(self, url: str) -> None:
        now = self._clock()
        recent = {p: at for p, at in self._read().items() if 0 <= now - at < RETRY_AFTER_SECONDS}
        self._write(recent | {url: now})

    def mark_up(self, url: str) -> None:
        failures = self._read()
        if failures.pop(url, None) is not None:
            self._write(failures)

    def _read(self) -> dict[str, float]:
        try:
            return decode_json(self._path.read_bytes(), dict[str, float])
        except (OSError, msgspec.MsgspecError):
            return {}

    def _write(self, failures: dict[str, float]) -> None:
        write_atomic(self._path, msgspec.json.encode(failures))
