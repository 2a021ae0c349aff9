"""Compute statistics for a time interval from the prober's records.

Records are aggregated as they are read, because twelve hours of records would need gigabytes of
memory. A value without data is None ("not measured"), never 0. Intervals without a prober heartbeat
are listed in `holes`, and no conclusions are drawn about them. This module performs no I/O.
"""

import itertools
import math
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any

import msgspec

from pawl.core.model.probe_records import (
    STALL_MS,
    AnyRecord,
    EtcdWrite,
    HashSeen,
    Interval,
    MemberSeen,
    MemberStatus,
    Note,
    NotMeasured,
    OrphanedWrites,
    ReadBack,
    Record,
    Request,
    Started,
    Stopped,
    Tick,
    Unreadable,
    WatchOpened,
    WatchSeen,
    Writing,
    down_intervals,
    leader_changes,
    leaderless_intervals,
    max_concurrently_down,
    unmeasured_intervals,
    write_gaps,
)
from pawl.core.report.probe_stats import (
    MIN_BASELINE_REQUESTS,
    Bucket,
    LatencyBuckets,
    ProbeActivity,
    ProbeAggregator,
    ProbeStats,
)

WARM_UP = 2.0
"""Seconds after the prober starts that are excluded from the baseline, because its first
connections are always slow."""
MIN_LEADERLESS_SECONDS = 5.0
"""Seconds without a leader after which an etcd member is reported. An election takes 1 to 2 s."""
INTERNAL_PROBES = frozenset({"api prober"})
"""Probes that carry the prober's own housekeeping requests and are excluded from reports."""


class WriteGap(msgspec.Struct, frozen=True, kw_only=True):
    at: float
    ms: float


class Leader(msgspec.Struct, frozen=True, kw_only=True):
    """The etcd leader from time `at`. `host` is empty if no member reported this member ID as its
    own."""

    at: float
    member_id: str
    host: str
    term: int


class MemberDowntime(msgspec.Struct, frozen=True, kw_only=True):
    host: str
    at: float
    seconds: float


class EtcdStats(msgspec.Struct, frozen=True, kw_only=True):
    """Statistics of etcd from a client's point of view.

    Attributes:
        lost: Acknowledged writes that are missing on a member, or None if they were not read back.
        idle_seconds: Seconds in which the prober was running but sent no writes.
        leaderless: The periods in which a member responded, but had no leader.
    """

    acked: int = 0
    failed: int = 0
    stalled: int = 0
    idle_seconds: float = 0.0
    lost: int | None = None
    read_back_from: int = 0
    read_back_errors: tuple[str, ...] = ()
    worst_gap_ms: float | None = None
    gaps: tuple[WriteGap, ...] = ()
    gap_before_ms: float | None = None
    """The longest gap between writes before the run changed anything, or None without enough
    data."""
    leaders: tuple[Leader, ...] = ()
    leader_changes: int | None = None
    max_members_down: int | None = None
    down: tuple[MemberDowntime, ...] = ()
    leaderless: tuple[MemberDowntime, ...] = ()
    ids_before: dict[str, str] = {}
    ids_after: dict[str, str] = {}
    ids_unchanged: bool | None = None
    hashes_equal: bool | None = None


class WatchStats(msgspec.Struct, frozen=True, kw_only=True):
    delivered: int = 0
    missed: int = 0
    worst_lag_ms: float | None = None
    reopened: int = 0
    relisted: int = 0


class ProbeResults(msgspec.Struct, frozen=True, kw_only=True):
    """All results that the prober measured between `start` and `end`."""

    start: float
    end: float
    gaps: tuple[Interval, ...]
    exited_cleanly: bool
    """Whether every prober process exited cleanly."""
    probes: tuple[ProbeStats, ...]
    etcd: EtcdStats | None
    watch: WatchStats | None
    control_worst_ms: float | None
    control_buckets: tuple[Bucket, ...]
    cpu_share: float | None
    """The prober's CPU usage during the interval, in CPU seconds per second."""
    notes: tuple[str, ...]
    unreadable_lines: int = 0
    disconnections: tuple[Interval, ...] = ()
    """The parts of `gaps` in which the prober could not reach a cluster that kept working."""
    own_failures: dict[str, str] = {}
    """For each probe that had a problem of its own, such as an expired credential, the reason."""


class _ProberRecords:
    """The records of one prober process.

    etcd writes are too numerous to keep as objects, so only the last ones are stored. The
    infrequent record types are kept in `by_type`.
    """

    def __init__(self, started_at: float) -> None:
        self.warm_up_end = started_at + WARM_UP
        self.overlaps_interval = False
        self.last_writes: dict[int, EtcdWrite] = {}
        """The last acknowledged write of each writer."""
        self.lost = 0
        self.by_type: dict[type, list[Any]] = {}

    def only[R: Record](self, kind: type[R]) -> list[R]:
        return self.by_type.get(kind, [])


class _WriteTimes:
    """Collects the `acks` and `sent` arguments of `write_gaps` from the prober's writes."""

    def __init__(self) -> None:
        self.acks, self.sent, self._failed = array("d"), array("d"), array("d")
        self._waiting_since = math.inf

    def add(self, write: EtcdWrite) -> None:
        self._waiting_since = min(self._waiting_since, write.at)
        if write.ok:
            self.acks.append(write.acked_at)
            self.sent.append(self._waiting_since)
            self._waiting_since = math.inf
        else:
            self._failed.append(write.at)

    def gaps(
        self, holes: Sequence[Interval], suspended: Sequence[Interval], end: float
    ) -> tuple[Interval, ...]:
        """Return the longest gaps, including an outage that began before the measurement, and one
        that had not ended at the Unix time `end`."""
        acks, sent = self.acks[:], self.sent[:]
        # A slow first write is no outage, because it also opens the connection. A failed one is.
        ignored = (*holes, *suspended)
        failed = (at for at in self._failed if not any(each.contains(at) for each in ignored))
        first_failure = min(failed, default=end)
        if first_failure < min(acks, default=end):
            acks.append(first_failure)
            sent.append(first_failure)
        if max(self._waiting_since, max(acks, default=end)) < end:
            acks.append(end)
            sent.append(self._waiting_since)
        return write_gaps(acks, holes, sent, suspended)


class _RecordAggregator:
    """Aggregates the records of all prober processes in a single pass."""

    def __init__(
        self,
        start: float,
        end: float,
        baseline: Interval | None,
        announced: Mapping[str, Sequence[Interval]],
    ) -> None:
        self.announced = announced
        self.start, self.end = start, end
        self.baseline = baseline or Interval(math.inf, -math.inf)
        self.probers: list[_ProberRecords] = []
        self.probes: dict[str, ProbeAggregator] = {}
        self.writes, self.writes_before = _WriteTimes(), _WriteTimes()
        self.failed = self.stalled = 0
        self.write_activity = ProbeActivity()
        self.delivered = self.missed = 0
        self.own_failures: dict[str, str] = {}
        self.lag: float | None = None

    def add(self, record: AnyRecord) -> None:
        if isinstance(record, Started) or not self.probers:
            self.probers.append(_ProberRecords(record.at))
        prober = self.probers[-1]
        inside = self.start <= record.at <= self.end
        prober.overlaps_interval = prober.overlaps_interval or inside
        match record:
            case Request():
                self._request(record, prober, inside)
            case EtcdWrite():
                self._write(record, prober, inside)
            case WatchSeen():
                if inside and record.missed:
                    self.missed += not self.is_announced("watch", record.at)
                elif inside:
                    self.delivered += 1
                    self.lag = max(self.lag or 0.0, record.lag_ms)
            case NotMeasured():
                if inside and not self.is_announced(record.probe, record.at):
                    self.own_failures.setdefault(record.probe, record.why)
            case _:
                prober.by_type.setdefault(type(record), []).append(record)

    def is_announced(self, probe: str, at: float) -> bool:
        return any(window.contains(at) for window in self.announced.get(probe, ()))

    def _request(self, r: Request, prober: _ProberRecords, inside: bool) -> None:
        if r.probe in INTERNAL_PROBES:
            return
        if r.probe not in self.probes:
            self.probes[r.probe] = ProbeAggregator(
                self.start, self.end, self.announced.get(r.probe, ())
            )
        if inside:
            self.probes[r.probe].add(r)
        if (
            max(self.baseline.start, prober.warm_up_end) <= r.at
            and r.at + r.ms / 1000 < self.baseline.end
        ):
            self.probes[r.probe].add_baseline(r)

    def _write(self, w: EtcdWrite, prober: _ProberRecords, inside: bool) -> None:
        if inside:
            self.writes.add(w)
            self.write_activity.add(w.at, w.ms)
            self.stalled += w.ms > STALL_MS
            self.failed += not (w.ok or self.is_announced("etcd", w.at))
        prober.lost += w.lost
        if w.ok:
            prober.last_writes[w.writer] = w
        if max(self.baseline.start, prober.warm_up_end) <= w.acked_at < self.baseline.end:
            self.writes_before.add(w)

    def all[R: Record](self, kind: type[R]) -> list[R]:
        """Return the records of one type from all prober processes."""
        return [record for prober in self.probers for record in prober.only(kind)]

    def within[R: Record](self, kind: type[R]) -> list[R]:
        """Return the records of one type that fall within the measured interval."""
        return [record for record in self.all(kind) if self.start <= record.at <= self.end]


def measure(
    records: Iterable[AnyRecord],
    start: float,
    end: float,
    baseline: Interval | None = None,
    announced: Mapping[str, Sequence[Interval]] | None = None,
) -> ProbeResults | None:
    """Compute the probe results for [start, end], or return None if the interval contains no
    records.

    `baseline` is the period before the run changed anything, which serves as the baseline.
    `announced` maps probe names to the periods of announced downtime. Failures, stalls and leader
    changes in these periods do not count against the targets. Lost writes always count.
    """
    aggregator = _RecordAggregator(start, end, baseline, announced or {})
    for record in records:
        aggregator.add(record)
    probers = [p for p in aggregator.probers if p.overlaps_interval]
    if not probers:
        return None
    ticks = sorted(aggregator.within(Tick), key=lambda t: t.at)
    holes = (
        *unmeasured_intervals([t.at for t in ticks], start, end),
        *_clock_rewinds(probers, start, end),
    )
    control = {int(t.at): max(t.control_ms, t.loop_ms) for t in ticks}
    control_latency = LatencyBuckets(start, end)
    for t in ticks:
        control_latency.add(t.at, max(t.control_ms, t.loop_ms))
    rates = {n: rate for p in probers for s in p.only(Started) for n, rate in s.probes.items()}
    for name, rate in rates.items():
        if rate and name != "etcd":
            aggregator.probes.setdefault(name, ProbeAggregator(start, end))
    probes = [
        requests.probe(name, control, holes, rates.get(name, 0.0))
        for name, requests in aggregator.probes.items()
    ]
    opened = aggregator.within(WatchOpened)
    watch = None
    if aggregator.delivered or aggregator.missed or opened:
        watch = WatchStats(
            delivered=aggregator.delivered,
            missed=aggregator.missed,
            worst_lag_ms=aggregator.lag,
            reopened=sum(o.how == "resume" for o in opened),
            relisted=sum(o.how == "relist" for o in opened),
        )
    return ProbeResults(
        start=start,
        end=end,
        gaps=holes,
        exited_cleanly=all(p.only(Stopped) for p in probers),
        probes=tuple(probe for probe in probes if probe.requests or rates.get(probe.name)),
        etcd=_etcd(aggregator, probers, holes, rates.get("etcd", 0.0)),
        watch=watch,
        control_worst_ms=max(control.values(), default=None),
        control_buckets=control_latency.buckets(),
        cpu_share=_cpu_share(probers),
        notes=tuple(dict.fromkeys(f"{n.probe}: {n.text}" for p in probers for n in p.only(Note))),
        own_failures=aggregator.own_failures,
        unreadable_lines=len(aggregator.within(Unreadable)),
    )


def _clock_rewinds(probers: Sequence[_ProberRecords], start: float, end: float) -> list[Interval]:
    """Return the intervals that occurred twice because the system clock was set back. Events in
    these intervals cannot be ordered."""
    return [
        Interval(max(b.at, start), min(a.at, end))
        for prober in probers
        for a, b in itertools.pairwise(prober.only(Tick))
        if b.at < min(a.at, end) and a.at > start
    ]


def _cpu_share(probers: Sequence[_ProberRecords]) -> float | None:
    ticks = [series for p in probers if len(series := p.only(Tick)) > 1]
    seconds = sum(series[-1].at - series[0].at for series in ticks)
    used = sum(series[-1].cpu - series[0].cpu for series in ticks)
    return round(used / seconds, 3) if seconds > 0 else None


def _etcd(
    aggregator: _RecordAggregator,
    probers: Sequence[_ProberRecords],
    holes: tuple[Interval, ...],
    rate: float,
) -> EtcdStats | None:
    start, end = aggregator.start, aggregator.end
    statuses = sorted((s for s in aggregator.all(MemberStatus) if s.at <= end), key=lambda s: s.at)
    if not aggregator.writes.acks and not aggregator.failed and not statuses:
        return None
    suspended = _suspensions(aggregator, lambda w: w.paused or w.near_quota)
    paused = _suspensions(aggregator, lambda w: w.paused)
    ignored = (*holes, *aggregator.announced.get("etcd", ()))
    gaps = aggregator.writes.gaps(ignored, suspended, aggregator.end)
    writers = [p for p in probers if p.last_writes]
    read_backs = [_read_back(p, aggregator.all(OrphanedWrites)) for p in writers]
    lost = sum(
        max([p.lost, *(b.lost for b in (*results, *p.only(ReadBack)))])
        for p, results in zip(writers, read_backs, strict=True)
    )
    successful = [[b for b in results if not b.error] for results in read_backs]
    names = {s.member_id: s.host for s in statuses}
    terms = leader_changes(statuses)
    before = [t for t in terms if t[0] < start]
    within = [t for t in terms if t[0] >= start]
    # If no leader was observed before the interval, the first observed leader is not a change.
    initial = [before[-1]] if before else within[:1]
    changes = within if before else within[1:]
    elections = sum(not aggregator.is_announced("etcd", at) for at, _, _ in changes)
    members = [m for m in aggregator.all(MemberSeen) if m.at <= end]
    # A member that rejects the prober seems to stay down after its restart.
    members = [m for m in members if f"member {m.host}" not in aggregator.own_failures]
    spans = down_intervals(members, start, end)
    last = {s.host: s.member_id for s in statuses}
    first = {s.host: s.member_id for s in reversed(statuses)}
    first |= {s.host: s.member_id for s in statuses if s.at <= start}
    return EtcdStats(
        acked=len(aggregator.writes.acks),
        failed=aggregator.failed,
        stalled=aggregator.stalled,
        idle_seconds=aggregator.write_activity.idle_seconds(start, end, (*holes, *paused), rate),
        lost=lost if lost or (successful and all(successful)) else None,
        read_back_from=min(map(len, successful), default=0),
        read_back_errors=tuple(
            f"{b.endpoint}: {b.error}" for results in read_backs for b in results if b.error
        ),
        worst_gap_ms=round(gaps[0].seconds * 1000, 1) if gaps else None,
        gaps=tuple(WriteGap(at=g.start, ms=round(g.seconds * 1000, 1)) for g in gaps),
        gap_before_ms=_gap_before(aggregator),
        leaders=tuple(
            Leader(at=max(at, start), member_id=member, host=names.get(member, ""), term=term)
            for at, member, term in initial + changes
        ),
        leader_changes=elections if initial else None,
        max_members_down=max_concurrently_down(spans) if members else None,
        down=tuple(
            MemberDowntime(host=host, at=i.start, seconds=round(i.seconds, 3))
            for host, intervals in sorted(spans.items())
            for i in intervals
        ),
        leaderless=tuple(
            MemberDowntime(host=host, at=i.start, seconds=round(i.seconds, 3))
            for host, intervals in leaderless_intervals([*members, *statuses], start, end).items()
            for i in intervals
            if i.seconds >= MIN_LEADERLESS_SECONDS
        ),
        ids_before=dict(sorted(first.items())),
        ids_after=dict(sorted(last.items())),
        ids_unchanged=(first == last) if statuses else None,
        hashes_equal=_hashes_equal([results for p in probers if (results := p.only(HashSeen))]),
    )


def _suspensions(
    aggregator: _RecordAggregator, applies: Callable[[Writing], bool]
) -> list[Interval]:
    """Return the intervals in which a prober had suspended its writes for a matching reason."""
    return [
        Interval(change.at, following.at)
        for prober in aggregator.probers
        for change, following in itertools.pairwise(
            [*prober.only(Writing), *prober.only(Tick)[-1:]]
        )
        if isinstance(change, Writing) and applies(change)
    ]


def _read_back(prober: _ProberRecords, orphaned: Sequence[OrphanedWrites]) -> Sequence[ReadBack]:
    """Return, for each etcd member, the result of verifying the last writes of one prober process.

    If that prober was killed, the result comes from a later one. A key that the later prober did
    not find may have expired, and is therefore not verified.
    """
    writes = prober.last_writes.values()
    last = max(writes, key=lambda w: w.at)
    if own := {b.endpoint: b for b in prober.only(ReadBack) if b.at >= last.at}:
        return list(own.values())
    expected = {f"{s.writes}/{w.writer}": w.version for s in prober.only(Started) for w in writes}
    revision = max(w.revision for w in writes)
    results = {}
    for seen in orphaned:
        if expected and seen.revision >= revision and expected.keys() <= seen.versions.keys():
            lost = prober.lost + sum(max(0, v - seen.versions[key]) for key, v in expected.items())
            results[seen.endpoint] = ReadBack(at=seen.at, endpoint=seen.endpoint, lost=lost)
    return list(results.values())


def _hashes_equal(hashes_by_prober: Sequence[Sequence[HashSeen]]) -> bool | None:
    """Return whether all etcd members had the same HashKV at every check, or None if the last check
    was inconclusive.

    Each prober hashes at a different revision, so only hashes from the same prober are compared.
    """
    results = [
        len({h.hash for h in hashes}) == 1
        if len({(h.error, h.compact_revision) for h in hashes}) == 1 and not hashes[0].error
        else None
        for hashes in hashes_by_prober
    ]
    return False if False in results else next(reversed(results), None)


def _gap_before(aggregator: _RecordAggregator) -> float | None:
    acks = aggregator.writes_before.acks
    if len(acks) < MIN_BASELINE_REQUESTS:
        return None
    unmeasured = unmeasured_intervals((t.at for t in aggregator.all(Tick)), min(acks), max(acks))
    gaps = write_gaps(acks, unmeasured, aggregator.writes_before.sent)
    return round(gaps[0].seconds * 1000, 1) if gaps else None
