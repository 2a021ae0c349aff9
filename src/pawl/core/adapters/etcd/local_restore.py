"""Verifies an etcd snapshot by restoring it on the runner, for members without SSH access."""

import subprocess
import time
from pathlib import Path
from tempfile import TemporaryDirectory

import anyio
import msgspec

from pawl.core.adapters.call_log import log_exit
from pawl.core.model.errors import StepFailed
from pawl.core.model.json_input import decode_json
from pawl.core.model.text import single_line
from pawl.core.ports.etcd import Snapshot


class _Status(msgspec.Struct, rename="camel"):
    revision: int
    total_key: int


async def restore_locally(snapshot: Snapshot, tool: Path, timeout: float) -> str:
    """Implement `Etcd.test_restore`.

    The restored data contains every Secret, so it is stored next to the snapshot.
    """
    try:
        with (
            TemporaryDirectory(prefix=".restore-", dir=snapshot.path.parent) as directory,
            anyio.fail_after(timeout),
        ):
            await _run(tool, "restore", str(snapshot.path), f"--data-dir={directory}/data")
            output = await _run(tool, "status", f"{directory}/data/member/snap/db", "-w", "json")
        status = decode_json(output, _Status)
    except (OSError, msgspec.DecodeError) as error:
        raise StepFailed(
            f"the test restore of {snapshot.path} failed: {str(error) or 'timed out'}. Check the "
            "free disk space, then run `pawl run`."
        ) from error
    contents = f"{status.total_key} keys at revision {status.revision}"
    if status.revision < snapshot.revision or not status.total_key:
        raise StepFailed(
            f"the restored snapshot contains {contents}, but revision {snapshot.revision} was "
            "expected. Run `pawl run` to take a new snapshot."
        )
    return f"Test restore on the runner: {contents}"


async def _run(tool: Path, *arguments: str) -> bytes:
    argv, started = [str(tool), "snapshot", *arguments], time.monotonic()
    result = await anyio.run_process(
        argv, stdin=subprocess.DEVNULL, env={"ETCDCTL_API": "3"}, check=False
    )
    log_exit(argv, result.returncode, started)
    if result.returncode:
        last = result.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise ChildProcessError(single_line(last[-300:]) or f"exit status {result.returncode}")
    return result.stdout
