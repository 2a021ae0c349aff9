"""Destinations of log records: standard error (`-v`, `-vv`) and the debug log of a run."""

import io
import logging
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import lru_cache
from logging.handlers import RotatingFileHandler
from pathlib import Path
from urllib.parse import quote

from pawl.core.adapters.call_log import CHANGE, POLL, READ
from pawl.core.model.redaction import redact
from pawl.core.model.text import escape_controls

DIRECTORY = "logs"
"""Directory of the debug logs, below the state directory of a cluster."""
MAX_FILE_BYTES = 32 << 20
ROTATED_FILES = 3
MAX_RECORD_LENGTH = 16_000

_CURRENT_LOG: ContextVar[logging.Handler | None] = ContextVar("current_log", default=None)
"""The debug log of the current async task. It is stored per task, because one worker process can
upgrade many clusters."""


@lru_cache(maxsize=1)  # The file handler formats each record twice, first to measure it.
def _printable(message: str) -> str:
    return escape_controls(redact(message)).replace("\n", "\n    | ")


class _Formatter(logging.Formatter):
    """Formats a log record, redacting secrets and escaping control characters. Only the record's
    first line starts with a timestamp."""

    def format(self, record: logging.LogRecord) -> str:
        timestamp = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        level = "TRACE" if record.levelno < READ else record.levelname
        message = _printable(super().format(record)[:MAX_RECORD_LENGTH])
        return f"{timestamp}.{int(record.msecs):03d}Z {level:<5} {record.name} {message}"


class _StderrHandler(logging.Handler):
    def __init__(self, level: int) -> None:
        super().__init__(level)
        self._redirected = None if sys.stderr.isatty() else sys.stderr

    def emit(self, record: logging.LogRecord) -> None:
        # On a terminal, the live view replaces sys.stderr with a stream that prints above it.
        with suppress(OSError, ValueError):
            print(self.format(record), file=self._redirected or sys.stderr, flush=True)


class _PrivateFileHandler(RotatingFileHandler):
    def _open(self) -> io.TextIOWrapper:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
        return open(os.open(self.baseFilename, flags, 0o600), "a")

    def handleError(self, record: logging.LogRecord) -> None:
        """Drop a log record that cannot be written.

        A full disk must not stop a run or flood its output.
        """


def _update_level(logger: logging.Logger) -> None:
    """Set the logger's level to the lowest level of pawl's handlers, so that no log records are
    created that every handler would discard."""
    levels = (h.level for h in logger.handlers if isinstance(h.formatter, _Formatter))
    logger.setLevel(min(levels, default=logging.WARNING))


@contextmanager
def _attached(handler: logging.Handler) -> Iterator[None]:
    logger = logging.getLogger("pawl")
    handler.setFormatter(_Formatter())
    logger.addHandler(handler)
    _update_level(logger)
    logger.propagate = False  # other handlers would receive records that are not redacted
    try:
        yield
    finally:
        logger.removeHandler(handler)
        _update_level(logger)
        with suppress(OSError):
            handler.close()


@contextmanager
def log_to_stderr(verbosity: int) -> Iterator[None]:
    """Log to standard error the changes that pawl makes (verbosity 1), or all its calls to external
    systems (verbosity 2 and above)."""
    with _attached(_StderrHandler(CHANGE if verbosity == 1 else POLL)):
        yield


def log_path(state: Path, run: str) -> Path:
    """Return the path of a run's debug log. The run ID may come from a shared database."""
    return state / DIRECTORY / f"{quote(run, safe='')}.log"


@contextmanager
def log_to_file(state: Path, run: str, max_bytes: int = MAX_FILE_BYTES) -> Iterator[Path]:
    """Append the log records of the current async task and its child tasks to the debug log of a
    run. Warnings also go to standard error.

    Args:
        state: The state directory of the cluster.
        run: The ID of the run.
        max_bytes: The size at which the file is rotated.

    Raises:
        OSError: The file cannot be opened.
    """
    path = log_path(state, run)
    for directory in (state, path.parent):
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    handler = _PrivateFileHandler(path, maxBytes=max_bytes, backupCount=ROTATED_FILES)
    handler.setLevel(READ)
    handler.addFilter(lambda _: _CURRENT_LOG.get() is handler)
    handlers = logging.getLogger("pawl").handlers
    is_verbose = any(isinstance(h, _StderrHandler) and h.level <= CHANGE for h in handlers)
    warnings = _StderrHandler(logging.WARNING)
    warnings.addFilter(lambda _: _CURRENT_LOG.get() is handler and not is_verbose)
    token = _CURRENT_LOG.set(handler)
    try:
        with _attached(handler), _attached(warnings):
            yield path
    finally:
        _CURRENT_LOG.reset(token)
