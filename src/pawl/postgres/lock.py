"""A per-cluster lock that is shared by all runners that use the same database."""

from pathlib import Path

from pawl.core.adapters.store.file_lock import FileLock
from pawl.core.ports.journal import Journal
from pawl.core.ports.lock import Locked, LockRecord
from pawl.postgres.database import Database


class PostgresLock(FileLock):
    """A cluster lock that is held both as a local file lock and as a PostgreSQL advisory lock.

    The holder's details stay in the local file, because only the same runner can check whether that
    process has exited and its Lease can be taken over early.
    """

    def __init__(self, path: Path, database: Database, cluster: str, journal: Journal) -> None:
        super().__init__(path)
        self._database, self._cluster, self._journal = database, cluster, journal

    def acquire(self) -> LockRecord:
        note, acquired = super().acquire(), False
        try:
            acquired = self._database.claim(self._cluster)
        finally:  # Also release if the database is down, so that this process can retry later.
            if not acquired:
                super().release()
        if not acquired:
            run = next(iter(self._journal.runs()), "")
            raise Locked(LockRecord(holder="on another runner", run=run))
        return note

    def release(self) -> None:
        if self._fd >= 0:
            self._database.release(self._cluster)
        super().release()

    def is_held_in_database(self) -> bool:
        return self._database.is_claimed(self._cluster)
