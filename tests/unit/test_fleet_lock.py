"""The lock of a cluster that lies in a fleet's database too."""

from __future__ import annotations

from pathlib import Path
from typing import cast

import pytest

from pawl.core.model.errors import PawlError
from pawl.fleet.store.fleet_lock import FleetLock
from pawl.fleet.store.postgres import Database
from pawl.simulator.journal import MemoryJournal


class Away:
    """A database that does not answer the first question."""

    def __init__(self) -> None:
        self.asked = 0

    def claim(self, what: str) -> bool:
        self.asked += 1
        if self.asked == 1:
            raise PawlError("the journal cannot be opened")
        return True


def test_a_worker_goes_on_after_an_outage_of_the_database(tmp_path: Path) -> None:
    """It held the lock on its own machine for as long as it lived, and so refused itself."""
    database = cast(Database, Away())
    locks = [FleetLock(tmp_path / "lock", database, "prod", MemoryJournal()) for _ in range(2)]
    with pytest.raises(PawlError, match="cannot be opened"):
        locks[0].acquire()
    locks[1].acquire()
