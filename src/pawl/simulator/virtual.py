"""Virtual time: an event loop whose clock jumps to the next timer instead of waiting for it.

asyncio and anyio sleeps, timeouts and cancel scopes all follow the loop's clock, so a 15-minute
soak takes only the CPU time of its work. Runs are deterministic: the same code takes the same steps
at the same virtual times.
"""

import asyncio
import math
import selectors
import sys
import time
from collections.abc import Coroutine, Iterator
from functools import partial
from typing import Any

EPOCH = 1_800_000_000.0
"""The Unix time at virtual time zero (2027-01-15)."""
THREAD_WAIT_SECONDS = 10.0
"""Real seconds that an idle simulation waits for a worker thread before it reports a deadlock."""
MAX_LAG_SECONDS = 0.5
"""Maximum lag, in real seconds, that the simulator makes up for after it falls behind the requested
speed."""


class Deadlock(RuntimeError):
    """A deadlock in the simulation: all async tasks are waiting, and no timer is scheduled."""


class _JumpingSelector(selectors.SelectSelector):
    """An I/O selector for the event loop that skips delays. Waiting for `timeout` seconds advances
    the virtual clock instead."""

    def __init__(self) -> None:
        super().__init__()
        self.elapsed = 0.0

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0:
            # Tasks are ready to run. File descriptors are polled only before time advances.
            return []
        ready = super().select(THREAD_WAIT_SECONDS if timeout is None else 0)
        if ready:
            return ready
        if timeout is None:
            raise Deadlock("all tasks are blocked and no timer is pending")
        self.elapsed += max(0.0, timeout)
        return ready


class _PacedSelector(_JumpingSelector):
    """An I/O selector for the event loop that advances the virtual clock by at most `speed` seconds
    per real second."""

    def __init__(self, speed: float) -> None:
        super().__init__()
        self._speed = speed
        self._advanced_at = time.monotonic()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if timeout == 0:
            return []
        if timeout is None:  # Only a signal or a thread can wake the loop.
            return selectors.SelectSelector.select(self)
        now = time.monotonic()
        due = max(self._advanced_at, now - MAX_LAG_SECONDS) + timeout / self._speed
        ready = selectors.SelectSelector.select(self, max(0.0, due - now))
        if not ready:
            self.elapsed += timeout
            self._advanced_at = due
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self, speed: float = math.inf) -> None:
        self._jumping = _JumpingSelector() if speed == math.inf else _PacedSelector(speed)
        super().__init__(self._jumping)

    def time(self) -> float:
        return self._jumping.elapsed


def run_virtual[T](main: Coroutine[Any, Any, T], speed: float = math.inf) -> T:
    """Run a coroutine like `asyncio.run`, at up to `speed` virtual seconds per real second."""
    with asyncio.Runner(loop_factory=partial(VirtualLoop, speed)) as runner:
        return runner.run(main)


class VirtualClock:
    """A clock (`pawl.core.ports.clock.Clock`) that returns the virtual time of the running
    simulation.

    `offset` is the clock's error in seconds. Change it to simulate a clock jump. `epoch` is the
    Unix time at which the loop's clock is zero.
    """

    def __init__(self, offset: float = 0.0, epoch: float = EPOCH) -> None:
        self.offset, self.epoch = offset, epoch

    def now(self) -> float:
        return self.epoch + asyncio.get_running_loop().time() + self.offset

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(max(0.0, seconds))


class Notifier:
    """Wakes the tasks that wait for a change. A copy has no waiting tasks."""

    def __init__(self) -> None:
        self._waiting: list[asyncio.Future[None]] = []

    def __deepcopy__(self, memo: object) -> Notifier:
        return Notifier()

    def notify(self) -> None:
        for waiter in self._waiting:
            if not waiter.done():
                waiter.set_result(None)

    async def wait(self, seconds: float) -> None:
        """Return after the next notification, or after `seconds` at the latest."""
        loop = asyncio.get_running_loop()
        waiter, timer = loop.create_future(), loop.call_later(seconds, self.notify)
        self._waiting.append(waiter)
        try:
            await waiter
        finally:
            self._waiting.remove(waiter)
            timer.cancel()


def count_from(start: int) -> Iterator[int]:
    """Return a counter that can be copied, which `itertools.count` cannot."""
    return iter(range(start, sys.maxsize))
