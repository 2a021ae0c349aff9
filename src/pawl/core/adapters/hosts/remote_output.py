"""Reads the output of a remote command, within a size limit."""

import asyncio
import contextlib
from collections.abc import Callable, Sequence

import asyncssh
import msgspec
from msgspec.structs import force_setattr

from pawl.core.adapters.hosts.persistent_shell import OutputTooLong, PersistentShell
from pawl.core.model.errors import Unreachable
from pawl.core.model.text import escape_controls, single_line

SESSION_RETRY_SECONDS = 0.05
"""Seconds between attempts to open an SSH session on a host that is at its session limit."""
MAX_SESSION_RETRIES = 40
"""The maximum number of retries to open an SSH session while no other command is running.

sshd keeps counting a session for a moment after it ends. With `MaxSessions 1`, it rejected every
third consecutive command.
"""
CHUNK_BYTES = 1 << 20
"""The chunk size in bytes for uploading files and reading command output."""
MAX_STDERR_CHARS = 1 << 16
"""The number of stderr characters to keep. Longer output is truncated in the middle."""


class RemoteResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a remote command. `code` is its exit status, or -1 if a signal killed it."""

    code: int
    out: str
    err: str

    def __post_init__(self) -> None:
        """Truncate and sanitize stderr, which appears in messages. stdout is left unchanged."""
        err, half = self.err, MAX_STDERR_CHARS // 2
        cut = err if len(err) <= MAX_STDERR_CHARS else f"{err[:half]}\n...\n{err[-half:]}"
        force_setattr(self, "err", escape_controls(cut))

    @property
    def error_line(self) -> str:
        """The command's stderr as a single line, for use in error messages."""
        return single_line(self.err)


async def run_in_shell(
    name: str,
    shell: PersistentShell,
    argv: Sequence[str],
    stdin: str,
    max_bytes: int,
    clock: Callable[[], float],
) -> tuple[RemoteResult, float, float]:
    """Run a command in a persistent shell, and close the shell if that raises an error. Return the
    command's result, the time before it was sent, and the time of its first output."""
    times = [clock()]
    try:
        code, out, err = await shell.run(argv, stdin, max_bytes, lambda: times.append(clock()))
    except BaseException as error:
        shell.close()
        if isinstance(error, OutputTooLong):
            raise _too_long(name, max_bytes) from None
        raise
    return RemoteResult(code=code, out=decode(out), err=decode(err)), times[0], times[1]


async def run_as_user(
    name: str, connection: asyncssh.SSHClientConnection, command: str, stdin: bytes = b""
) -> RemoteResult:
    """Run a command line with short output as the SSH user.

    Raises:
        ConnectionError: The connection was lost. asyncssh's errors propagate.
    """
    for retries_left in reversed(range(MAX_SESSION_RETRIES)):
        try:
            process = await connection.create_process(command, encoding=None)
            break
        except asyncssh.ChannelOpenError:
            if connection.is_closed() or not retries_left:
                raise
        await asyncio.sleep(SESSION_RETRY_SECONDS)
    with contextlib.suppress(BrokenPipeError):
        process.stdin.write(stdin)
        process.stdin.write_eof()
    out, err = await read_output(name, process, CHUNK_BYTES)
    if process.exit_status in (None, -1):
        raise ConnectionError("the command was interrupted")
    return RemoteResult(code=process.exit_status or 0, out=out, err=err)


def _too_long(name: str, max_bytes: int) -> Unreachable:
    return Unreachable(f"the command output from {name} exceeded the limit of {max_bytes >> 20} MB")


async def read_output(
    name: str, process: asyncssh.SSHClientProcess[bytes], max_bytes: int
) -> tuple[str, str]:
    """Read a remote command's stdout and stderr until it exits or the connection is lost.

    Raises Unreachable if either exceeds `max_bytes` bytes, so that a host cannot exhaust local
    memory.
    """

    async def read(stream: asyncssh.SSHReader[bytes]) -> str:
        """Read a stream and decode it once at the end, because a character can span two chunks."""
        kept, size = list[bytes](), 0
        with contextlib.suppress(asyncssh.DisconnectError):
            while chunk := await stream.read(CHUNK_BYTES):
                kept.append(chunk)
                size += len(chunk)
                if size > max_bytes:
                    process.close()
                    raise _too_long(name, max_bytes)
        return decode(b"".join(kept))

    out, err = await asyncio.gather(read(process.stdout), read(process.stderr))
    await process.wait_closed()
    return out, err


def decode(data: object) -> str:
    return data.decode("utf-8", "replace") if isinstance(data, bytes) else str(data or "")
