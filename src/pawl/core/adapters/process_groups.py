"""Terminates a subprocess that runs in its own session, together with its child processes."""

import contextlib
import os
import signal

import anyio
from anyio.abc import Process

POLL_SECONDS = 0.05
"""Interval between checks of whether all processes in the group have exited."""


async def terminate_group(process: Process, first: signal.Signals, grace: float) -> None:
    """Terminate a process group: send the signal `first`, then SIGKILL after `grace` seconds.

    The function runs to completion even if the caller is canceled.
    """
    with anyio.CancelScope(shield=True):
        with contextlib.suppress(ProcessLookupError, PermissionError):  # the whole group has exited
            os.killpg(process.pid, first)
            with anyio.move_on_after(grace):
                while True:
                    await anyio.sleep(POLL_SECONDS)
                    os.killpg(process.pid, 0)
            os.killpg(process.pid, signal.SIGKILL)
        with anyio.move_on_after(grace):
            await process.wait()
