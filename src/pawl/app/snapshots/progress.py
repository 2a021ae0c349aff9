"""Progress messages for the snapshot commands, which have no run and no live view."""

from collections.abc import Awaitable, Callable
from itertools import count

import anyio

from pawl.core.engine.concurrent import with_background_task

Report = Callable[[str], None]
HEARTBEAT_SECONDS = 10


async def with_progress[T](report: Report, message: str, work: Callable[[], Awaitable[T]]) -> T:
    """Report a message, and repeat it with the elapsed time until `work` has returned."""

    async def repeat() -> None:
        for seconds in count(HEARTBEAT_SECONDS, HEARTBEAT_SECONDS):
            await anyio.sleep(HEARTBEAT_SECONDS)
            report(f"{message} ({seconds} s)")

    report(message)
    return await with_background_task(repeat, work)
