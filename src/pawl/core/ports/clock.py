"""The interface for reading the time and sleeping, which lets tests run upgrades in virtual
time."""

from __future__ import annotations

from typing import Protocol


class Clock(Protocol):
    def now(self) -> float:
        """Return the current Unix time in seconds."""
        ...

    async def sleep(self, seconds: float) -> None: ...
