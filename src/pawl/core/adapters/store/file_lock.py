"""A file lock that allows only one pawl process on this machine to change a given cluster.

The kernel releases an `flock` when its process exits for any reason. A process that acquires the
lock therefore knows that the previous local holder has exited. The lock file identifies that
holder, so the new process can take over its Kubernetes Lease without waiting for the Lease to
expire.
"""

import fcntl
import os
from pathlib import Path

import msgspec

from pawl.core.model.errors import PawlError
from pawl.core.model.json_input import decode_json
from pawl.core.ports.lock import Locked, LockRecord


class FileLock:
    """An exclusive file lock that is held until it is released or the process exits."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._fd = -1

    def acquire(self) -> LockRecord:
        """Acquire the file lock and return the details of the process that held it last. Raises
        `Locked` if another process holds the lock."""
        try:
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
        except OSError as error:
            raise PawlError(
                f"the lock file {self.path} cannot be opened: {error.strerror}. Give this user "
                "write access to its directory."
            ) from error
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(fd)
            raise Locked(self.read()) from None
        self._fd = fd
        return self.read()

    def note(self, note: LockRecord) -> None:
        """Record the current lock holder in the lock file."""
        data = msgspec.json.encode(note)
        try:
            os.ftruncate(self._fd, 0)
            os.pwrite(self._fd, data, 0)
        except OSError as error:
            raise PawlError(
                f"the lock file {self.path} cannot be written: {error.strerror}."
            ) from error

    def release(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1

    def read(self) -> LockRecord:
        """Return the details of the process that holds the lock or held it last, without acquiring
        the lock."""
        try:
            return decode_json(self.path.read_bytes(), LockRecord)
        except msgspec.DecodeError, OSError:
            return LockRecord()

    def is_held_in_database(self) -> bool:
        return False

    def __enter__(self) -> LockRecord:
        return self.acquire()

    def __exit__(self, *_: object) -> None:
        self.release()
