"""Report the progress and estimated remaining time of `tools/lab up`."""

from __future__ import annotations

import time
from collections.abc import Callable

LogLine = Callable[[str], None]

EXPECTED = {
    "image": 2.0,
    "boot": 9.0,
    "etcd": 1.0,
    "api servers": 16.0,
    "nodes": 19.0,
    "workloads": 3.0,
}
"""Seconds of each stage for 3+3+3 machines on two idle cores, as measured (docs/project/lab.md)."""


class Progress:
    """Lines like "[ 14 s] etcd: three members healthy; about 30 s left"."""

    def __init__(self, log: LogLine) -> None:
        self._log = log
        self._start = time.monotonic()
        self._left = dict(EXPECTED)

    def enter(self, stage: str, text: str) -> None:
        """Begin a stage: everything before it is done."""
        for name in list(self._left):
            if name == stage:
                break
            del self._left[name]
        left = sum(self._left.values())
        self.note(f"{stage}: {text}; about {left:.0f} s left")

    def note(self, text: str) -> None:
        self._log(f"[{time.monotonic() - self._start:4.0f} s] {text}")
