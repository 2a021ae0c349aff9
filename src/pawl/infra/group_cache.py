"""Limit how often a driver reads its machine group."""

import asyncio
from collections.abc import Awaitable, Callable

import anyio

CACHE_SECONDS = 2.0
"""Seconds for which a group's state is reused, to stay below a provider's request limits."""


class GroupCache[T]:
    """The latest state of one or more groups, which concurrent callers share."""

    def __init__(self, seconds: float = CACHE_SECONDS) -> None:
        self._lock, self._seconds = asyncio.Lock(), seconds
        self._group: T | None = None
        self._expires_at = 0.0

    async def get(self, read: Callable[[], Awaitable[T]], *, fresh: bool) -> T:
        """Return the cached state. Call `read` first if it has expired or `fresh` is set."""
        async with self._lock:
            if fresh or self._group is None or anyio.current_time() >= self._expires_at:
                self._group = await read()
                self._expires_at = anyio.current_time() + self._seconds
            return self._group

    async def clear(self) -> None:
        """Discard the cached state, including the result of a read that is in progress."""
        async with self._lock:
            self._group = None
