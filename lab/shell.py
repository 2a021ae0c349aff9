"""Run commands on the host without a shell, and include the command line in errors."""

import shlex
import subprocess
from collections.abc import Sequence

from pawl.core.model.errors import PawlError


class ToolFailed(PawlError):
    """A command on the host failed, timed out or is not installed."""


def run(
    argv: Sequence[str], *, check: bool = True, timeout: float = 60.0, stdin: str | None = None
) -> str:
    """Run a command and return its standard output. Raises `ToolFailed` with its error output."""
    try:
        done = subprocess.run(
            list(argv),
            capture_output=True,
            text=True,
            timeout=timeout,
            check=False,
            input=stdin,
            stdin=subprocess.DEVNULL if stdin is None else None,
        )
    except FileNotFoundError:
        raise ToolFailed(f"{argv[0]} is not installed; the lab needs it on this machine") from None
    except subprocess.TimeoutExpired:
        raise ToolFailed(f"`{shlex.join(argv)}` did not end within {timeout:.0f} s") from None
    if check and done.returncode != 0:
        output = (done.stderr or done.stdout).strip()
        raise ToolFailed(f"`{shlex.join(argv)}` ended with {done.returncode}: {output}")
    return done.stdout
