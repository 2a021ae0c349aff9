"""Build a cluster's journal, lock and prober, backed by local files or the fleet database."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from pawl.adapters.store import FileLock, SqliteJournal
from pawl.engine.identity import holder_identity
from pawl.model.errors import ConfigError
from pawl.model.settings.config import Config
from pawl.ports.journal import Journal
from pawl.ports.lock import LocalLock
from pawl.ports.prober import Prober

if TYPE_CHECKING:
    from pawl.adapters.store.postgres import Database


def open_journal(config: Config) -> Journal:
    """Open a cluster's journal, in its local SQLite file or in the fleet's PostgreSQL database."""
    if not config.store:
        return SqliteJournal(Path(config.state) / "journal.db")
    database = shared_database(config.store)
    from pawl.adapters.store.postgres_journal import PostgresJournal

    return PostgresJournal(database, config.cluster)


def create_lock(config: Config, journal: Journal) -> LocalLock:
    """Return the lock that allows one pawl process per cluster, locally or across the fleet."""
    file = Path(config.state) / "lock"
    if not config.store:
        return FileLock(file)
    from pawl.adapters.store.fleet_lock import FleetLock

    return FleetLock(file, shared_database(config.store), config.cluster, journal)


def create_prober(config: Config) -> Prober:
    """Return the prober of a cluster."""
    from pawl.probes.process import ProberProcess, directory

    records_dir = directory(Path(config.state))
    if not config.store:
        return ProberProcess(config, records_dir, holder_identity())
    database = shared_database(config.store)
    from pawl.adapters.store.fleet_prober import FleetProber

    return FleetProber(config, records_dir, database, config.cluster, holder_identity())


def shared_database(store: str) -> Database:
    """Return this process's connection to the fleet's database."""
    try:
        from pawl.adapters.store.postgres import shared_database as database
    except ImportError as error:
        raise ConfigError(
            "store", [f"requires {error.name}. Run pip install '.[fleet]' in pawl's checkout"]
        ) from error
    return database(store)
