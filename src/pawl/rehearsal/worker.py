"""The program that runs a rehearsal inside the sandbox. `pawl.rehearsal.launcher` starts it."""

import os
import sys
import threading
import traceback
from collections.abc import Iterable
from pathlib import Path
from typing import NoReturn

import msgspec

from pawl.core.model.errors import PawlError
from pawl.core.model.findings.entry import texts
from pawl.core.model.json_input import decode_json
from pawl.rehearsal import credentials, isolation
from pawl.rehearsal.inputs import Inputs
from pawl.rehearsal.messages import Failed, Finished, Isolated, Message
from pawl.rehearsal.processes import start_thread
from pawl.rehearsal.stages import StageRunner, plan_stages
from pawl.rehearsal.store import receive_snapshot


def enter_sandbox(binaries: Iterable[str]) -> dict[str, str]:
    """Enter the sandbox, verify it, and write new credentials into it.

    Returns:
        The path inside the sandbox for each binary.

    Raises:
        PawlError: The sandbox could not be created, or does not isolate this process.
    """
    # These come first, because they read installed files on first use, which the sandbox lacks.
    files = credentials.generate()
    texts()
    try:
        inside = isolation.enter(binaries)
        gaps = list(isolation.isolation_gaps())
    except OSError as error:
        raise PawlError(
            f"Cannot create the rehearsal sandbox: {error}. pawl needs Linux 5.12 or later, and "
            "either unprivileged user namespaces or root. Ubuntu 24.04 and most containers "
            "restrict user namespaces. Run the command with sudo, outside a container."
        ) from error
    if gaps:
        raise PawlError(
            f"The rehearsal sandbox is not isolated: {', '.join(gaps)}. Run the command on another "
            "Linux machine, outside a container."
        )
    for name, content in files.items():
        Path(credentials.path_of(name)).write_bytes(content)
    return inside


def _rehearse() -> Finished:
    source = sys.stdin.buffer
    inputs = decode_json(source.readline(), Inputs)
    components = (c for stage in plan_stages(inputs) for c in stage.components.by_name().values())
    paths = [inputs.etcd, inputs.etcdutl, *(component.binary for component in components)]
    if missing := [path for path in paths if not os.path.isfile(path)]:
        raise PawlError(f"The binary {missing[0]} does not exist. Run `pawl artifact fetch`.")
    binaries = enter_sandbox(paths)
    _send(Isolated())
    receive_snapshot(source)
    start_thread(_exit_with_pawl)
    return Finished(StageRunner(inputs, binaries, _send).run())


def _exit_with_pawl() -> None:
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


def _send(message: Message) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()


def _exit(message: Message) -> NoReturn:
    """Send the last message and exit, which makes the kernel kill all processes in the sandbox."""
    try:
        _send(message)
    finally:
        os._exit(0)


def _fail(error: BaseException | None) -> NoReturn:
    """Report an error. The text of an unexpected error is omitted, because it may quote objects."""
    if isinstance(error, PawlError):
        _exit(Failed(str(error)))
    frames = traceback.extract_tb(error.__traceback__ if error else None)
    trace = ", ".join(f"{Path(frame.filename).name}:{frame.lineno}" for frame in frames[-4:])
    cause = os.strerror(error.errno) if isinstance(error, OSError) and error.errno else ""
    _exit(
        Failed(
            f"The rehearsal failed unexpectedly: {cause or type(error).__name__} at {trace}. If "
            "this machine has enough free memory, report this as a bug in pawl."
        )
    )


if __name__ == "__main__":
    threading.excepthook = lambda arguments: _fail(arguments.exc_value)
    try:
        if sys.argv[1:] == ["--check"]:
            enter_sandbox(())
            _exit(Isolated())
        _exit(_rehearse())
    except Exception as error:
        _fail(error)
