"""Log calls to hosts, APIs and subprocesses, with their result and duration.

Only the description of a call is logged: never a request body, an environment, standard input or
standard output. The handlers in `pawl.output.logs` redact and escape each record.
"""

import hashlib
import logging
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from pawl.core.model.redaction import format_command, redact
from pawl.core.model.text import single_line

CHANGE = logging.INFO
"""The log level of a call that may change something. Shown with `-v`."""
READ = logging.DEBUG
"""The log level of a read-only command, and of an API read that failed. Written to the debug
log."""
POLL = 5
"""The log level of a successful API read. A run makes dozens per second, so only `-vv` shows
them."""
MAX_READ_LENGTH = 240
"""Maximum logged length of a read-only command, which a run repeats several times per second."""
MAX_STDERR_LENGTH = 500


@dataclass
class Call:
    """The log level and result of a remote call or subprocess. The caller sets the result before
    the call is logged."""

    level: int
    result: str = "done"

    def exited(self, status: int | None, stderr: str = "") -> None:
        """Record the exit status of a command, and the end of its standard error if it failed."""
        self.result = f"exit {status}"
        if status and stderr.strip():
            self.result += f", stderr: {single_line(redact(stderr))[-MAX_STDERR_LENGTH:]}"


@contextmanager
def logged(kind: str, description: str, level: int = CHANGE) -> Iterator[Call]:
    """Write one log record for the remote call or subprocess in the `with` block, even if it raises
    an exception or is canceled.

    Args:
        kind: The logger below `pawl`, such as "ssh" or "http".
        description: The target and the request.
        level: `CHANGE`, `READ` or `POLL`.
    """
    call, started = Call(level), time.monotonic()
    try:
        yield call
    except Exception as error:
        # The message of a subprocess error repeats the arguments without redaction.
        message = "" if isinstance(error, subprocess.SubprocessError) else str(error)
        call.result = f"{type(error).__name__} {message}".strip()
        call.level = max(call.level, READ)
        raise
    except BaseException:
        call.result = "canceled"
        raise
    finally:
        seconds = time.monotonic() - started
        logger = logging.getLogger(f"pawl.{kind}")
        logger.log(call.level, "%s -> %s (%.3f s)", description, call.result, seconds)


def run_logged(argv: Sequence[str], **options: Any) -> subprocess.CompletedProcess[bytes]:
    """Call `subprocess.run` and log the command with its exit status."""
    with logged("process", describe_command(argv)) as call:
        completed = subprocess.run(argv, **options)
        call.exited(completed.returncode)
    return completed


def log_exit(argv: Sequence[object], status: int | None, started: float) -> None:
    """Log a subprocess that has exited. `started` is a value of `time.monotonic`."""
    seconds = time.monotonic() - started
    result = "no exit status" if status is None else f"exit {status}"
    logger = logging.getLogger("pawl.process")
    logger.log(CHANGE, "%s -> %s (%.3f s)", describe_command(argv), result, seconds)


def describe_command(argv: Sequence[object], stdin: object = "", level: int = CHANGE) -> str:
    """Return a redacted command line in which each shell script is replaced by its name."""
    words = [str(word) for word in argv]
    if words[:1] == ["/bin/sh"]:
        if words[1:2] == ["-c"] and len(words) > 2:
            words[:4] = ["/bin/sh", _script_name(words[2])]
        elif words[1:2] in ([], ["-s"]) and isinstance(stdin, str) and stdin:
            words[:3] = ["/bin/sh", _script_name(stdin)]
    text = _command_line(tuple(words))
    is_long_read = level < CHANGE and len(text) > MAX_READ_LENGTH
    return f"{text[:MAX_READ_LENGTH]} ..." if is_long_read else text


@lru_cache(maxsize=1024)
def _command_line(words: tuple[str, ...]) -> str:
    """Return the redacted command on one line. Cached because polls repeat the same command."""
    return single_line(format_command(words))


@lru_cache(maxsize=256)
def _script_name(script: str) -> str:
    """Return a short name that replaces a shell script in the log: the name of the Python constant
    that holds the script, or else the script's checksum."""
    for module_name, module in list(sys.modules.items()):
        if module_name.startswith("pawl."):
            for name, value in list(vars(module).items()):
                if isinstance(value, str) and value == script:
                    return f"script:{module_name.rpartition('.')[2]}.{name}"
    return f"script:{hashlib.sha256(script.encode(errors='replace')).hexdigest()[:8]}"
