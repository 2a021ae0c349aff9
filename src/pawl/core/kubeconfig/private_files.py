"""Create temporary directories for credentials, which are deleted even if pawl is killed.

A small shell process waits for the end of a pipe, and then deletes the directory. The kernel closes
that pipe when pawl and the commands that inherit it have exited, whatever the cause.
"""

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory


@cache
def _pipe() -> tuple[int, int]:
    return os.pipe()


def inherited_descriptors() -> tuple[int, ...]:
    """Return the `pass_fds` of a command that still needs the files after pawl has been killed."""
    return (_pipe()[1],)


@contextmanager
def deleted_if_killed(directory: Path) -> Iterator[None]:
    """Delete a directory if this process is killed during the block."""
    with ExitStack() as stack:
        with suppress(FileNotFoundError):  # A container image may have no shell.
            cleaner = subprocess.Popen(
                ("/bin/sh", "-c", 'read -r line; rm -rf -- "$0"', directory.absolute()),
                env={"PATH": os.environ.get("PATH", "") + os.pathsep + os.defpath},
                stdin=_pipe()[0],
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
            stack.enter_context(cleaner)
            stack.callback(cleaner.kill)
        yield


@contextmanager
def private_directory(purpose: str) -> Iterator[Path]:
    """Yield a new directory, `$TMPDIR/pawl-PURPOSE-*`, that only this user can read."""
    temporary = TemporaryDirectory(prefix=f"pawl-{purpose}-", ignore_cleanup_errors=True)
    with deleted_if_killed(Path(temporary.name)), temporary:
        yield Path(temporary.name)
