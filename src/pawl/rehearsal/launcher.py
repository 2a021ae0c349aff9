"""Starts the sandboxed worker that runs a rehearsal, and receives its progress and result.

The worker reads one line of JSON (`Inputs`) from its standard input, isolates itself and reports
`Isolated`. Only then does pawl open the snapshot, and send its size and its content. pawl keeps the
pipe open afterward. The worker exits when the pipe closes, so the sandbox never outlives pawl.
"""

import asyncio
import contextlib
import os
import platform
import subprocess
import sys
from collections.abc import Callable

import msgspec

from pawl.core.model.errors import PawlError, Refused
from pawl.core.model.json_input import decode_json
from pawl.core.model.rehearsal import Rehearsal
from pawl.rehearsal.inputs import Inputs
from pawl.rehearsal.messages import Failed, Finished, Isolated, Message, StageProgress

MAX_MESSAGE_BYTES = 256 << 20
_WORKER = (sys.executable, "-P", "-m", "pawl.rehearsal.worker")
_INHERITED_VARIABLES = ("LD_LIBRARY_PATH", "PYTHONPYCACHEPREFIX")
"""The environment variables that the Python interpreter may need. The worker gets no others."""


def platform_blocker(system: str = sys.platform, machine: str = platform.machine()) -> str | None:
    """Return why this operating system or CPU cannot run a rehearsal, or None if it can."""
    if system == "linux" and machine in ("x86_64", "aarch64"):
        return None
    return (
        f"A rehearsal needs Linux on amd64 or arm64, and this machine runs {system} on {machine}. "
        "Run `pawl check rehearse` on a Linux machine or in a Linux VM that is not part of "
        "the cluster."
    )


def sandbox_blocker() -> str | None:
    """Return why this machine cannot create an isolated sandbox, or None after it has created and
    verified an empty one. Call this before taking a snapshot."""
    if reason := platform_blocker():
        return reason
    worker = subprocess.run(
        (*_WORKER, "--check"), input=b"", capture_output=True, env=_environment(), check=False
    )
    match decode_json(worker.stdout, Message) if worker.stdout else None:
        case Isolated():
            return None
        case Failed(reason):
            return reason
    return f"The rehearsal sandbox exited with status {worker.returncode} during its self-test."


def _environment() -> dict[str, str]:
    inherited = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    return inherited | {"PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path))}


async def rehearse(
    inputs: Inputs, progress: Callable[[StageProgress], None] = lambda _: None
) -> Rehearsal:
    """Rehearse an upgrade in a sandbox. Canceling the call removes the sandbox.

    Returns:
        The result, without `snapshot_sha256`, `binaries`, `plan` and `at`, which the caller adds.

    Raises:
        Refused: The sandbox could not be created or verified. The snapshot was not opened.
        PawlError: The snapshot is unreadable, truncated or corrupt, or the worker failed.
    """
    if reason := platform_blocker():
        raise Refused([reason])
    worker = await asyncio.create_subprocess_exec(
        *_WORKER,
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        env=_environment(),
        start_new_session=True,
        limit=MAX_MESSAGE_BYTES,
    )
    assert worker.stdin and worker.stdout and worker.stderr  # noqa: PT018
    is_isolated = False
    try:
        worker.stdin.write(msgspec.json.encode(inputs) + b"\n")
        while (line := await worker.stdout.readline()).endswith(b"\n"):
            match decode_json(line, Message):
                case Isolated():
                    is_isolated = True
                    await _send_snapshot(inputs.snapshot, worker.stdin)
                case StageProgress() as event:
                    progress(event)
                case Finished(result):
                    return result
                case Failed(reason):
                    raise PawlError(reason) if is_isolated else Refused([reason])
        last_error = (await worker.stderr.read()).decode(errors="replace").strip().split("\n")[-1]
        raise PawlError(
            f"The rehearsal sandbox exited unexpectedly ({last_error or 'it was killed'}). "
            "Check that this machine has enough free memory, and run the rehearsal again."
        )
    finally:
        if not worker.stdin.is_closing():
            worker.stdin.transport.abort()
        await asyncio.shield(worker.wait())


async def _send_snapshot(path: str, pipe: asyncio.StreamWriter) -> None:
    try:
        # If the worker closes the pipe, its next message gives the reason.
        with open(path, "rb") as file, contextlib.suppress(ConnectionError):  # noqa: ASYNC230
            remaining = os.fstat(file.fileno()).st_size
            pipe.write(b"%d\n" % remaining)
            while remaining:
                if not (chunk := file.read(min(remaining, 1 << 20))):
                    raise OSError("the file was truncated while pawl was reading it")
                remaining -= len(chunk)
                pipe.write(chunk)
                await pipe.drain()
    except OSError as error:
        raise PawlError(
            f"Cannot read the snapshot {path}: {error.strerror or error}. "
            "Check the path and its permissions."
        ) from error
