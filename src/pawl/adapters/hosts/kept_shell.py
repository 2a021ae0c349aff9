"""A root shell that stays open on a host and runs one command after the other.

A run reads a host several times a second. A new SSH session for each reading costs the host a login
shell and a `sudo`: 14 ms in the lab, where a command in this shell takes 2.
"""

from __future__ import annotations

import asyncio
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
        mark = secrets.token_hex(16)  # new each time, so that no file can hold it
        program = shlex.join(("exec", *argv))
        fed = f"printf %s {shlex.quote(stdin)} | {program}" if stdin else f"({program}) </dev/null"
        # Within braces a command that arrives in part is a syntax error, and not another command.
        command = f'{{ {fed}; printf %03d{mark} "$?"; printf {mark} >&2; }}\n'
        if "\0" in command:
            raise ValueError("a shell would drop the NUL in this command")
        try:
            self._process.stdin.write(command.encode())
        except BrokenPipeError:
            raise Ended(b"") from None
        end = mark.encode()
        out, err = await asyncio.gather(
            _until(self._process.stdout, end, most, answers),
            _until(self._process.stderr, end, most, lambda: None),
        )
        said, status = out.removesuffix(end)[:-3], out.removesuffix(end)[-3:]
        if not (out.endswith(end) and err.endswith(end) and status.isdigit()):
            raise Ended(err)
        return int(status), said, err.removesuffix(end)

    def close(self) -> None:
        """End the shell, as soon as the command that it may be running has ended."""
        self._process.close()


async def _until(
    stream: asyncssh.SSHReader[bytes], end: bytes, most: int, came: Callable[[], object]
) -> bytes:
    """Read up to and with `end`, or all that comes before the stream is closed."""
    kept = bytearray()
    try:
        while not kept.endswith(end) and (piece := await stream.read(PIECE)):
            came()
            kept += piece
            if len(kept) > most:
                raise TooLong
    except asyncssh.DisconnectError:
        pass
    return bytes(kept)
