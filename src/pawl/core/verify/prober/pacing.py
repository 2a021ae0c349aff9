"""Run probes at a fixed rate without catch-up bursts, and restart probes that crash."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from pawl.core.kubeconfig.credential import CredentialsUnavailable


async def every(
    interval: Callable[[], float], work: Callable[[], Coroutine[Any, Any, None]]
) -> None:
    """Start `work` every `interval()` seconds, without waiting for earlier calls (open loop).

    A closed loop would stop sending requests while the cluster stalls, and so hide the requests
    that users would have made ("coordinated omission"). At most 200 calls run concurrently. All are
    canceled if this task is canceled or if one of them raises.
    """
    loop = asyncio.get_running_loop()
    pending: set[asyncio.Task[None]] = set()
    due = loop.time()
    async with asyncio.TaskGroup() as group:
        while True:
            await asyncio.sleep(max(0.0, due - loop.time()))
            if len(pending) < 200:
                task = group.create_task(work())
                pending.add(task)
                task.add_done_callback(pending.discard)
            due = max(due + interval(), loop.time())


async def restart_on_error(
    work: Callable[[], Coroutine[Any, Any, None]], on_error: Callable[[str], None]
) -> None:
    """Run a probe and restart it one second after a crash, because a dead probe hides failures.

    `on_error` is called with an error message, only once for consecutive identical errors.
    """
    last = ""
    while True:
        try:
            # A separate task keeps the probe's internal cancellations out of `cancelling()`.
            return await asyncio.create_task(work())
        except Exception as error:
            if (task := asyncio.current_task()) and task.cancelling():
                raise asyncio.CancelledError from error  # a TaskGroup reports only the error
            cause = error
            while isinstance(cause, ExceptionGroup):
                cause = cause.exceptions[0]
            if isinstance(cause, CredentialsUnavailable):
                fault = f"not measured while the prober could not log in: {cause}"
            else:
                fault = f"an internal prober error interrupted this measurement: {error!r}"
        if fault != last:
            on_error(fault)
        last = fault
        await asyncio.sleep(1.0)
