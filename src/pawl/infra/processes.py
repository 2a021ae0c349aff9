"""Run infrastructure tools without a shell.

A read-only command stops when its caller is canceled. A command that changes infrastructure keeps
running, because it must not be interrupted when a terminal closes or pawl is killed. It holds a
lock on its log file until it exits, so the next pawl process can detect it and wait. This depends
on neither a process ID nor a clean exit.
"""

import fcntl
import os
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO, Any, NamedTuple

import anyio

from pawl.core.adapters.call_log import log_exit
from pawl.core.adapters.process_groups import POLL_SECONDS, terminate_group
from pawl.core.kubeconfig.private_files import inherited_descriptors
from pawl.core.model.environment import without_sudo_password

GRACE_SECONDS = 10.0
"""Seconds between SIGINT, on which Terraform releases its state lock, and SIGKILL."""


async def capture(
    argv: Sequence[str],
    environment: Mapping[str, str],
    *,
    directory: Path | None = None,
    grace: float = GRACE_SECONDS,
) -> subprocess.CompletedProcess[str]:
    """Run a read-only command and return its output. Raise `OSError` if it cannot start."""
    started = time.monotonic()
    process = await anyio.open_process(
        argv,
        cwd=directory,
        env=without_sudo_password(environment),
        stdin=subprocess.DEVNULL,
        start_new_session=True,
    )
    streams: dict[str, str] = {}

    async def drain(name: str, stream: Any) -> None:
        streams[name] = b"".join([chunk async for chunk in stream]).decode(errors="replace")

    try:
        async with anyio.create_task_group() as group:
            group.start_soon(drain, "out", process.stdout)
            group.start_soon(drain, "error", process.stderr)
        code = await process.wait()
    except BaseException:
        await terminate_group(process, signal.SIGINT, grace)
        raise
    finally:
        log_exit(argv[:1], process.returncode, started)  # the arguments may contain secrets
    return subprocess.CompletedProcess(argv, code, streams["out"], streams["error"])


class DetachedRunner:
    """Runs commands that outlive pawl, one at a time. `log` has the output of the last one."""

    def __init__(self, log: Path) -> None:
        self.log = log

    async def run(
        self,
        argv: Sequence[str],
        environment: Mapping[str, str],
        *,
        directory: Path | None = None,
        timeout: float | None = None,
    ) -> int:
        """Wait for the previous command, run this one and return its exit status.

        Raises:
            TimeoutError: One of the two commands did not exit within `timeout` seconds.
            OSError: The command cannot start.
        """
        with self._open() as log:
            with anyio.fail_after(timeout):
                await _lock(log)
            log.truncate(0)
            process, started = _start(argv, environment, directory, log), time.monotonic()
            if not await _exits(process, timeout):
                for number in (signal.SIGINT, signal.SIGKILL):
                    with suppress(PermissionError):  # macOS, if the process has just exited
                        os.killpg(process.pid, number)
                    if await _exits(process, GRACE_SECONDS):
                        break
                raise TimeoutError
            fcntl.flock(log, fcntl.LOCK_UN)  # a daemon may have inherited the file
        log_exit(argv[:1], process.returncode, started)
        return process.returncode

    async def wait(self) -> None:
        """Wait until no command is running, including one that an earlier process started."""
        with self._open() as log:
            await _lock(log)

    def finished_at(self) -> int | None:
        """Return when the last command wrote its log, in nanoseconds, or None while one runs."""
        with self._open() as log:
            return os.fstat(log.fileno()).st_mtime_ns if _try_lock(log, fcntl.LOCK_SH) else None

    def _open(self) -> IO[str]:
        self.log.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        return open(os.open(self.log, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600), "a+")


class Processes(NamedTuple):
    """The functions with which a driver runs read-only commands and changes."""

    capture: Callable[..., Awaitable[subprocess.CompletedProcess[str]]]
    runner: Callable[[Path], DetachedRunner]


LOCAL = Processes(capture, DetachedRunner)


def _start(
    argv: Sequence[str], environment: Mapping[str, str], directory: Path | None, log: IO[str]
) -> subprocess.Popen[bytes]:
    return subprocess.Popen(
        argv,
        cwd=directory,
        env=without_sudo_password(environment),
        stdin=subprocess.DEVNULL,
        stdout=log,
        stderr=log,
        start_new_session=True,
        pass_fds=inherited_descriptors(),
    )


async def _exits(process: subprocess.Popen[bytes], seconds: float | None) -> bool:
    with anyio.move_on_after(seconds):
        while process.poll() is None:  # noqa: ASYNC110
            await anyio.sleep(POLL_SECONDS)
    return process.poll() is not None


async def _lock(log: IO[str]) -> None:
    while not _try_lock(log, fcntl.LOCK_EX):  # noqa: ASYNC110
        await anyio.sleep(POLL_SECONDS)


def _try_lock(log: IO[str], mode: int) -> bool:
    try:
        fcntl.flock(log, mode | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
