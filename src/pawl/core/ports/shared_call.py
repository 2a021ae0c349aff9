"""Combines concurrent requests for an expensive read of the whole cluster into one read."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Generic, TypeVar

import anyio

T = TypeVar("T")


class _Batch(Generic[T]):
    def __init__(self) -> None:
        self.keys: dict[str, None] = {}
        self.lock = anyio.Lock()
        self.outcome: tuple[T] | Exception | None = None


class SharedCall(Generic[T]):
    """Runs at most `limit` reads at once. The callers that have to wait share the next read.

    A caller never receives the result of a read that began before its call, so the result is as
    recent as that of a separate read.
    """

    def __init__(self, limit: int = 1) -> None:
        self._limit = anyio.Semaphore(limit)
        self._next: _Batch[T] = _Batch()

    async def call(self, read: Callable[[tuple[str, ...]], Awaitable[T]], key: str = "") -> T:
        """Return the result of `read`, or of another caller's equivalent function, or raise its
        error. The function receives the `key` of every caller that shares the result.

        If the caller that performs the read is canceled, another caller repeats the read.
        """
        batch = self._next
        batch.keys[key] = None
        async with batch.lock:
            if batch.outcome is None:
                async with self._limit:
                    if self._next is batch:
                        self._next = _Batch()
                    try:
                        batch.outcome = (await read(tuple(batch.keys)),)
                    except Exception as error:
                        batch.outcome = error
        if isinstance(batch.outcome, Exception):
            raise batch.outcome
        return batch.outcome[0]
