"""The journal as an append-only SQLite file that several processes can use concurrently.

For example, `pawl runs pause` writes to the journal while `pawl run` reads it. The journal records
who did what, attempts and timing; it is never the source of truth for cluster state. If the journal
fails, the run restarts the components that it stopped, and can resume from the observed cluster
state once a journal is available. Every error message explains this.

WAL mode with `synchronous=FULL` makes every write survive a power failure and allows concurrent
readers. Triggers reject UPDATE and DELETE, so that a stray statement cannot rewrite history. Only
features of SQLite 3.40 and earlier are used, because stable server distributions ship that version.
"""

import errno
import os
import sqlite3
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from pawl.core.adapters.store import entries
from pawl.core.adapters.store.entries import validate_digest
from pawl.core.model.commands import command
from pawl.core.model.errors import JOURNAL_FAILURE_ADVICE, JournalLost
from pawl.core.model.events import AnyEvent, Event, of_type
from pawl.core.model.plan import Plan, stored_form
from pawl.core.model.redaction import redact_messages
from pawl.core.ports.journal import PREPARATION

SCHEMA_VERSION = 1
BUSY_SECONDS = 60.0
"""Seconds for which a write waits for another process's transaction. Transactions normally take
milliseconds, but flushing to a stalled disk can take much longer."""
_TEST_WRITE_BYTES = 1 << 18
_CORRUPTION = ("malformed", "not a database", "could not decode", "no such table", "no such column")
_StorageError = sqlite3.Error | OSError | UnicodeDecodeError

_TABLES = """
CREATE TABLE IF NOT EXISTS events (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    run TEXT NOT NULL,
    at REAL NOT NULL,
    body TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS events_by_run ON events (run, id);
CREATE TABLE IF NOT EXISTS plans (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    digest TEXT NOT NULL UNIQUE,
    body TEXT NOT NULL
);
"""

_REVISION_QUERY = "SELECT coalesce(sum(seq), 0) FROM sqlite_sequence"
_RUNS_QUERY = """
WITH RECURSIVE known (run) AS (
    SELECT min(run) FROM events WHERE run > ''
    UNION ALL
    SELECT (SELECT min(run) FROM events WHERE run > known.run) FROM known WHERE known.run NOTNULL
)
SELECT run FROM known WHERE run NOTNULL
ORDER BY (SELECT min(id) FROM events WHERE run = known.run) DESC
"""
"""The SQL query that lists the upgrade runs in the journal, using a skip scan of the index. GROUP
BY would read the index entry of every event."""

_FIRST_AND_LAST_EVENTS_QUERY = """
SELECT id, body FROM events WHERE id IN (
    SELECT min(id) FROM events WHERE run = :run
    UNION
    SELECT id FROM (SELECT id FROM events WHERE run = :run ORDER BY id DESC LIMIT :last)
) ORDER BY id
"""


class SqliteJournal:
    """The SQLite implementation of `pawl.core.ports.journal.Journal`. Storage failures raise
    `JournalLost`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with self._translate_errors("opened"):
            self._db = _open_database(path)
            self._inode = os.stat(path).st_ino

    def close(self) -> None:
        self._db.close()

    def append(self, event: AnyEvent) -> AnyEvent:
        event = redact_messages(event)
        with self._translate_errors("written"):
            self._check_same_file()
            self._db.execute(
                "INSERT INTO events (run, at, body) VALUES (?, ?, ?)",
                (event.run, event.at, msgspec.json.encode(event).decode()),
            )
        return event

    def events(self, run: str) -> tuple[AnyEvent, ...]:
        return self.since(0, run)[0]

    def since(self, cursor: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        with self._translate_errors("read"):
            # With a single statement, a concurrent write is either returned now or has an ID after
            # the new mark.
            rows = self._db.execute(
                f"SELECT id, body FROM events WHERE run IN ({', '.join('?' * len(runs))}) "
                "AND id > ? ORDER BY id",
                (*runs, cursor),
            ).fetchall()
        return entries.decode_events(self.path, rows), rows[-1][0] if rows else cursor

    def change_token(self) -> int:
        try:  # Avoid the `_translate_errors` context manager, which costs as much as the query.
            self._check_same_file(allow_missing=True)
            return int(self._db.execute(_REVISION_QUERY).fetchone()[0])
        except (sqlite3.Error, OSError, UnicodeDecodeError) as error:
            raise self._journal_error("read", error) from error

    def first_and_last(self, run: str, last: int) -> tuple[AnyEvent, ...]:
        with self._translate_errors("read"):
            rows = self._db.execute(
                _FIRST_AND_LAST_EVENTS_QUERY, {"run": run, "last": last}
            ).fetchall()
        return entries.decode_events(self.path, rows)

    def runs(self) -> tuple[str, ...]:
        with self._translate_errors("read"):
            rows = self._db.execute(_RUNS_QUERY).fetchall()
        return tuple(run for (run,) in rows if run != PREPARATION)

    def find[E: Event](self, kind: type[E]) -> list[E]:
        with self._translate_errors("read"):
            rows = self._db.execute(
                "SELECT id, body FROM events WHERE body LIKE ? ORDER BY id",
                (entries.like_pattern(kind),),
            ).fetchall()
        return of_type(entries.decode_events(self.path, rows), kind)

    def save_plan(self, plan: Plan) -> None:
        with self._translate_errors("written"):
            self._check_same_file()
            self._db.execute(
                "INSERT OR IGNORE INTO plans (digest, body) VALUES (?, ?)",
                (plan.digest, msgspec.json.encode(stored_form(plan)).decode()),
            )

    def plan(self, digest: str, *, past: bool = False) -> Plan:
        with self._translate_errors("read"):
            rows = self._db.execute(
                "SELECT digest, body FROM plans WHERE substr(digest, 1, ?) = ?",
                (len(validate_digest(digest)), digest),
            ).fetchall()
        return entries.decode_plan(digest, rows, self.path, past=past)

    def plans(self) -> tuple[str, ...]:
        with self._translate_errors("read"):
            rows = self._db.execute("SELECT digest FROM plans ORDER BY id DESC").fetchall()
            return tuple(digest for (digest,) in rows)

    def _check_same_file(self, *, allow_missing: bool = False) -> None:
        """Raise JournalLost if the journal file was deleted or replaced, because writes would be
        lost.

        Args:
            allow_missing: Accept a missing file, so that a reader can keep using a journal that was
                moved.
        """
        try:
            inode = os.stat(self.path).st_ino
        except FileNotFoundError:
            inode = self._inode if allow_missing else -1
        if inode != self._inode:
            raise JournalLost(
                f"the journal {self.path} was deleted or replaced while in use. Restart pawl to "
                f"create a new journal. {JOURNAL_FAILURE_ADVICE}"
            )

    @contextmanager
    def _translate_errors(self, verb: str) -> Iterator[None]:
        """Convert SQLite and file system errors to `JournalLost`."""
        try:
            yield
        except (sqlite3.Error, OSError, UnicodeDecodeError) as error:
            raise self._journal_error(verb, error) from error

    def _journal_error(self, verb: str, error: _StorageError) -> JournalLost:
        return JournalLost(
            f"the journal {self.path} cannot be {verb}: {_explain_error(error, self.path)} "
            f"{JOURNAL_FAILURE_ADVICE}"
        )


def _open_database(path: Path) -> sqlite3.Connection:
    """Open the database (file mode 0600, directory mode 0700), and create its tables if necessary.

    Raises:
        JournalLost: The file has a newer schema version.
        sqlite3.Error: SQLite cannot open or initialize the database.
        OSError: The file or its directory cannot be created.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    # SQLite gives its -wal and -shm files the mode of the main file. An existing file must not be
    # opened here: closing it would drop the POSIX locks of every connection in this process, and
    # the next other process to close the database would delete the -wal file that those connections
    # still write to.
    with suppress(FileExistsError):
        os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600))
    db = sqlite3.connect(path, timeout=BUSY_SECONDS, isolation_level=None)
    _enable_wal(db, time.monotonic() + BUSY_SECONDS)
    db.execute("PRAGMA synchronous=FULL")
    (stored_version,) = db.execute("PRAGMA user_version").fetchone()
    if stored_version > SCHEMA_VERSION:
        raise JournalLost(
            f"the journal {path} was written by a newer version of pawl (format {stored_version}; "
            f"this version reads format {SCHEMA_VERSION}). Use the newer version, or move the "
            "file away."
        )
    if stored_version < SCHEMA_VERSION:  # Opening an up-to-date database must not write to it.
        db.executescript(_TABLES + _append_only_triggers("events") + _append_only_triggers("plans"))
        db.execute(f"PRAGMA user_version={SCHEMA_VERSION}")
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


def _explain_error(error: _StorageError, path: Path) -> str:
    """Return the cause of a SQLite or file system error and how to fix it."""
    text = str(error.strerror if isinstance(error, OSError) else error).lower()
    if isinstance(error, UnicodeError) or any(symptom in text for symptom in _CORRUPTION):
        move = command(t"mv {path} {path}.corrupt")
        return f"it is corrupt. Move it away with `{move}`, and run again."
    write_error = _test_write(path.parent)
    if "full" in text or write_error in (errno.ENOSPC, errno.EDQUOT):
        return "the disk is full. Free some space and run again."
    if "i/o error" in text or write_error == errno.EROFS:
        return (
            "its disk has an I/O error, or was remounted read-only after one. Check `dmesg`, fix "
            "the disk and run again."
        )
    if "readonly" in text or "read-only" in text or isinstance(error, PermissionError):
        return "it is read-only. Give this user write access to it and to its directory."
    if "locked" in text or "busy" in text:
        return f"another process has held its lock for {BUSY_SECONDS:.0f} s. Check for a hung pawl."
    return f"{error}."


def _test_write(directory: Path) -> int | None:
    """Return the errno of a test write, or None if it succeeds.

    SQLite hides the cause if it cannot create or extend its -shm file.
    """
    existing = next(each for each in (directory, *directory.parents) if os.path.exists(each))
    try:
        with tempfile.TemporaryFile(dir=existing) as file:
            file.write(bytes(_TEST_WRITE_BYTES))
    except OSError as error:
        return error.errno
    return None
