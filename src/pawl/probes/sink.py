"""Write probe records to an append-only file that is flushed and synced once per second.

The file has mode 0600 because it contains host and object names, although no secrets. A full disk
must not affect the upgrade, so unwritten records are buffered in memory, up to `HELD` bytes. If the
buffer is dropped, that period has no ticks either, and the report shows it as not measured.
"""

from __future__ import annotations

import os
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from threading import Lock

import msgspec

from pawl.report.evidence import AnyRecord, EtcdWrite, Request

LIMIT = 4 << 30
"""Maximum size of a probe file, in bytes."""
HELD = 64 << 20
"""Maximum bytes buffered while the disk is full, which is about three hours of records."""


class Sink:
    """Buffers probe records from the event loop. A worker thread calls `flush` once per second."""

    def __init__(self, path: Path) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_EXCL | os.O_CLOEXEC
        self._file = os.open(path, flags, 0o600)
        self._lines: deque[bytes] = deque()
        self._held = bytearray()
        self._left = LIMIT
        self._flushing = Lock()
        self._answered = time.monotonic()

    @property
    def gone(self) -> bool:
        """Return whether the output file has been deleted."""
        return os.fstat(self._file).st_nlink == 0

    @property
    def unanswered(self) -> float:
        """Return the seconds since the last successful request, or since the prober started."""
        return time.monotonic() - self._answered

    def write(self, record: AnyRecord) -> None:
        """Queue a probe record for the next `flush`."""
        if isinstance(record, Request | EtcdWrite) and record.ok:
            self._answered = time.monotonic()
        self._lines.append(msgspec.json.encode(record) + b"\n")

    def flush(self) -> None:
        """Write the queued records to disk. This blocks, so call it from a worker thread."""
        with self._flushing:
            while self._lines:
                self._held += self._lines.popleft()
            if len(self._held) > min(HELD, self._left):
                self._held[:] = b"\n"  # terminate a partially written line
            with suppress(OSError):
                while self._held:
                    written = os.write(self._file, self._held)
                    self._left -= written
                    del self._held[:written]
                os.fdatasync(self._file)

    def close(self) -> None:
        self.flush()
        os.close(self._file)
