"""Persistent storage for the journal of plans and events (in SQLite or PostgreSQL), and for the
per-cluster lock."""

from pawl.core.adapters.store.file_lock import FileLock
from pawl.core.adapters.store.sqlite_journal import SqliteJournal

__all__ = ["FileLock", "SqliteJournal"]
