"""Combines concurrent requests for an expensive read of the whole cluster into one read."""

from collections.abc import Awaitable, Callable

import anyio

SLOW_READ_SECONDS, REST_RATIO, MAX_REST_SECONDS = 0.5, 5.0, 15.0
"""After a slow read, the next one is delayed by `REST_RATIO` times its duration, up to the maximum.
Otherwise, the analysis of 10,000 pods runs continuously, and delays every other task."""


class _Batch[T]:
    def __init__(self) -> None:
        self.keys: dict[str, None] = {}
        self.lock = anyio.Lock()
        self.outcome: tuple[T] | Exception | None = None


class SharedCall[T]:
    """Runs at most `limit` reads at once. The callers that have to wait share the next read.

    A caller never receives the result of a read that began before its call, so the result is as
    recent as that of a separate read. With `rests`, a slow read delays the next one (`REST_RATIO`).
    """

    def __init__(self, limit: int = 1, *, rests: bool = False) -> None:
        self._limit, self._rests = anyio.Semaphore(limit), rests
        self._rests_until = float("-inf")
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
                    if anyio.current_time() < self._rests_until:
                        await anyio.sleep_until(self._rests_until)
                    if self._next is batch:
                        self._next = _Batch()
                    began = anyio.current_time()
                    try:
                        batch.outcome = (await read(tuple(batch.keys)),)
                    except Exception as error:
                        batch.outcome = error
                    self._schedule_rest(began)
        if isinstance(batch.outcome, Exception):
            raise batch.outcome
        return batch.outcome[0]

    def _schedule_rest(self, began: float) -> None:
        now = anyio.current_time()
        if self._rests and now - began > SLOW_READ_SECONDS:
            self._rests_until = now + min(REST_RATIO * (now - began), MAX_REST_SECONDS)
