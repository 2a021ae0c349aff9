"""Store the event history of `pawl check watch` in an append-only SQLite file."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from pawl.check.watch.events import AnyEvent
from pawl.core.adapters.store.append_only import open_append_only
from pawl.core.model.errors import PawlError

SCHEMA_VERSION = 1
BUSY_SECONDS = 10.0
_TABLES = """
CREATE TABLE IF NOT EXISTS watch_events (
    id INTEGER PRIMARY KEY AUTOINCREMENT,
    at REAL NOT NULL,
    body TEXT NOT NULL
);
"""
_EVENT: msgspec.json.Decoder[AnyEvent] = msgspec.json.Decoder(AnyEvent)


class SqliteHistory:
    """The SQLite implementation of `pawl.check.ports.history.History`. All failures raise
    `PawlError`."""

    def __init__(self, path: Path) -> None:
        self.path = path
        with self._translate_errors("opened"):
            self._db = open_append_only(
                path,
                _TABLES,
                append_only_tables=["watch_events"],
                description="history",
                version=SCHEMA_VERSION,
                busy_timeout=BUSY_SECONDS,
                any_thread=True,
            )

    def append(self, events: Iterable[AnyEvent]) -> None:
        rows = [(event.at, msgspec.json.encode(event).decode()) for event in events]
        with self._translate_errors("written"):
            self._db.execute("BEGIN IMMEDIATE")
            try:
                self._db.executemany("INSERT INTO watch_events (at, body) VALUES (?, ?)", rows)
            except BaseException:
                self._db.execute("ROLLBACK")
                raise
            self._db.execute("COMMIT")

    def events(self) -> tuple[AnyEvent, ...]:
        with self._translate_errors("read"):
            rows = self._db.execute("SELECT id, body FROM watch_events ORDER BY id").fetchall()
        decoded = []
        for number, body in rows:
            try:
                decoded.append(_EVENT.decode(body))
            except msgspec.DecodeError as error:
                raise PawlError(
                    f"entry {number} of the history {self.path} cannot be read ({error}). Move the "
                    "file away; pawl will then send notifications for all open findings again."
                ) from error
        return tuple(decoded)

    def close(self) -> None:
        self._db.close()

    @contextmanager
    def _translate_errors(self, verb: str) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, OSError) as error:
            raise PawlError(
                f"the history {self.path} cannot be {verb}: {error}. Check the disk and the file's "
                "owner. If the file is corrupt, move it away."
            ) from error
