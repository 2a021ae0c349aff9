"""Persistent storage: the journal (in SQLite or PostgreSQL) and the per-cluster lock."""

from pawl.core.adapters.store.file_lock import FileLock
from pawl.core.adapters.store.sqlite_journal import SqliteJournal

__all__ = ["FileLock", "SqliteJournal"]
