"""A root shell that stays open on a host and runs one command after the other.

A run reads a host several times a second. A new SSH session for each reading costs the host a login
shell and a `sudo`: 14 ms in the lab, where a command in this shell takes 2.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import shlex
from collections.abc import Callable, Sequence

import asyncssh

PIECE = 1 << 20
"""Bytes of an answer that are read at once."""


class Ended(Exception):
    """The shell ended before its command was answered; the argument is its standard error."""


class TooLong(Exception):
    """An answer has more bytes than were allowed."""


class KeptShell:
    """Talks to a `/bin/sh` that reads commands from its standard input.

    After any exception, and after a cancellation, it must be closed: the rest of an answer would be
    taken for the next one.
    """

    def __init__(self, process: asyncssh.SSHClientProcess[bytes]) -> None:
        self._process = process

    async def run(
        self, argv: Sequence[str], stdin: str, most: int, answers: Callable[[], object]
    ) -> tuple[int, bytes, bytes]:
        """Run a program; return its exit status, standard output and standard error.

        Each of the two may have `most` bytes. `answers` is called at each piece of standard output.
        The status of a program that a signal ended is 128 plus that signal.
        """
        # The markers are new each time, so that no file can contain them. The start marker
        # separates this output from late output of a process that an earlier command left behind.
        start, end = secrets.token_hex(16), secrets.token_hex(16)
        program = shlex.join(("exec", *argv))
        fed = f"printf %s {shlex.quote(stdin)} | {program}" if stdin else f"({program}) </dev/null"
        # Within braces a command that arrives in part is a syntax error, and not another command.
        command = (
            f"{{ printf {start}; printf {start} >&2; {fed}; "
            f'printf %03d{end} "$?"; printf {end} >&2; }}\n'
        )
        if "\0" in command:
            raise ValueError("a shell would drop the NUL in this command")
        try:
            self._process.stdin.write(command.encode())
        except BrokenPipeError:
            raise Ended(b"") from None
        markers = start.encode(), end.encode()
        (out, out_complete), (err, err_complete) = await asyncio.gather(
            _read_between(self._process.stdout, *markers, most, answers),
            _read_between(self._process.stderr, *markers, most, lambda: None),
        )
        output, status = out[:-3], out[-3:]
        if not (out_complete and err_complete and status.isdigit()):
            raise Ended(err)
        return int(status), output, err

    def close(self) -> None:
        """End the shell, as soon as the command that it may be running has ended."""
        self._process.close()


async def _read_between(
    stream: asyncssh.SSHReader[bytes],
    start: bytes,
    end: bytes,
    most: int,
    on_output: Callable[[], object],
) -> tuple[bytes, bool]:
    """Return the bytes between two markers, and whether the end marker arrived.

    If the stream closes before the start marker, all of its bytes are returned: they hold the
    error message of the login shell or of sudo. `on_output` is not called for the start marker,
    because callers measure clock skew by the arrival of the command's first byte.
    """
    buffer, started = bytearray(), False
    with contextlib.suppress(asyncssh.DisconnectError):
        while piece := await stream.read(PIECE):
            searched = max(0, len(buffer) - len(end))
            buffer += piece
            if not started and (index := buffer.find(start, searched)) >= 0:
                del buffer[: index + len(start)]
                started, searched = True, 0
            if started and buffer:
                on_output()
            if len(buffer) > most:
                raise TooLong
            if started and (index := buffer.find(end, searched)) >= 0:
                return bytes(buffer[:index]), True
    return bytes(buffer), False
