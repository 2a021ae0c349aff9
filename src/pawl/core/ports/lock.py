"""The interface for the local lock, which allows only one pawl process on a workstation to change a
given cluster."""

from typing import Protocol

import msgspec

from pawl.core.model.errors import Busy
from pawl.core.model.holder import describe_holder


class LockRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The identity, fencing epoch and run ID of the pawl process that most recently held the
    cluster's lock."""

    holder: str = ""
    epoch: int = 0
    run: str = ""


class Locked(Busy):
    """Another running pawl process holds the cluster's lock. The `note` attribute identifies that
    process once it has taken control of the cluster."""

    def __init__(self, note: LockRecord) -> None:
        self.note = note
        who = f" ({describe_holder(note.holder)}, run {note.run})" if note.holder else ""
        super().__init__(
            f"another pawl process{who} is running for this cluster. `pawl runs` shows its "
            "status, and `pawl runs pause` stops it at its next safe point."
        )


class LocalLock(Protocol):
    def acquire(self) -> LockRecord:
        """Acquire the cluster's lock, and return the details of the process that held it last.
        Raises `Locked` if another process holds it."""
        ...

    def note(self, note: LockRecord) -> None:
        """Record the current holder of the lock."""
        ...

    def release(self) -> None: ...

    def read(self) -> LockRecord:
        """Return the details of the process that holds the lock or held it last, without acquiring
        the lock."""
        ...

    def is_held_in_database(self) -> bool:
        """Return whether a pawl process on any machine holds this cluster's lock. Always False
        unless the machines share a journal database."""
        ...


def check_free(lock: LocalLock) -> None:
    """Raise `Locked` if another pawl process holds the cluster's lock. The check acquires the lock
    and releases it immediately."""
    lock.acquire()
    lock.release()
