"""The port for the local lock, which admits one pawl process per cluster and workstation."""

from __future__ import annotations

from typing import Protocol

import msgspec

from pawl.core.model.errors import Busy
from pawl.core.model.holder import describe_holder


class LockRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The identity, epoch and run of the lock's most recent holder."""

    holder: str = ""
    epoch: int = 0
    run: str = ""


class Locked(Busy):
    """A running process holds the lock. `note` identifies it once it has acquired the cluster."""

    def __init__(self, note: LockRecord) -> None:
        self.note = note
        who = f" ({describe_holder(note.holder)}, run {note.run})" if note.holder else ""
        super().__init__(
            f"another pawl process{who} is running for this cluster. `pawl runs` shows its "
            "status, and `pawl pause` stops it at its next safe point."
        )


class LocalLock(Protocol):
    def acquire(self) -> LockRecord:
        """Acquire the lock and return the previous holder's record. Raises `Locked`."""
        ...

    def note(self, note: LockRecord) -> None:
        """Record the current holder of the lock."""
        ...

    def release(self) -> None: ...

    def read(self) -> LockRecord:
        """Return the record of the current or last holder, without acquiring the lock."""
        ...

    def is_held_in_fleet(self) -> bool:
        """Return whether any machine of the fleet holds the lock. False without a shared
        journal."""
        ...


def check_free(lock: LocalLock) -> None:
    """Raise `Locked` if another pawl process holds the lock. The lock is not kept."""
    lock.acquire()
    lock.release()
