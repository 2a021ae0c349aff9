"""A fleet's database: one connection of this process, which comes back after an outage, and who
has which cluster.

Who works on a cluster holds an advisory lock of its session. The server lets go of it when the
process ends, and when it has not been heard of for `SILENT` seconds: its machine is gone, or it
hangs. So there are no heartbeats to write, and no clocks to compare. What keeps the cluster itself
whole is not this, but the Lease and the epochs on its hosts.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
import time
from collections import Counter
from functools import cache
from hashlib import blake2b
from typing import Any, LiteralString

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from pawl.adapters.config.semantics import is_loopback
from pawl.adapters.store.entries import SAFE
from pawl.model.errors import JournalLost, PawlError

SILENT = 20
"""Seconds after which the server ends a session that asks nothing. A run asks every 5 s, and up to
10 s later while a source of its facts is silent."""
SILENT_WORKER = 10
"""The same for a worker, which asks every second whatever its runs do."""
PATIENCE = 90.0
"""Seconds for which who works on a cluster waits for a database that was there: a restart or a
failover."""
BRIEF = 2.0
"""The same for who works on none, such as the page, which answers nobody meanwhile."""
AWAY = 5.0
"""Seconds after such a wait in which nobody asks again. Nobody waits again before it is back: runs
that have given up start what they had stopped, and are not to be held up."""
LOCKED = 5.0
"""Seconds for which a statement waits for a lock of somebody else, as long as for a connection.
Writers have their turn for one statement, and who works on a cluster is asked without waiting."""
SLOW = 30.0
"""Seconds for a statement and its answer. A server that has not even said so `LOCKED` seconds later
hangs, and its connection is ended."""
AGAIN = 0.25
SETTLES = 3.0
"""Seconds after an outage in which nobody takes what others had: each asks every `AGAIN` s."""
FRESH = 0.5
CLOCK_OFF = 15.0
"""Seconds by which clocks may differ whose times are compared, such as the end of a run on one
machine and the soak after it on another."""
_NETWORK = {
    "application_name": "pawl",
    "connect_timeout": 5,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10_000,
    "target_session_attrs": "read-write",
}
"""So that a server whose machine is gone is noticed, and a standby is waited for until it takes
entries; the store's address may say otherwise."""
PROVEN = {"sslmode": "verify-full"}
"""Whoever answers in the database's place could approve any plan, on every cluster. libpq itself
would take an answer without TLS. It asks for none at a socket of this machine."""
FORMAT = "format 1"

TABLES: LiteralString = """
CREATE SCHEMA IF NOT EXISTS pawl;
CREATE TABLE IF NOT EXISTS pawl.events (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    cluster text COLLATE "C" NOT NULL,
    run text COLLATE "C" NOT NULL,
    at double precision NOT NULL,
    key uuid NOT NULL UNIQUE,
    body text NOT NULL
);
CREATE INDEX IF NOT EXISTS events_by_run ON pawl.events (cluster, run, id);
CREATE INDEX IF NOT EXISTS events_by_cluster ON pawl.events (cluster, id);
CREATE TABLE IF NOT EXISTS pawl.plans (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    cluster text COLLATE "C" NOT NULL,
    digest text COLLATE "C" NOT NULL,
    body text NOT NULL,
    UNIQUE (cluster, digest)
);
CREATE TABLE IF NOT EXISTS pawl.probes (
    cluster text COLLATE "C" NOT NULL,
    source text COLLATE "C" NOT NULL,
    since bigint NOT NULL,
    until bigint NOT NULL,
    begins double precision NOT NULL,
    ends double precision NOT NULL,
    lines bytea NOT NULL,
    PRIMARY KEY (cluster, source, since)
);
CREATE OR REPLACE FUNCTION pawl.keep() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN RAISE 'the journal is append-only'; END $$;
CREATE OR REPLACE TRIGGER keep BEFORE UPDATE OR DELETE OR TRUNCATE ON pawl.events
    FOR EACH STATEMENT EXECUTE FUNCTION pawl.keep();
CREATE OR REPLACE TRIGGER keep BEFORE UPDATE OR DELETE OR TRUNCATE ON pawl.plans
    FOR EACH STATEMENT EXECUTE FUNCTION pawl.keep();
COMMENT ON TABLE pawl.events IS 'format 1';
"""


def key(what: str) -> int:
    """Return the number of an advisory lock, the same for all who name the same."""
    return int.from_bytes(blake2b(f"pawl {what}".encode(), digest_size=8).digest(), signed=True)


@cache
def database(url: str) -> Database:
    """Return this process's connection to a database, for all clusters that it works on."""
    return Database(url)


def _hang_up(line: socket.socket) -> None:
    """End a connection, so that whoever waits for its answer gets an error."""
    with contextlib.suppress(OSError):
        line.shutdown(socket.SHUT_RDWR)


class Database:
    """One connection, which threads may share. Every failure is a `PawlError`."""

    def __init__(
        self,
        url: str,
        patience: float = PATIENCE,
        fresh: float = FRESH,
        locked: float = LOCKED,
        slow: float = SLOW,
    ) -> None:
        """Connect with the first question, and make the tables where there are none.

        `patience`: seconds for which it is waited for when it goes away later. `fresh`: seconds for
        which one look at all clusters answers for each of them."""
        self._silent = SILENT
        told = conninfo_to_dict(url)
        here = all(map(is_loopback, str(told.get("host", "")).split(",")))
        self._settings: dict[str, Any] = {**_NETWORK, **({} if here else PROVEN), **told}
        self._patience, self._fresh = patience, fresh
        self._locked, self._slow = locked, slow
        self._turn = threading.RLock()
        self._held: Counter[int] = Counter()
        self._lacking: set[int] = set()
        self._lost = 0
        self._away = 0.0, ""
        self._looked = float("-inf")
        self._written: dict[str, int] = {}
        self._taken: frozenset[int] = frozenset()
        self._settles = 0.0
        self._db: psycopg.Connection[Any] | None = None

    def __str__(self) -> str:
        """Return where it is, as errors name it."""
        return f"{self._settings.get('dbname', '')}@{self._settings.get('host', 'localhost')}"

    def close(self) -> None:
        if self._db is not None:
            self._db.close()

    def ask(self, query: LiteralString, *values: object) -> list[Any]:
        """Return the rows of one statement. While the connection is lost or another holds a lock,
        it is asked again: it may have been obeyed already."""
        with self._turn:
            until, why = self._away
            if time.monotonic() < until:
                raise JournalLost(why)
            patience = self._patience if self._held else min(BRIEF, self._patience)
            gives_up = time.monotonic() + (0.0 if until else patience)
            while True:
                try:
                    if self._db is None or self._db.closed:
                        self._db = self._connected()
                    if self._lacking:
                        self._hold_again(self._db)
                    rows = self._rows(self._db, query, *values)
                    self._away = 0.0, ""
                    return rows
                except psycopg.Error as error:
                    said = " ".join(str(error).split()).rstrip(".?")
                    how = "fails" if self._db else "cannot be opened"
                    failed = JournalLost(f"the journal {self} {how}: {said}. {SAFE}")
                    locked = isinstance(error, psycopg.errors.LockNotAvailable)
                    if self._db and not self._db.closed and not locked:
                        raise failed from error
                    if time.monotonic() > gives_up:
                        self._away = time.monotonic() + AWAY, str(failed)
                        raise failed from error
                time.sleep(AGAIN)

    def _rows(self, db: psycopg.Connection[Any], query: str, *values: object) -> list[Any]:
        """Return the rows of one statement, or end the connection of a server that hangs.

        The server's timeouts do not work then, and TCP notices nothing while its kernel answers."""
        with socket.socket(fileno=os.dup(db.fileno())) as line:
            ends = threading.Timer(self._slow + self._locked, _hang_up, [line])
            ends.start()
            try:
                answer = db.execute(query.encode(), values or None)
            finally:
                ends.cancel()
        return answer.fetchall() if answer.description else []

    def _connected(self) -> psycopg.Connection[Any]:
        """Return a new connection, which is to hold what the lost one held."""
        db = psycopg.connect(make_conninfo(**self._settings), autocommit=True)
        try:
            self._prepare(db)
        except BaseException:
            db.close()  # it may hold the lock for making the tables
            raise
        return db

    def _prepare(self, db: psycopg.Connection[Any]) -> None:
        """Set the timeouts of a new session; make the tables, or note that one was lost."""
        self._rows(
            db,
            f"SET idle_session_timeout = '{self._silent}s'; SET lock_timeout = '{self._locked}s'; "
            f"SET statement_timeout = '{self._slow}s'",
        )
        if self._db is None:
            self._make_tables(db)
        else:
            self._lacking = set(self._held)
            self._lost += 1
            self._settles = time.monotonic() + SETTLES
            # A standby may lack the last entries, and readers go on after the numbers they had.
            self._rows(
                db,
                "SELECT nextval(pg_get_serial_sequence('pawl.events', 'id')) "
                "FROM generate_series(1, 100)",
            )

    def _hold_again(self, db: psycopg.Connection[Any]) -> None:
        """Take what a lost connection held. Until the server has missed that one it keeps its
        locks, and others may be quicker: what is not free is asked for again next time."""
        answers = self._rows(
            db, "SELECT k, pg_try_advisory_lock(k) FROM unnest(%s::bigint[]) k", list(self._lacking)
        )
        self._lacking = {one for one, got in answers if not got}

    def _make_tables(self, db: psycopg.Connection[Any]) -> None:
        [(found, newest)] = self._rows(
            db,
            "SELECT obj_description(to_regclass('pawl.events'), 'pg_class'), "
            "to_regclass('pawl.probes')",
        )
        if found not in (None, FORMAT):
            raise PawlError(
                f"the journal {self} was written by another pawl ({found}; this one reads "
                f"{FORMAT}): use that pawl, or another database."
            )
        if newest is None:  # two who make them at once would be in each other's way
            self._rows(db, f"SELECT pg_advisory_lock({key('tables')})")
            self._rows(db, TABLES)
            self._rows(db, f"SELECT pg_advisory_unlock({key('tables')})")

    def asks_often(self) -> None:
        """Have the server miss this process sooner, from its first question on: it is a worker."""
        self._silent = SILENT_WORKER

    # -- who works on what -------------------------------------------------------------------------

    def take(self, what: str) -> bool:
        """Take this for as long as the process lives, or until it is given back as often as it was
        taken; return False while another process has it."""
        with self._turn:
            one = key(what)
            if one in self._lacking:
                return False
            if not self._held[one] and not self.ask("SELECT pg_try_advisory_lock(%s)", one)[0][0]:
                return False
            self._held[one] += 1
            return True

    def give_back(self, what: str) -> None:
        with self._turn:
            one = key(what)
            self._held[one] -= 1
            if not self._held[one]:
                del self._held[one]
                self._lacking.discard(one)
                with contextlib.suppress(psycopg.Error):  # a lost connection holds nothing
                    assert self._db is not None
                    self._rows(self._db, "SELECT pg_advisory_unlock(%s)", one)

    def lost(self) -> int:
        """Return how often the connection was lost, and with it what was held."""
        return self._lost

    def settled(self) -> bool:
        """Return whether the others have had time to come back to their work after an outage."""
        return time.monotonic() > self._settles

    def clock_off(self) -> str:
        """Return that this machine's clock is off, by the server's; "" within `CLOCK_OFF`."""
        asked = time.time()
        [(told,)] = self.ask("SELECT extract(epoch FROM clock_timestamp())::float8")
        answered = time.time()
        if asked - CLOCK_OFF <= told <= answered + CLOCK_OFF:
            return ""
        return (
            f"this machine's clock is {answered - told:+.0f} s off that of the journal {self}: "
            "set up time synchronisation on both"
        )

    def taken(self, what: str) -> bool:
        """Return whether any process has this, as of the last `look`."""
        self.look(self._fresh)
        return key(what) in self._taken or key(what) in self._held

    def look(self, fresh: float = 0.0) -> None:
        """See who works on what, and what was written, unless that was seen `fresh` seconds ago.

        In this order: who has given a cluster back has written all before.
        """
        with self._turn:
            if time.monotonic() - self._looked <= fresh:
                return
            locks = self.ask(
                "SELECT classid::bigint << 32 | objid::bigint FROM pg_locks "
                "WHERE locktype = 'advisory' AND objsubid = 1 AND granted "
                "AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
            )
            self._taken = frozenset(one for (one,) in locks)
            self._written = self._numbers(*self._written)
            self._looked = time.monotonic()

    def written(self, cluster: str) -> int:
        """Return another number after each entry of this cluster, as of the last `look`."""
        with self._turn:
            if cluster not in self._written:
                self._written |= self._numbers(cluster)
            self.look(self._fresh)
            return self._written[cluster]

    def _numbers(self, *clusters: str) -> dict[str, int]:
        written = self.ask(
            "SELECT name, coalesce((SELECT max(id) FROM pawl.events WHERE cluster = name), 0)"
            " + coalesce((SELECT max(id) FROM pawl.plans WHERE cluster = name), 0)"
            " FROM unnest(%s::text[]) name",
            list(clusters),
        )
        return dict(written)
