"""An availability prober that also copies its measurements to a PostgreSQL database.

Reports can then use the measurements from any runner, even if that runner is lost.
"""

import contextlib
import hashlib
import time
import zlib
from collections.abc import Iterator
from pathlib import Path

import anyio
from anyio import to_thread

from pawl.core.kubeconfig.pinned import PinnedKubeconfig
from pawl.core.model import probe_records
from pawl.core.model.errors import PawlError
from pawl.core.model.settings.config import Config
from pawl.core.verify.prober.process import ProberProcess
from pawl.postgres.database import Database

COPY_INTERVAL = 10.0
"""Seconds between copies of probe measurements to the database. At most this much data is lost if
the machine that runs pawl fails."""
CHUNK_BYTES = 1_000_000
"""Maximum uncompressed size of the measurements in one database row."""
RETENTION_SECONDS = 90 * 86_400.0
"""Retention period of availability measurements in the database. One hour of an upgrade takes about
4 MB."""
DELETE_BATCH_ROWS = 5_000
"""Rows deleted per statement (about 55 MB). Deleting all expired rows at once would
exceed the statement timeout."""


class PostgresProber(ProberProcess):
    """Runs the availability prober for one cluster and replicates its output files to
    PostgreSQL."""

    def __init__(
        self,
        config: Config,
        out_dir: Path,
        database: Database,
        cluster: str,
        holder: str = "",
        kubeconfig: PinnedKubeconfig | None = None,
    ) -> None:
        super().__init__(config, out_dir, holder, kubeconfig)
        self._database, self._cluster = database, cluster
        self._last_query = float("-inf")
        self._newest: tuple[str, int] | None = None

    async def keep(self) -> None:
        await to_thread.run_sync(self._delete_expired)
        while self.runs():
            await to_thread.run_sync(self._copy)
            await anyio.sleep(COPY_INTERVAL)
        await to_thread.run_sync(self._copy)

    async def stop(self) -> None:
        await super().stop()
        await to_thread.run_sync(self._copy)

    def newest(self) -> tuple[str, int] | None:
        if time.monotonic() - self._last_query >= COPY_INTERVAL / 2:
            rows = self._database.execute(
                "SELECT source, max(until) FROM pawl.probes WHERE cluster = %s GROUP BY source "
                "ORDER BY max(ended_at) DESC LIMIT 1",
                self._cluster,
            )
            self._last_query, self._newest = time.monotonic(), rows[0] if rows else None
        return self._newest

    def read(self, name: str, offset: int, limit: int) -> bytes:
        if self._newest and self._newest[1] <= offset:
            return b""
        rows = self._database.execute(
            "SELECT since, lines FROM pawl.probes WHERE cluster = %s AND source = %s "
            "AND until > %s AND since < %s ORDER BY since",
            self._cluster,
            name,
            offset,
            offset + limit,
        )
        data = b"".join(self._decompress(lines) for _, lines in rows)
        return data[offset - rows[0][0] :] if rows else b""

    def records(self, start: float, end: float) -> Iterator[probe_records.AnyRecord]:
        self._copy()
        sources = self._database.execute(
            "SELECT source FROM pawl.probes WHERE cluster = %s GROUP BY source "
            "HAVING max(ended_at) >= %s AND min(started_at) <= %s ORDER BY source",
            self._cluster,
            start,
            end,
        )
        return probe_records.parse(line for (source,) in sources for line in self._lines(source))

    def _lines(self, source: str) -> Iterator[bytes]:
        """Yield all lines of measurements that one availability prober process wrote.

        The lines are fetched in batches, because runs in this process share the database connection
        and would be blocked while hours of measurements are transferred.
        """
        until = 0
        while rows := self._database.execute(
            "SELECT until, lines FROM pawl.probes WHERE cluster = %s AND source = %s "
            "AND since >= %s ORDER BY since LIMIT 30",
            self._cluster,
            source,
            until,
        ):
            for until, lines in rows:  # noqa: B007
                yield from self._decompress(lines).splitlines()

    def _decompress(self, chunk: bytes) -> bytes:
        """Decompress one row of measurements. Raises PawlError if the row is corrupt or too
        large."""
        decompressor = zlib.decompressobj()
        with contextlib.suppress(zlib.error):
            lines = decompressor.decompress(chunk, CHUNK_BYTES + 1)
            if decompressor.eof and len(lines) <= CHUNK_BYTES:
                return lines
        raise PawlError(
            f"the measurements of {self._cluster} are corrupt in the journal {self._database}. "
            "Delete this cluster's rows from the table pawl.probes; only reports use them."
        )

    def _delete_expired(self) -> None:
        """Delete the expired measurements of all clusters, using the database server's clock."""
        with contextlib.suppress(PawlError):
            while self._database.execute(
                "DELETE FROM pawl.probes WHERE ctid = ANY(ARRAY(SELECT ctid FROM pawl.probes "
                "WHERE ended_at < extract(epoch FROM clock_timestamp())::float8 - %s LIMIT %s)) "
                "RETURNING 1",
                RETENTION_SECONDS,
                DELETE_BATCH_ROWS,
            ):
                pass

    def _copy(self) -> None:
        """Copy new, unexpired measurements to the database.

        Errors are ignored so that they never stop a run. The next call retries the copy.
        """
        with contextlib.suppress(PawlError, OSError):
            for path in sorted(self._out_dir.glob("probe-*.ndjson")):
                while (
                    path.stat().st_mtime > time.time() - RETENTION_SECONDS
                    and self._copy_next_chunk(path)
                ):
                    pass

    def _copy_next_chunk(self, path: Path) -> bool:
        """Copy the next complete lines of a file of probe measurements to the database, and return
        whether there were any.

        A file is identified by a hash of its first line, which is unique to the prober process. The
        hostname would not work: a recreated pod sees the same file under a new hostname, and its
        requests would be counted twice.
        """
        with path.open("rb") as file:
            first = file.readline(CHUNK_BYTES)
        if not first.endswith(b"\n"):
            return False
        source = f"{path.name} {hashlib.sha256(first).hexdigest()[:16]}"
        [(since,)] = self._database.execute(
            "SELECT coalesce(max(until), 0) FROM pawl.probes WHERE cluster = %s AND source = %s",
            self._cluster,
            source,
        )
        with path.open("rb") as file:
            file.seek(since)
            data = file.read(CHUNK_BYTES)
        data = data[: data.rfind(b"\n") + 1]
        if not data:
            return False
        lines = data.splitlines()
        times = [r.at for r in probe_records.parse((lines[0], lines[-1]))] or [0.0]
        self._database.execute(
            # A concurrent copy starts at the same offset, so only one of the two rows is kept.
            "INSERT INTO pawl.probes (cluster, source, since, until, started_at, ended_at, lines) "
            "VALUES (%s, %s, %s, %s, %s, %s, %s) ON CONFLICT DO NOTHING",
            self._cluster,
            source,
            since,
            since + len(data),
            min(times),
            max(times),
            zlib.compress(data),
        )
        return True
