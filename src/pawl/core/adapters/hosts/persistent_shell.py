"""A persistent root shell on a host that runs commands sequentially.

A run polls each host several times per second. A new SSH session starts a login shell and `sudo`,
which took 14 ms in a test cluster. A command in the persistent shell took 2 ms.
"""

import asyncio
import contextlib
import secrets
import shlex
from collections.abc import Callable, Sequence

import asyncssh

CHUNK_BYTES = 1 << 20
"""The chunk size in bytes for reading command output."""


class ShellExited(Exception):
    """The shell exited before the command finished. The exception's argument is its stderr."""


class OutputTooLong(Exception):
    """A command's output exceeded the size limit."""


class PersistentShell:
    """Runs commands in a remote `/bin/sh` process by writing them to its standard input.

    Close the shell after any exception or cancellation. Otherwise, the remaining output of one
    command could be mistaken for the output of the next.
    """

    def __init__(self, process: asyncssh.SSHClientProcess[bytes]) -> None:
        self._process = process

    async def run(
        self, argv: Sequence[str], stdin: str, max_bytes: int, on_output: Callable[[], object]
    ) -> tuple[int, bytes, bytes]:
        """Run a command and return its exit status, stdout and stderr.

        If a signal kills the command, its status is 128 plus the signal number.

        Args:
            max_bytes: The size limit in bytes for each of stdout and stderr.
            on_output: Called whenever a chunk of stdout arrives.
        """
        # The markers are new each time, so that no file can contain them. The start marker
        # separates this output from late output of a process that an earlier command left behind.
        start, end = secrets.token_hex(16), secrets.token_hex(16)
        executable = shlex.join(("exec", *argv))
        pipeline = (
            f"printf %s {shlex.quote(stdin)} | {executable}"
            if stdin
            else f"({executable}) </dev/null"
        )
        # The braces turn a partially received command into a syntax error instead of a different
        # command.
        command = (
            f"{{ printf {start}; printf {start} >&2; {pipeline}; "
            f'printf %03d{end} "$?"; printf {end} >&2; }}\n'
        )
        if "\0" in command:
            raise ValueError("the command contains a NUL byte, which the shell would drop")
        try:
            self._process.stdin.write(command.encode())
        except BrokenPipeError:
            raise ShellExited(b"") from None
        markers = start.encode(), end.encode()
        (out, out_complete), (err, err_complete) = await asyncio.gather(
            _read_between(self._process.stdout, *markers, max_bytes, on_output),
            _read_between(self._process.stderr, *markers, max_bytes, lambda: None),
        )
        output, status = out[:-3], out[-3:]
        if not (out_complete and err_complete and status.isdigit()):
            raise ShellExited(err)
        return int(status), output, err

    def close(self) -> None:
        """Close the shell. It exits after the running command, if any, has finished."""
        self._process.close()


async def _read_between(
    stream: asyncssh.SSHReader[bytes],
    start: bytes,
    end: bytes,
    max_bytes: int,
    on_output: Callable[[], object],
) -> tuple[bytes, bool]:
    """Read a command's output from a remote shell. Return the bytes between the start and end
    delimiters, and whether the end delimiter was received.

    If the stream closes before the start marker, all of its bytes are returned: they hold the
    error message of the login shell or of sudo. `on_output` is not called for the start marker,
    because callers measure clock skew by the arrival of the command's first byte.
    """
    buffer, started = bytearray(), False
    with contextlib.suppress(asyncssh.DisconnectError):
        while chunk := await stream.read(CHUNK_BYTES):
            searched = max(0, len(buffer) - len(end))
            buffer += chunk
            if not started and (index := buffer.find(start, searched)) >= 0:
                del buffer[: index + len(start)]
                started, searched = True, 0
            if started and buffer:
                on_output()
            if len(buffer) > max_bytes:
                raise OutputTooLong
            if started and (index := buffer.find(end, searched)) >= 0:
                return bytes(buffer[:index]), True
    return bytes(buffer), False
