"""Implements the `Clock` interface with the real system time."""

import time

import anyio


class SystemClock:
    """The system's wall clock. Sleeping can be canceled."""

    def now(self) -> float:
        return time.time()

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)
