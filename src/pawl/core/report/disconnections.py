"""Distinguish a workstation that lost its network from a cluster that was down.

Both look the same while they last. An interval without any response counts as a disconnection only
if etcd shows afterward that the cluster kept working: at least two members are still in the same
Raft term, which rules out a loss of quorum, and other clients kept writing. A single member proves
nothing, because it keeps its term and its local clients even if its own host is cut off.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from pawl.core.model.probe_records import (
    STALL_MS,
    AnyRecord,
    EtcdWrite,
    Interval,
    MemberSeen,
    Request,
    Started,
    Tick,
    WatchSeen,
)
from pawl.core.report.incidents import Incident
from pawl.core.report.measured import ProbeResults, measure
from pawl.core.report.probe_stats import merge_intervals

MIN_SECONDS = 10.0
"""The shortest disconnection. In less time, the writes around a stall could pass for activity."""
MIN_WRITES_PER_SECOND = 0.5
"""Half the rate at which the scheduler and the controller manager together renew their Leases."""
POLL_SECONDS = 3.0
"""The seconds that the prober may need to notice a change: a poll interval plus its timeout."""
RECONNECT_SECONDS = 45.0
"""The seconds after which the prober, like client-go, replaces a dead HTTP/2 connection."""
HOST_POLL_SECONDS = 120.0
"""The longest interval between a run's polls of a host."""


def measure_while_connected(
    read: Callable[[], Iterable[AnyRecord]],
    start: float,
    end: float,
    baseline: Interval | None = None,
    announced: Mapping[str, Sequence[Interval]] | None = None,
) -> ProbeResults | None:
    """Compute the probe results like `measure`, but treat disconnections as not measured.

    `read` returns the prober's records. It is called again if there was a disconnection.
    """
    detector = _Detector()
    results = measure(map(detector.add, read()), start, end, baseline, announced)
    spans = merge_intervals(s for s in detector.intervals() if s.overlaps(Interval(start, end)))
    if not spans:
        return results
    results = measure(_without(spans, read()), start, end, baseline, announced)
    return results and replace(results, disconnections=spans)


def with_disconnections(found: Iterable[Incident], measured: ProbeResults | None) -> list[Incident]:
    """Add an incident for each disconnection, and remove the incidents that it explains."""
    spans = measured.disconnections if measured else ()
    detail = (
        "The prober could not reach the cluster, so this interval was not measured. etcd kept its "
        "leader and accepted writes from other clients."
    )
    return [i for i in found if not any(_explains(span, i) for span in spans)] + [
        Incident(
            kind="lost connection", at=s.start, until=s.end, subject="workstation", detail=detail
        )
        for s in spans
    ]


def _explains(span: Interval, incident: Incident) -> bool:
    """Return whether an incident is a symptom that began and ended with a disconnection."""
    if incident.until is None or not span.start <= incident.at <= span.end + RECONNECT_SECONDS:
        return False
    if incident.kind == "failed attempt":  # It lasts until its step completes.
        return span.contains(incident.at)
    is_symptom = incident.kind in ("lost host", "health wait") and not incident.has_rebooted
    return is_symptom and incident.until <= span.end + HOST_POLL_SECONDS


class _Detector:
    """Finds the disconnections in a stream of prober records."""

    def __init__(self) -> None:
        self._members: dict[str, MemberSeen] = {}
        self._response_seconds = set[int]()
        self._silences: list[tuple[Interval, set[str]]] = []
        """The intervals in which no member responded, with the members that kept working."""

    def add(self, record: AnyRecord) -> AnyRecord:
        if isinstance(record, Started):
            self._members.clear()
        elif isinstance(record, MemberSeen):
            self._add_member(record)
        elif (isinstance(record, Request) and record.status) or (
            isinstance(record, EtcdWrite) and record.ok
        ):
            self._response_seconds.add(int(record.at + record.ms / 1000))
        return record

    def _add_member(self, seen: MemberSeen) -> None:
        if seen.up and (lost := self._members.get(seen.host)):
            if not any(m.up for m in self._members.values()):
                since = max(m.at for m in self._members.values())
                self._silences.append((Interval(since, seen.at), set()))
            for span, working in self._silences[-1:]:
                if (
                    all(map(_widened(span).contains, (lost.at, seen.at)))
                    and lost.term == seen.term
                    and seen.revision - lost.revision >= MIN_WRITES_PER_SECOND * span.seconds
                ):
                    working.add(seen.host)
        self._members[seen.host] = seen

    def intervals(self) -> Iterator[Interval]:
        for span, working in self._silences:
            inside = range(int(span.start + POLL_SECONDS), int(span.end - POLL_SECONDS))
            is_silent = self._response_seconds.isdisjoint(inside)
            if len(working) > 1 and span.seconds >= MIN_SECONDS and is_silent:
                yield _widened(span)


def _widened(span: Interval) -> Interval:
    return Interval(span.start - POLL_SECONDS, span.end + POLL_SECONDS)


def _without(spans: Sequence[Interval], records: Iterable[AnyRecord]) -> Iterator[AnyRecord]:
    """Remove the records that disconnections invalidate. A member keeps its earlier status until
    the end of a disconnection, and then has its latest status."""
    latest: dict[tuple[Interval, str], MemberSeen] = {}
    for record in records:
        if isinstance(record, MemberSeen) and (hit := [s for s in spans if s.contains(record.at)]):
            latest[hit[0], record.host] = replace(record, at=hit[0].end)
        elif not any(_invalidates(span, record) for span in spans):
            yield record
    yield from latest.values()


def _invalidates(span: Interval, record: AnyRecord) -> bool:
    """Return whether a disconnection makes a record meaningless. Error responses and acknowledged
    writes remain valid, and new connections detect an outage while old ones still hang."""
    reconnecting = Interval(span.start, span.end + RECONNECT_SECONDS)
    match record:
        case Tick():
            return span.contains(record.at)
        case WatchSeen():
            return reconnecting.contains(record.at)
        case Request() if record.ok or not record.status:
            affected = (
                reconnecting if record.probe == "api reused" and record.ms > STALL_MS else span
            )
            return affected.contains(record.at)
        case EtcdWrite() if not record.ok and not record.lost:
            return span.contains(record.at)
    return False
