"""Runs a user's command in the foreground, with normal terminal I/O and signal handling."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
from collections.abc import Sequence

import anyio
import anyio.abc

from pawl.core.model.errors import ConfigError

TERMINAL_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGHUP)
"""Signals that a terminal sends to its whole foreground process group, including the command."""


class Foreground:
    """Runs a user's command as a child process in pawl's process group.

    The command can therefore prompt for passwords, and Ctrl-Z suspends both processes. While the
    context is active, termination signals sent to pawl stop the command instead of pawl.

    Raises:
        ConfigError: The command is not found.
    """

    def __init__(self, words: Sequence[str]) -> None:
        self.argv = tuple(words)
        if shutil.which(self.argv[0]) is None:
            raise ConfigError("the command", [f"{self.argv[0]!r} was not found in $PATH"])
        self._process: anyio.abc.Process | None = None
        self._pending_signals: list[signal.Signals] = []
        """Signals that were received while the command was starting."""

    def __enter__(self) -> Foreground:
        self._signal_received = anyio.Event()
        loop = asyncio.get_running_loop()
        handlers = {n: signal.getsignal(n) for n in (*TERMINAL_SIGNALS, signal.SIGTERM)}
        self._previous_handlers = {
            n: handler for n, handler in handlers.items() if handler is not signal.SIG_IGN
        }
        for number in self._previous_handlers:
            loop.add_signal_handler(number, self._on_signal, number)
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._previous_handlers.items():
            asyncio.get_running_loop().remove_signal_handler(number)
            signal.signal(number, handler)  # the event loop restores only the default handler

    async def run(self) -> int:
        """Run the command and return its exit status, or 128 + N if signal N terminated it."""
        self._process = await anyio.open_process(self.argv, stdin=None, stdout=None, stderr=None)
        for number in self._pending_signals:
            self._forward(self._process, number)
        code = await self._process.wait()
        return code if code >= 0 else 128 - code

    async def wait_for_interrupt(self) -> None:
        """Wait until pawl receives a termination signal."""
        await self._signal_received.wait()

    def _on_signal(self, number: signal.Signals) -> None:
        self._signal_received.set()
        if self._process is None:
            self._pending_signals.append(number)
        else:
            self._forward(self._process, number)

    @staticmethod
    def _forward(process: anyio.abc.Process, number: signal.Signals) -> None:
        """Forward a signal to the command, unless the terminal has already sent it."""
        if process.returncode is None and (number not in TERMINAL_SIGNALS or not _in_foreground()):
            process.send_signal(number)


def _in_foreground() -> bool:
    """Return whether pawl's process group is the foreground group of its terminal."""
    try:
        terminal = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    except OSError:  # there is no terminal
        return False
    try:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    finally:
        os.close(terminal)
