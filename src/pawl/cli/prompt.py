"""Prompt the operator for a yes-or-no answer without blocking the event loop."""

import os
import select
import sys
import termios

import anyio

POLL_SECONDS = 0.1
_MAX_LINE_BYTES = 4096


def is_interactive() -> bool:
    """Return whether the operator can both see a question and answer it."""
    if sys.stdin is None or not (sys.stdin.isatty() and sys.stderr.isatty()):
        return False
    try:  # A background job that uses its terminal is stopped, and could not renew the Lease.
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:  # Job control applies only to the controlling terminal.
        return True


async def confirm(question: str) -> bool:
    """Return whether the operator answers "y" or "yes". Requires `is_interactive()`.

    Input that was typed before the question appeared is discarded, and a closed terminal means no.
    """
    terminal = sys.stdin.fileno()
    try:
        termios.tcflush(terminal, termios.TCIFLUSH)
        print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
        while not select.select([terminal], [], [], 0)[0]:  # noqa: ASYNC110
            await anyio.sleep(POLL_SECONDS)  # kqueue on macOS cannot wait for every terminal
        return os.read(terminal, _MAX_LINE_BYTES).strip().lower() in (b"y", b"yes")
    except OSError, termios.error:
        return False
