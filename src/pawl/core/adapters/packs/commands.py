"""Run a verification check's command without a shell, in its own process group."""

import contextlib
import os
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

import anyio

from pawl.core.adapters.call_log import log_exit
from pawl.core.adapters.kube.child_kubeconfig import ChildKubeconfig
from pawl.core.adapters.process_groups import terminate_group
from pawl.core.kubeconfig.private_files import inherited_descriptors
from pawl.core.model.environment import NO_CLUSTER, for_cluster
from pawl.core.verify.analysis.pack import CommandResult

MAX_OUTPUT_BYTES = 1 << 16
"""Number of trailing output bytes to evaluate. This covers the k6 summary, which is a few thousand
bytes, and the log lines before it."""
GRACE_SECONDS = 5.0
"""Seconds between SIGTERM and SIGKILL."""


async def run(
    command: Sequence[str],
    directory: Path,
    env: Mapping[str, str],
    timeout: float,
    grace: float = GRACE_SECONDS,
    *,
    kubeconfig: os.PathLike[str] | str = NO_CLUSTER,
    max_bytes: int = MAX_OUTPUT_BYTES,
    pass_fds: Sequence[int] = (),
) -> CommandResult:
    """Run a command and return its exit code and output.

    After `timeout` seconds, the whole process group is terminated. A timeout or a failure to start
    is reported in the result instead of being raised. The command inherits the descriptors in
    `pass_fds`.
    """
    if isinstance(kubeconfig, ChildKubeconfig):
        kubeconfig = await kubeconfig.for_reachable_server()
    started = time.monotonic()
    executable = command[0]
    if "/" in executable and not executable.startswith("/"):
        executable = str(directory / executable)
    try:
        process = await anyio.open_process(
            [executable, *command[1:]],
            cwd=directory,
            env={**for_cluster(os.environ, os.fspath(kubeconfig)), **env},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,
            pass_fds=(*inherited_descriptors(), *pass_fds),
        )
    except OSError as error:
        log_exit(command[:1], None, started)
        return CommandResult(code=None, seconds=0.0, error=f"cannot start {command[0]}: {error}")
    output = bytearray()

    async def drain() -> None:
        assert process.stdout is not None
        with contextlib.suppress(anyio.ClosedResourceError, anyio.EndOfStream):
            async for chunk in process.stdout:
                output.extend(chunk)
                del output[:-max_bytes]

    problem = ""
    try:
        async with anyio.create_task_group() as group:
            group.start_soon(drain)
            with anyio.move_on_after(timeout) as scope:
                await process.wait()
            if scope.cancelled_caught:
                problem = f"the command timed out after {timeout:g} s"
                await terminate_group(process, signal.SIGTERM, grace)
            group.cancel_scope.deadline = anyio.current_time() + grace
    finally:
        if process.returncode is None:
            await terminate_group(process, signal.SIGTERM, grace)
        with anyio.CancelScope(shield=True):
            await process.aclose()
        log_exit(command[:1], process.returncode, started)  # the arguments may contain secrets
    return CommandResult(
        code=None if problem else process.returncode,
        seconds=time.monotonic() - started,
        output=output.decode(errors="replace").strip(),
        error=problem,
    )
