"""The prober of a fleet's cluster: what it measures lies in the database too, so that a report
finds it whichever machine has measured, and though that machine be lost."""

from __future__ import annotations

import contextlib
import hashlib
import time
import zlib
from collections.abc import Iterator
from pathlib import Path

import anyio
from anyio import to_thread

from pawl.adapters.store.postgres import Database
from pawl.model.errors import PawlError
from pawl.model.settings.config import Config
from pawl.probes.process import ProberProcess
from pawl.report import evidence

EVERY = 10.0
"""Seconds of evidence that are lost with a machine, at most."""
AT_ONCE = 1_000_000
"""Bytes that are copied at once, before they are compressed."""
KEPT = 90 * 86_400.0
"""Seconds for which the database keeps what was measured: about 4 MB for each hour of a run."""
FORGOTTEN = 5_000
"""Rows that one statement deletes, some 55 MB: all of a fleet would take longer than one may."""


class FleetProber(ProberProcess):
    def __init__(
        self, config: Config, out_dir: Path, database: Database, cluster: str, holder: str = ""
    ) -> None:
        super().__init__(config, out_dir, holder)
        self._database, self._cluster = database, cluster
        self._asked = float("-inf")
        self._newest: tuple[str, int] | None = None

    async def keep(self) -> None:
        await to_thread.run_sync(self._forget)
        while self.runs():
            await to_thread.run_sync(self._copy)
            await anyio.sleep(EVERY)
        await to_thread.run_sync(self._copy)

    async def stop(self) -> None:
        await super().stop()
        await to_thread.run_sync(self._copy)

    def newest(self) -> tuple[str, int] | None:
        if time.monotonic() - self._asked >= EVERY / 2:
            rows = self._database.ask(
                "SELECT source, max(until) FROM pawl.probes WHERE cluster = %s GROUP BY source "
                "ORDER BY max(ends) DESC LIMIT 1",
                self._cluster,
            )
            self._asked, self._newest = time.monotonic(), rows[0] if rows else None
        return self._newest

    def read(self, name: str, since: int, most: int) -> bytes:
        if self._newest and self._newest[1] <= since:
            return b""
        rows = self._database.ask(
            "SELECT since, lines FROM pawl.probes WHERE cluster = %s AND source = %s "
            "AND until > %s AND since < %s ORDER BY since",
            self._cluster,
            name,
            since,
            since + most,
        )
        data = b"".join(self._unpacked(lines) for _, lines in rows)
        return data[since - rows[0][0] :] if rows else b""

    def records(self, start: float, end: float) -> Iterator[evidence.AnyRecord]:
        self._copy()
        sources = self._database.ask(
            "SELECT source FROM pawl.probes WHERE cluster = %s GROUP BY source "
            "HAVING max(ends) >= %s AND min(begins) <= %s ORDER BY source",
            self._cluster,
            start,
            end,
        )
        return evidence.parse(line for (one,) in sources for line in self._lines(one))

    def _lines(self, source: str) -> Iterator[bytes]:
        """Yield all that one prober has written. It is asked for in parts: the runs of this process
        use the same connection, and would wait for hours of evidence."""
        until = 0
        while rows := self._database.ask(
            "SELECT until, lines FROM pawl.probes WHERE cluster = %s AND source = %s "
            "AND since >= %s ORDER BY since LIMIT 30",
            self._cluster,
            source,
            until,
        ):
            for until, lines in rows:  # noqa: B007
                yield from self._unpacked(lines).splitlines()

    def _unpacked(self, piece: bytes) -> bytes:
        """Return the lines of one row. Raises PawlError for what no prober has written."""
        unpacker = zlib.decompressobj()
        with contextlib.suppress(zlib.error):
            lines = unpacker.decompress(piece, AT_ONCE + 1)
            if unpacker.eof and len(lines) <= AT_ONCE:
                return lines
        raise PawlError(
            f"what was measured of {self._cluster} is damaged in the journal {self._database}: "
            "delete this cluster's rows of pawl.probes, which only reports need."
        )

    def _forget(self) -> None:
        """Delete what is too old by the server's clock: it is that of all clusters."""
        with contextlib.suppress(PawlError):
            while self._database.ask(
                "DELETE FROM pawl.probes WHERE ctid = ANY(ARRAY(SELECT ctid FROM pawl.probes "
                "WHERE ends < extract(epoch FROM clock_timestamp())::float8 - %s LIMIT %s)) "
                "RETURNING 1",
                KEPT,
                FORGOTTEN,
            ):
                pass

    def _copy(self) -> None:
        """Copy the whole lines that the database lacks, and has not forgotten. What fails is copied
        the next time: no run ends for it."""
        with contextlib.suppress(PawlError, OSError):
            for path in sorted(self._out_dir.glob("probe-*.ndjson")):
                while path.stat().st_mtime > time.time() - KEPT and self._copied(path):
                    pass

    def _copied(self, path: Path) -> bool:
        """Copy the next lines of a file, and return whether there were any.

        A file is known by its first line, which tells its prober: a pod that is made anew finds the
        same file under another host name, and its requests would count twice."""
        with path.open("rb") as file:
            first = file.readline(AT_ONCE)
        if not first.endswith(b"\n"):
            return False
        source = f"{path.name} {hashlib.sha256(first).hexdigest()[:16]}"
        [(since,)] = self._database.ask(
            "SELECT coalesce(max(until), 0) FROM pawl.probes WHERE cluster = %s AND source = %s",
            self._cluster,
            source,
        )
        with path.open("rb") as file:
            file.seek(since)
            data = file.read(AT_ONCE)
        data = data[: data.rfind(b"\n") + 1]
        if not data:
            return False
        lines = data.splitlines()
        times = [r.at for r in evidence.parse((lines[0], lines[-1]))] or [0.0]
        self._database.ask(
            # Whoever copies the same meanwhile begins at the same byte: one of both is kept.
            "INSERT INTO pawl.probes (cluster, source, since, until, begins, ends, lines) "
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
