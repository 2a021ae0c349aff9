"""The cluster lock that is held both locally and in the shared database."""

from pathlib import Path
from typing import cast

import pytest

from pawl.core.model.errors import PawlError
from pawl.postgres.database import Database
from pawl.postgres.lock import PostgresLock
from pawl.simulator.journal import MemoryJournal


class FlakyDatabase:
    """A fake database that fails the first request."""

    def __init__(self) -> None:
        self.requests = 0

    def claim(self, what: str) -> bool:
        self.requests += 1
        if self.requests == 1:
            raise PawlError("the journal cannot be opened")
        return True


def test_runner_recovers_after_a_database_outage(tmp_path: Path) -> None:
    """Regression test: the runner kept its local lock after the failure and locked itself out."""
    database = cast(Database, FlakyDatabase())
    locks = [PostgresLock(tmp_path / "lock", database, "prod", MemoryJournal()) for _ in range(2)]
    with pytest.raises(PawlError, match="cannot be opened"):
        locks[0].acquire()
    locks[1].acquire()
