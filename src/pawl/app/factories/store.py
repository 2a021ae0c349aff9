"""Build a cluster's event journal, lock and availability prober, which store their data in local
files or in the fleet's database."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.engine.identity import holder_identity
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.ports.journal import Journal
from pawl.core.ports.lock import LocalLock
from pawl.core.ports.prober import Prober

if TYPE_CHECKING:
    from pawl.fleet.store.postgres import Database


def open_journal(config: Config) -> Journal:
    """Open a cluster's journal, in its local SQLite file or in the fleet's PostgreSQL database."""
    if not config.store:
        return SqliteJournal(Path(config.state) / "journal.db")
    database = shared_database(config.store)
    from pawl.fleet.store.postgres_journal import PostgresJournal

    return PostgresJournal(database, config.cluster)


def create_lock(config: Config, journal: Journal) -> LocalLock:
    """Return the lock that allows one pawl process per cluster, locally or across the fleet."""
    file = Path(config.state) / "lock"
    if not config.store:
        return FileLock(file)
    from pawl.fleet.store.fleet_lock import FleetLock

    return FleetLock(file, shared_database(config.store), config.cluster, journal)


def create_prober(config: Config) -> Prober:
    """Return the prober that measures a cluster's availability with test requests."""
    from pawl.core.verify.prober.process import ProberProcess, directory

    records_dir = directory(Path(config.state))
    if not config.store:
        return ProberProcess(config, records_dir, holder_identity())
    database = shared_database(config.store)
    from pawl.fleet.store.fleet_prober import FleetProber

    return FleetProber(config, records_dir, database, config.cluster, holder_identity())


def shared_database(store: str) -> Database:
    """Return this process's connection to the fleet's database."""
    try:
        from pawl.fleet.store import postgres
    except ImportError as error:
        raise ConfigError(
            "store", [f"requires {error.name}. Reinstall pawl with the extra: '.[fleet]'"]
        ) from error
    return postgres.shared_database(store)
