"""Write probe records to an append-only file that is flushed and synced once per second.

The file has mode 0600 because it contains host and object names, although no secrets. A full disk
must not affect the upgrade, so unwritten records are buffered in memory, up to `MAX_BUFFER_BYTES`
bytes. If the buffer is dropped, that period has no ticks either, and the report shows it as not
measured.
"""

import os
import time
from collections import deque
from contextlib import suppress
from pathlib import Path
from threading import Lock

import msgspec

from pawl.core.model.probe_records import AnyRecord, EtcdWrite, Request
from pawl.core.verify.prober.own_failures import without_local_failure

MAX_FILE_BYTES = 4 << 30
"""Maximum size of a probe file, in bytes."""
MAX_BUFFER_BYTES = 64 << 20
"""Maximum bytes buffered while the disk is full, which is about three hours of records."""


class Sink:
    """Buffers probe records from the event loop. A worker thread calls `flush` once per second."""

    def __init__(self, path: Path) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_EXCL | os.O_CLOEXEC
        self._file = os.open(path, flags, 0o600)
        self._lines: deque[bytes] = deque()
        self._buffer = bytearray()
        self._remaining_bytes = MAX_FILE_BYTES
        self._flushing = Lock()
        self._last_success = time.monotonic()

    @property
    def gone(self) -> bool:
        """Return whether the output file has been deleted."""
        return os.fstat(self._file).st_nlink == 0

    @property
    def seconds_since_success(self) -> float:
        """Return the seconds since the last successful request, or since the prober started."""
        return time.monotonic() - self._last_success

    def write(self, record: AnyRecord) -> None:
        """Queue a probe record for the next `flush`."""
        if isinstance(record, Request | EtcdWrite) and record.ok:
            self._last_success = time.monotonic()
        self._lines.append(msgspec.json.encode(without_local_failure(record)) + b"\n")

    def flush(self) -> None:
        """Write the queued records to disk. This blocks, so call it from a worker thread."""
        with self._flushing:
            while self._lines:
                self._buffer += self._lines.popleft()
            if len(self._buffer) > min(MAX_BUFFER_BYTES, self._remaining_bytes):
                self._buffer[:] = b"\n"  # terminate a partially written line
            with suppress(OSError):
                while self._buffer:
                    written = os.write(self._file, self._buffer)
                    self._remaining_bytes -= written
                    del self._buffer[:written]
                os.fsync(self._file)

    def close(self) -> None:
        self.flush()
        os.close(self._file)
