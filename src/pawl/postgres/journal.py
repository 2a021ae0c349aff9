"""The append-only journal of one cluster, stored in a PostgreSQL database.

Two concurrent writers can commit in the opposite order of their entry IDs. A reader that continues
after the highest ID it has seen would then miss the late entry, which could be an approval. Writes
to a cluster's journal are therefore serialized: each writer holds a lock from before it allocates
an ID until it commits.
"""

from uuid import uuid4

import msgspec

from pawl.core.adapters.store import entries
from pawl.core.model.events import AnyEvent, Event, of_type
from pawl.core.model.plan import Plan, stored_form
from pawl.core.model.redaction import redact_messages
from pawl.core.ports.journal import PREPARATION
from pawl.postgres.database import Database, advisory_lock_key


class PostgresJournal:
    """The PostgreSQL implementation of `pawl.core.ports.journal.Journal`, shared between
    runners."""

    def __init__(self, database: Database, cluster: str) -> None:
        self._database, self._cluster = database, cluster

    def append(self, event: AnyEvent) -> AnyEvent:
        """Append an event. A unique key prevents duplicates if the insert is retried after an
        outage."""
        event = redact_messages(event)
        self._database.execute(
            "WITH turn AS MATERIALIZED (SELECT pg_advisory_xact_lock(%s)) "
            "INSERT INTO pawl.events (cluster, run, at, key, body) "
            "SELECT %s, %s, %s, %s, %s FROM turn ON CONFLICT (key) DO NOTHING",
            advisory_lock_key(f"turn {self._cluster}"),
            self._cluster,
            event.run,
            event.at,
            uuid4(),
            msgspec.json.encode(event).decode(),
        )
        return event

    def events(self, run: str) -> tuple[AnyEvent, ...]:
        return self.since(0, run)[0]

    def since(self, cursor: int, *runs: str) -> tuple[tuple[AnyEvent, ...], int]:
        rows = self._database.execute(
            "SELECT id, body FROM pawl.events WHERE cluster = %s AND run = ANY(%s) AND id > %s "
            "ORDER BY id",
            self._cluster,
            list(runs),
            cursor,
        )
        return entries.decode_events(self._database, rows), rows[-1][0] if rows else cursor

    def change_token(self) -> int:
        return self._database.journal_revision(self._cluster)

    def first_and_last(self, run: str, last: int) -> tuple[AnyEvent, ...]:
        rows = self._database.execute(
            "(SELECT id, body FROM pawl.events WHERE cluster = %s AND run = %s "
            "ORDER BY id LIMIT 1) UNION "
            "(SELECT id, body FROM pawl.events WHERE cluster = %s AND run = %s "
            "ORDER BY id DESC LIMIT %s) ORDER BY id",
            *2 * [self._cluster, run],
            last,
        )
        return entries.decode_events(self._database, rows)

    def runs(self) -> tuple[str, ...]:
        """Return the IDs of all runs, newest first, using the index instead of scanning all
        events."""
        rows = self._database.execute(
            "WITH RECURSIVE known(run) AS ("
            "SELECT min(run) FROM pawl.events WHERE cluster = %s AND run > '' UNION ALL "
            "SELECT (SELECT min(run) FROM pawl.events WHERE cluster = %s AND run > known.run) "
            "FROM known WHERE run IS NOT NULL) "
            "SELECT run FROM known WHERE run IS NOT NULL ORDER BY "
            "(SELECT min(id) FROM pawl.events e WHERE cluster = %s AND e.run = known.run) DESC",
            *3 * [self._cluster],
        )
        return tuple(run for (run,) in rows if run != PREPARATION)

    def find[E: Event](self, kind: type[E]) -> list[E]:
        rows = self._database.execute(
            "SELECT id, body FROM pawl.events WHERE cluster = %s AND body LIKE %s ORDER BY id",
            self._cluster,
            entries.like_pattern(kind),
        )
        return of_type(entries.decode_events(self._database, rows), kind)

    def save_plan(self, plan: Plan) -> None:
        self._database.execute(
            "INSERT INTO pawl.plans (cluster, digest, body) VALUES (%s, %s, %s) "
            "ON CONFLICT DO NOTHING",
            self._cluster,
            plan.digest,
            msgspec.json.encode(stored_form(plan)).decode(),
        )

    def plan(self, digest: str, *, past: bool = False) -> Plan:
        rows = self._database.execute(
            "SELECT digest, body FROM pawl.plans WHERE cluster = %s AND starts_with(digest, %s)",
            self._cluster,
            entries.validate_digest(digest),
        )
        return entries.decode_plan(digest, rows, self._database, past=past)

    def plans(self) -> tuple[str, ...]:
        rows = self._database.execute(
            "SELECT digest FROM pawl.plans WHERE cluster = %s ORDER BY id DESC", self._cluster
        )
        return tuple(digest for (digest,) in rows)
