"""The connection to a shared PostgreSQL database, with reconnection and per-cluster locks.

A process that upgrades a cluster holds a session-level advisory lock. The server releases the lock
when the process exits, or when the session is idle for `IDLE_SESSION_TIMEOUT` seconds because the
runner has failed or hangs. This needs neither heartbeat rows nor synchronized clocks. The advisory
lock only marks a run as live; the Kubernetes Lease and the fencing epochs on the hosts protect the
cluster.
"""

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

from pawl.core.adapters.config.semantics import is_loopback
from pawl.core.model.errors import JOURNAL_FAILURE_ADVICE, JournalLost, PawlError

IDLE_SESSION_TIMEOUT = 20
"""Seconds after which the server closes an idle session. A run queries the database every 5 s, or
up to 10 s later while a source of cluster state is unresponsive."""
RECONNECT_TIMEOUT = 90.0
"""Seconds for which a process that holds a cluster lock tries to reconnect to the database. This
covers a restart or a failover."""
READER_RECONNECT_TIMEOUT = 2.0
"""Seconds for which a process without a cluster lock tries to reconnect. The limit is short because
the web UI cannot serve requests in the meantime."""
OUTAGE_BACKOFF = 5.0
"""Seconds for which queries fail immediately after reconnecting has timed out. Later queries make a
single attempt until the database is back, so that a failing run can restart the components that it
stopped without delay."""
LOCK_TIMEOUT = 5.0
"""Seconds for which a statement waits for a database lock; equal to the connect timeout. Writers
hold their lock for one statement only, and attempts to take a cluster lock never block."""
STATEMENT_TIMEOUT = 30.0
"""Statement timeout in seconds. If the server has not even reported the timeout after another
`LOCK_TIMEOUT` seconds, pawl considers it hung and closes the connection."""
RETRY_INTERVAL = 0.25
CACHE_SECONDS = 0.5
MAX_CLOCK_SKEW = 15.0
"""Maximum clock skew in seconds between a runner and the database. Timestamps from different
runners are compared, for example to start a soak period when another runner's upgrade ends."""
_CONNECTION_DEFAULTS = {
    "application_name": "pawl",
    "connect_timeout": 5,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 3,
    "tcp_user_timeout": 10_000,
    "target_session_attrs": "read-write",
}
"""libpq defaults that detect a failed database host and wait for a standby to be promoted. The
`store` URL can override them."""
TLS_DEFAULTS = {"sslmode": "verify-full"}
"""TLS settings for a remote database. An attacker who impersonates the database could approve any
plan on any cluster, and libpq accepts unencrypted connections by default. libpq does not use TLS on
a Unix socket."""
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
    started_at double precision NOT NULL,
    ended_at double precision NOT NULL,
    lines bytea NOT NULL,
    PRIMARY KEY (cluster, source, since)
);
CREATE OR REPLACE FUNCTION pawl.reject_change() RETURNS trigger LANGUAGE plpgsql AS
    $$ BEGIN RAISE 'the journal is append-only'; END $$;
CREATE OR REPLACE TRIGGER append_only BEFORE UPDATE OR DELETE OR TRUNCATE ON pawl.events
    FOR EACH STATEMENT EXECUTE FUNCTION pawl.reject_change();
CREATE OR REPLACE TRIGGER append_only BEFORE UPDATE OR DELETE OR TRUNCATE ON pawl.plans
    FOR EACH STATEMENT EXECUTE FUNCTION pawl.reject_change();
COMMENT ON TABLE pawl.events IS 'format 1';
"""


def advisory_lock_key(name: str) -> int:
    """Return the 64-bit PostgreSQL advisory lock key for a name. The key is the same in every
    process."""
    return int.from_bytes(blake2b(f"pawl {name}".encode(), digest_size=8).digest(), signed=True)


@cache
def shared_database(url: str) -> Database:
    """Return the database connection for a URL, which all clusters in this process share."""
    return Database(url)


def _shut_down_socket(sock: socket.socket) -> None:
    """Shut down a socket, so that a thread that is waiting for a response gets an error."""
    with contextlib.suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


class Database:
    """A thread-safe PostgreSQL connection that reconnects. All failures raise `PawlError`."""

    def __init__(
        self,
        url: str,
        reconnect_timeout: float = RECONNECT_TIMEOUT,
        cache_seconds: float = CACHE_SECONDS,
        lock_timeout: float = LOCK_TIMEOUT,
        statement_timeout: float = STATEMENT_TIMEOUT,
    ) -> None:
        """Configure the connection. The first query connects and creates any missing tables.

        Args:
            url: The libpq connection string.
            reconnect_timeout: Seconds for which to retry after the connection is lost.
            cache_seconds: Seconds for which the lock and journal status of all clusters is cached.
            lock_timeout: Seconds for which a statement waits for a lock.
            statement_timeout: The statement timeout in seconds.
        """
        url_settings = conninfo_to_dict(url)
        is_local = all(map(is_loopback, str(url_settings.get("host", "")).split(",")))
        self._settings: dict[str, Any] = {
            **_CONNECTION_DEFAULTS,
            **({} if is_local else TLS_DEFAULTS),
            **url_settings,
        }
        self._reconnect_timeout, self._cache_seconds = reconnect_timeout, cache_seconds
        self._lock_timeout, self._statement_timeout = lock_timeout, statement_timeout
        self._mutex = threading.RLock()
        self._held: Counter[int] = Counter()
        self._locks_to_reacquire: set[int] = set()
        self._outage = 0.0, ""
        self._last_refresh = float("-inf")
        self._revisions: dict[str, int] = {}
        self._granted_locks: frozenset[int] = frozenset()
        self._db: psycopg.Connection[Any] | None = None

    def __str__(self) -> str:
        """Return the database name and host, for use in error messages."""
        return f"{self._settings.get('dbname', '')}@{self._settings.get('host', 'localhost')}"

    def close(self) -> None:
        if self._db is not None:
            self._db.close()

    def execute(self, query: LiteralString, *values: object) -> list[Any]:
        """Execute one SQL statement and return its rows.

        The statement is retried after a lost connection or a lock timeout. It must be idempotent,
        because an earlier attempt may have succeeded.

        Raises:
            JournalLost: The statement failed, or the database remains unreachable.
        """
        with self._mutex:
            until, last_error = self._outage
            if time.monotonic() < until:
                raise JournalLost(last_error)
            timeout = (
                self._reconnect_timeout
                if self._held
                else min(READER_RECONNECT_TIMEOUT, self._reconnect_timeout)
            )
            deadline = time.monotonic() + (0.0 if until else timeout)
            while True:
                try:
                    if self._db is None or self._db.closed:
                        self._db = self._connect()
                    if self._locks_to_reacquire:
                        self._reacquire_locks(self._db)
                    rows = self._execute_once(self._db, query, *values)
                    self._outage = 0.0, ""
                    return rows
                except psycopg.Error as error:
                    cause = " ".join(str(error).split()).rstrip(".?")
                    problem = "failed" if self._db else "cannot be opened"
                    failure = JournalLost(
                        f"the journal {self} {problem}: {cause}. {JOURNAL_FAILURE_ADVICE}"
                    )
                    locked = isinstance(error, psycopg.errors.LockNotAvailable)
                    if self._db and not self._db.closed and not locked:
                        raise failure from error
                    if time.monotonic() > deadline:
                        self._outage = time.monotonic() + OUTAGE_BACKOFF, str(failure)
                        raise failure from error
                time.sleep(RETRY_INTERVAL)

    def _execute_once(self, db: psycopg.Connection[Any], query: str, *values: object) -> list[Any]:
        """Execute one statement and return its rows, closing the connection if the server hangs.

        A hung server does not enforce its own timeouts, and TCP keepalives succeed as long as its
        kernel responds.
        """
        with socket.socket(fileno=os.dup(db.fileno())) as sock:
            watchdog = threading.Timer(
                self._statement_timeout + self._lock_timeout, _shut_down_socket, [sock]
            )
            watchdog.start()
            try:
                cursor = db.execute(query.encode(), values or None)
            finally:
                watchdog.cancel()
        return cursor.fetchall() if cursor.description else []

    def _connect(self) -> psycopg.Connection[Any]:
        """Open and initialize a new database connection."""
        db = psycopg.connect(make_conninfo(**self._settings), autocommit=True)
        try:
            self._prepare(db)
        except BaseException:
            db.close()  # The session may hold the advisory lock for creating the tables.
            raise
        return db

    def _prepare(self, db: psycopg.Connection[Any]) -> None:
        """Set the session timeouts, then create the tables or, after a reconnect, mark the advisory
        locks as lost."""
        self._execute_once(
            db,
            f"SET idle_session_timeout = '{IDLE_SESSION_TIMEOUT}s'; SET lock_timeout = "
            f"'{self._lock_timeout}s'; "
            f"SET statement_timeout = '{self._statement_timeout}s'",
        )
        if self._db is None:
            self._create_tables(db)
        else:
            self._locks_to_reacquire = set(self._held)
            # Skip ahead in the sequence. A promoted standby may lack the latest entries, and
            # readers continue after the highest ID that they have seen.
            self._execute_once(
                db,
                "SELECT nextval(pg_get_serial_sequence('pawl.events', 'id')) "
                "FROM generate_series(1, 100)",
            )

    def _reacquire_locks(self, db: psycopg.Connection[Any]) -> None:
        """Try to reacquire the advisory locks that were held before the connection was lost.

        The old session keeps its locks until the server detects the disconnect, and another process
        may acquire them first. Unavailable locks are tried again on the next query.
        """
        results = self._execute_once(
            db,
            "SELECT k, pg_try_advisory_lock(k) FROM unnest(%s::bigint[]) k",
            list(self._locks_to_reacquire),
        )
        self._locks_to_reacquire = {lock_key for lock_key, acquired in results if not acquired}

    def _create_tables(self, db: psycopg.Connection[Any]) -> None:
        [(stored_format, probes_table)] = self._execute_once(
            db,
            "SELECT obj_description(to_regclass('pawl.events'), 'pg_class'), "
            "to_regclass('pawl.probes')",
        )
        if stored_format not in (None, FORMAT):
            raise PawlError(
                f"the journal {self} was written by another version of pawl ({stored_format}; "
                f"this version reads {FORMAT}). Use that version of pawl, or another database."
            )
        if probes_table is None:  # Lock, because concurrent table creation would conflict.
            self._execute_once(db, f"SELECT pg_advisory_lock({advisory_lock_key('tables')})")
            self._execute_once(db, TABLES)
            self._execute_once(db, f"SELECT pg_advisory_unlock({advisory_lock_key('tables')})")

    # -- advisory locks ----------------------------------------------------------------------------

    def claim(self, name: str) -> bool:
        """Acquire a named advisory lock, or return False if another process holds it.

        The lock is reentrant. It is held until the process exits or has released it as often as it
        acquired it.
        """
        with self._mutex:
            lock_key = advisory_lock_key(name)
            if lock_key in self._locks_to_reacquire:
                return False
            if (
                not self._held[lock_key]
                and not self.execute("SELECT pg_try_advisory_lock(%s)", lock_key)[0][0]
            ):
                return False
            self._held[lock_key] += 1
            return True

    def release(self, name: str) -> None:
        with self._mutex:
            lock_key = advisory_lock_key(name)
            self._held[lock_key] -= 1
            if not self._held[lock_key]:
                del self._held[lock_key]
                self._locks_to_reacquire.discard(lock_key)
                with contextlib.suppress(psycopg.Error):  # A lost connection holds no locks.
                    assert self._db is not None
                    self._execute_once(self._db, "SELECT pg_advisory_unlock(%s)", lock_key)

    def clock_skew_error(self) -> str | None:
        """Return an error message if the local clock differs from the database server's by more
        than `MAX_CLOCK_SKEW` seconds, or None otherwise."""
        sent_at = time.time()
        [(server_time,)] = self.execute("SELECT extract(epoch FROM clock_timestamp())::float8")
        received_at = time.time()
        if sent_at - MAX_CLOCK_SKEW <= server_time <= received_at + MAX_CLOCK_SKEW:
            return None
        return (
            f"the local clock differs by {received_at - server_time:+.0f} s from the clock of the "
            f"journal database {self}. Set up time synchronization on both hosts"
        )

    def is_claimed(self, name: str) -> bool:
        """Return whether any process held the named advisory lock at the last refresh."""
        self.refresh(self._cache_seconds)
        return (
            advisory_lock_key(name) in self._granted_locks or advisory_lock_key(name) in self._held
        )

    def refresh(self, fresh: float = 0.0) -> None:
        """Refresh the cached advisory locks and journal revisions if they are older than `fresh`
        seconds.

        The locks are read first. A process finishes writing before it releases its cluster, so the
        revision of an unlocked cluster is complete.
        """
        with self._mutex:
            if time.monotonic() - self._last_refresh <= fresh:
                return
            locks = self.execute(
                "SELECT classid::bigint << 32 | objid::bigint FROM pg_locks "
                "WHERE locktype = 'advisory' AND objsubid = 1 AND granted "
                "AND database = (SELECT oid FROM pg_database WHERE datname = current_database())"
            )
            self._granted_locks = frozenset(lock_key for (lock_key,) in locks)
            self._revisions = self._query_revisions(*self._revisions)
            self._last_refresh = time.monotonic()

    def journal_revision(self, cluster: str) -> int:
        """Return a cached revision number that changes with each new journal entry of the
        cluster."""
        with self._mutex:
            if cluster not in self._revisions:
                self._revisions |= self._query_revisions(cluster)
            self.refresh(self._cache_seconds)
            return self._revisions[cluster]

    def _query_revisions(self, *clusters: str) -> dict[str, int]:
        rows = self.execute(
            "SELECT name, coalesce((SELECT max(id) FROM pawl.events WHERE cluster = name), 0)"
            " + coalesce((SELECT max(id) FROM pawl.plans WHERE cluster = name), 0)"
            " FROM unnest(%s::text[]) name",
            list(clusters),
        )
        return dict(rows)
