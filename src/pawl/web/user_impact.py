"""Measure the user impact of an upgrade while it runs, by following the output of the availability
probes."""

from collections import deque

import msgspec

from pawl.core.model.errors import PawlError
from pawl.core.model.probe_records import EtcdWrite, Request, parse
from pawl.core.ports.prober import Prober
from pawl.core.report.measured import INTERNAL_PROBES

POINT_SECONDS = 10
"""Time span of one point in the latency chart."""
MAX_POINTS = 720
"""Number of chart points that are kept per probe, which covers two hours."""
CHUNK_BYTES = 1_000_000
"""Bytes of availability probe output to read per call. Parsing them blocks the web UI for about 50
ms."""
MAX_BACKLOG_BYTES = 32 * CHUNK_BYTES
"""Maximum amount of existing availability probe output, counted from the end, that the web UI reads
initially."""


class Point(msgspec.Struct):
    """The request count, failure count and maximum latency for the period that starts at `at`."""

    at: int
    requests: int = 0
    failed: int = 0
    worst_ms: float = 0.0

    def add(self, record: Request | EtcdWrite) -> None:
        self.requests += 1
        self.failed += not record.ok
        self.worst_ms = max(self.worst_ms, record.ms)


class UserImpact:
    """Incrementally aggregates the measurements of the most recent process that probed a cluster's
    availability.

    Attributes:
        probes: The totals for each probe since the prober started.
        counters: The totals since the web UI first read the output. Prometheus counters use these,
            so that old failures are not counted again after `pawl serve` restarts.
    """

    def __init__(self, prober: Prober | None = None) -> None:
        self._prober = prober
        self._name = ""
        self._offset = 0
        self._points: dict[str, deque[Point]] = {}
        self.probes: dict[str, Point] = {}
        self.counters: dict[str, Point] = {}
        self._caught_up = False

    def read(self) -> bool:
        """Process the next chunk of availability probe output, and return whether there was any."""
        try:
            data, caught_up = self._next_chunk()
        except PawlError, OSError:  # The next poll retries.
            return False
        for record in parse(data.splitlines()):
            if isinstance(record, Request) and record.probe not in INTERNAL_PROBES:
                self._count(record.probe, record)
            elif isinstance(record, EtcdWrite):
                self._count("etcd writes", record)
        self._caught_up = self._caught_up or caught_up
        return bool(data)

    def _next_chunk(self) -> tuple[bytes, bool]:
        """Return the next complete lines of availability probe output, and whether the end of the
        output was reached."""
        newest = self._prober.newest() if self._prober else None
        if self._prober is None or newest is None:
            return b"", False
        name, size = newest
        if name != self._name:
            self._name, self._points, self.probes = name, {}, {}
            self._offset = max(0, size - MAX_BACKLOG_BYTES)
        data = self._prober.read(name, self._offset, CHUNK_BYTES)
        caught_up = self._offset + len(data) >= size
        data = data[: data.rfind(b"\n") + 1]
        self._offset += len(data)
        return data, caught_up

    def _count(self, probe: str, record: Request | EtcdWrite) -> None:
        at = int(record.at) // POINT_SECONDS * POINT_SECONDS
        points = self._points.setdefault(probe, deque(maxlen=MAX_POINTS))
        if not points or points[-1].at < at:
            points.append(Point(at))
        points[-1].add(record)
        self.probes.setdefault(probe, Point(at)).add(record)
        counted = self.counters.setdefault(probe, Point(at))
        if self._caught_up:
            counted.add(record)

    def covers(self, started_at: float | None) -> bool:
        """Return whether the measurements belong to a run that started at this Unix time, and not
        to an earlier run."""
        latest = max((points[-1].at for points in self._points.values()), default=None)
        return started_at is not None and latest is not None and latest >= started_at

    def chart_data(self) -> dict[str, list[object]]:
        """Return the data series of the latency chart: the timestamps, then the maximum latency of
        each probe."""
        times = sorted({p.at for points in self._points.values() for p in points})
        series: dict[str, list[object]] = {"at": list(times)}
        for probe, points in sorted(self._points.items()):
            slowest = {p.at: round(p.worst_ms, 1) for p in points}
            series[probe] = [slowest.get(t) for t in times]
        return series
