"""Open durable, append-only SQLite databases (file mode 0600, directory mode 0700).

WAL mode with `synchronous=FULL` makes every write survive a power failure and allows concurrent
readers. Triggers reject UPDATE and DELETE, so that a stray statement cannot rewrite history. Only
features of SQLite 3.40 and earlier are used, because stable server distributions ship that version.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import time
from collections.abc import Iterable
from pathlib import Path

from pawl.core.model.errors import PawlError


def open_append_only(
    path: Path,
    schema: str,
    *,
    append_only_tables: Iterable[str],
    version: int,
    busy_timeout: float,
) -> sqlite3.Connection:
    """Open a SQLite database, create its tables if necessary, and return the connection.

    Args:
        path: The database file.
        schema: The SQL statements that create the tables.
        append_only_tables: The names of the tables in which UPDATE and DELETE are rejected.
        version: The schema version that the caller supports.
        busy_timeout: Seconds to wait for another process's transaction.

    Raises:
        PawlError: The file has a newer schema version.
        sqlite3.Error: SQLite cannot open or initialize the database.
        OSError: The file or its directory cannot be created.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    # SQLite gives its -wal and -shm files the mode of the main file. An existing file must not be
    # opened here: closing it would drop the POSIX locks of every connection in this process, and
    # the next other process to close the database would delete the -wal file that those connections
    # still write to.
    with contextlib.suppress(FileExistsError):
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600))
    db = sqlite3.connect(path, timeout=busy_timeout, isolation_level=None)
    _enable_wal(db, time.monotonic() + busy_timeout)
    db.execute("PRAGMA synchronous=FULL")
    (stored_version,) = db.execute("PRAGMA user_version").fetchone()
    if stored_version > version:
        raise PawlError(
            f"the journal {path} was written by a newer version of pawl (format "
            f"{stored_version}; "
            f"this version reads format {version}). Use the newer version, or move the file away."
        )
    if stored_version < version:  # Opening an up-to-date database must not write to it.
        db.executescript(
            schema + "".join(_append_only_triggers(table) for table in append_only_tables)
        )
        db.execute(f"PRAGMA user_version={version}")
    return db


def _enable_wal(db: sqlite3.Connection, deadline: float) -> None:
    """Enable WAL mode, retrying while the database is locked.

    This is the first access to the file. While another process creates the database, or cleans up
    as its last user, SQLite may return SQLITE_BUSY without waiting (sqlite.org/wal.html, section
    9).
    """
    while True:
        try:
            db.execute("PRAGMA journal_mode=WAL")
            return
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_BUSY or time.monotonic() > deadline:
                raise
        time.sleep(0.01)


def _append_only_triggers(table: str) -> str:
    abort = "BEGIN SELECT RAISE(ABORT, 'the journal is append-only'); END;\n"
    return (
        f"CREATE TRIGGER IF NOT EXISTS {table}_keep BEFORE UPDATE ON {table} {abort}"
        f"CREATE TRIGGER IF NOT EXISTS {table}_stay BEFORE DELETE ON {table} {abort}"
    )
