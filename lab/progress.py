"""Report the progress of `tools/lab up`."""

import time
from collections.abc import Callable

LogLine = Callable[[str], None]


class Progress:
    """Logs lines with the elapsed time, such as "[  14 s] etcd: 3 members"."""

    def __init__(self, log: LogLine) -> None:
        self._log = log
        self._start = time.monotonic()

    def enter(self, stage: str, text: str) -> None:
        """Log the start of a stage."""
        self.note(f"{stage}: {text}")

    def note(self, text: str) -> None:
        self._log(f"[{time.monotonic() - self._start:4.0f} s] {text}")
