"""Build a cluster's event journal, lock and availability prober, which store their data in local
files or in a shared database."""

from pathlib import Path

from pawl.core.adapters.git_ignore import STATE_FILES, create_ignored
from pawl.core.adapters.store import FileLock, SqliteJournal
from pawl.core.engine.identity import holder_identity
from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config
from pawl.core.ports.journal import Journal
from pawl.core.ports.lock import LocalLock
from pawl.core.ports.prober import Prober
lazy from pawl.core.kubeconfig.pinned import PinnedKubeconfig
lazy from pawl.core.verify.prober.process import ProberProcess, directory
lazy from pawl.postgres.database import Database
lazy from pawl.postgres.journal import PostgresJournal
lazy from pawl.postgres.lock import PostgresLock
lazy from pawl.postgres.prober import PostgresProber


def state_directory(config: Config) -> Path:
    """Create a cluster's state directory unless it exists, and return it."""
    return create_ignored(Path(config.state), STATE_FILES)


def open_journal(config: Config) -> Journal:
    """Open a cluster's journal, in its local SQLite file or in a shared PostgreSQL database."""
    if not config.store:
        return SqliteJournal(state_directory(config) / "journal.db")
    database = shared_database(config.store)
    return PostgresJournal(database, config.cluster)


def create_lock(config: Config, journal: Journal) -> LocalLock:
    """Return the lock that allows one pawl process per cluster, locally or across runners."""
    file = state_directory(config) / "lock"
    if not config.store:
        return FileLock(file)
    return PostgresLock(file, shared_database(config.store), config.cluster, journal)


def create_prober(config: Config, kubeconfig: PinnedKubeconfig) -> Prober:
    """Return the prober that measures a cluster's availability with test requests."""
    records_dir = directory(state_directory(config))
    if not config.store:
        return ProberProcess(config, records_dir, holder_identity(), kubeconfig)
    database = shared_database(config.store)
    return PostgresProber(
        config, records_dir, database, config.cluster, holder_identity(), kubeconfig
    )


def shared_database(store: str) -> Database:
    """Return this process's connection to a shared database."""
    try:
        from pawl.postgres import database
    except ImportError as error:
        raise ConfigError(
            "store", [f"requires {error.name}. Reinstall pawl with the extra: '.[postgres]'"]
        ) from error
    return database.shared_database(store)
