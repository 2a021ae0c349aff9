"""Ends a program that was started in a session of its own, with all that it has started."""

from __future__ import annotations

import contextlib
import os
import signal

import anyio
from anyio.abc import Process

LOOK = 0.05
"""Seconds between two looks at whether all have ended meanwhile."""


async def end_group(process: Process, first: signal.Signals, grace: float) -> None:
    """End all processes of a program's group: send `first`, then SIGKILL if any is left after
    `grace` seconds. Goes on to its end though the caller is cancelled."""
    with anyio.CancelScope(shield=True):
        with contextlib.suppress(ProcessLookupError, PermissionError):  # all of ours have ended
            os.killpg(process.pid, first)
            with anyio.move_on_after(grace):
                while True:
                    await anyio.sleep(LOOK)
                    os.killpg(process.pid, 0)
            os.killpg(process.pid, signal.SIGKILL)
        with anyio.move_on_after(grace):
            await process.wait()
