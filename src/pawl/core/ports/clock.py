"""The interface for reading the time and sleeping, which lets tests run upgrades in virtual
time."""

from typing import Protocol


class Clock(Protocol):
    def now(self) -> float:
        """Return the current Unix time in seconds."""
        ...

    async def sleep(self, seconds: float) -> None: ...
