"""The output format of the prober, which sends synthetic traffic during an upgrade (one JSON record
per line), and statistics over its records.

A record is a JSON array whose first element is its type tag, because at up to 200 records per
second field names would take up most of the file. Times are Unix times and durations are
milliseconds. Records are written in order of completion, not in order of `at`.

The prober writes a `Tick` every second as a heartbeat. A second without a tick was *not measured*,
and a report must never show it as free of errors.
"""

import heapq
import itertools
import math
from collections.abc import Iterable, Iterator, Sequence

import msgspec

FORMAT = 2
ENDPOINT_PROBE = "api endpoint"
"""The probe that uses only `api.endpoint`. It runs if the other API probes fail over."""
STALL_MS = 100.0
"""Latency in milliseconds above which a request counts as stalled."""

MAX_WRITE_GAPS = 40
"""The number of gaps between the prober's acknowledged etcd writes that a report shows, longest
first."""


class Record(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag_field="k", gc=False):
    """Base class of prober records. Garbage collector tracking is disabled because there are
    300,000 records per hour."""

    at: float


class Started(Record, frozen=True, kw_only=True, tag="start"):
    """The first record in a prober file: the prober's identity and the requests per second of each
    probe."""

    cluster: str
    pid: int
    version: str
    probes: dict[str, float]
    format: int = FORMAT
    writes: str = ""
    """The identifier in the names of the etcd keys that this prober writes."""


class Request(Record, frozen=True, kw_only=True, tag="r"):
    """One probe request, as the client experienced it.

    `ms` is the time from the first attempt to the final response. `status` is the final HTTP
    status, or 0 if there was no response. `rules` lists the retry rules that were applied, in
    order. `error` is empty if the request succeeded.
    """

    probe: str
    op: str
    ms: float
    status: int
    tries: int = 1
    rules: tuple[str, ...] = ()
    error: str = ""
    target: str = ""

    @property
    def ok(self) -> bool:
        return not self.error


class EtcdWrite(Record, frozen=True, kw_only=True, tag="w"):
    """One probe write to etcd.

    `revision` is the revision that etcd acknowledged, or 0. `version` counts the writes to the
    writer's key. `lost` is the number of earlier acknowledged writes that this one found missing.
    """

    writer: int
    version: int
    ms: float
    revision: int
    endpoint: str
    tries: int = 1
    rules: tuple[str, ...] = ()
    error: str = ""
    lost: int = 0

    @property
    def ok(self) -> bool:
        return not self.error

    @property
    def acked_at(self) -> float:
        return self.at + self.ms / 1000.0


class MemberSeen(Record, frozen=True, kw_only=True, tag="m"):
    """The prober observed that an etcd member went down or came up. `term` and `revision` are from
    the member's latest response, or 0."""

    host: str
    up: bool
    why: str = ""
    term: int = 0
    revision: int = 0


class MemberStatus(Record, frozen=True, kw_only=True, tag="s"):
    """The status that an etcd member reports. It is recorded at startup and whenever a field
    changes."""

    host: str
    member_id: str
    version: str
    leader_id: str
    term: int


class WatchSeen(Record, frozen=True, kw_only=True, tag="v"):
    """A record of whether the Kubernetes watch event for one of the prober's writes was delivered
    or missed its deadline."""

    name: str
    version: str
    lag_ms: float
    missed: bool = False


class WatchOpened(Record, frozen=True, kw_only=True, tag="o"):
    """A record that the prober opened its Kubernetes watch. `how` is "list", "resume" (from the
    last resourceVersion) or "relist" (after HTTP 410)."""

    how: str
    why: str = ""


class Tick(Record, frozen=True, kw_only=True, tag="t"):
    """The prober's heartbeat, written once per second.

    It contains the slowest round trip to the prober's own loopback echo server (the control probe),
    the longest event loop delay, and the CPU seconds that the prober has used so far.
    """

    control_ms: float
    loop_ms: float
    cpu: float


class ReadBack(Record, frozen=True, kw_only=True, tag="b"):
    """The result of verifying a prober's keys on one etcd member when the prober stops writing.
    `lost` includes the losses that its writes have already found."""

    endpoint: str
    lost: int
    error: str = ""


class OrphanedWrites(Record, frozen=True, kw_only=True, tag="l"):
    """The probe keys that one etcd member had at `revision`, when a prober started.

    `versions` maps "WRITES/WRITER" to the key's version, where WRITES is from a `Started` record.
    """

    endpoint: str
    revision: int
    versions: dict[str, int]


class Writing(Record, frozen=True, kw_only=True, tag="p"):
    """The prober has suspended its writes for these reasons, or resumed them if both are false."""

    paused: bool
    near_quota: bool


class HashSeen(Record, frozen=True, kw_only=True, tag="h"):
    """The final HashKV of one etcd member. All members are hashed at the same revision, through the
    gRPC gateway of etcd 3.5.10 or later."""

    endpoint: str
    member_id: str
    revision: int
    compact_revision: int
    hash: int
    error: str = ""


class Note(Record, frozen=True, kw_only=True, tag="n"):
    """A caveat about the measurement, which is shown in the report."""

    probe: str
    text: str


class NotMeasured(Record, frozen=True, kw_only=True, tag="x"):
    """A request has no result because of a problem of the prober, such as an expired credential."""

    probe: str
    why: str


class Stopped(Record, frozen=True, kw_only=True, tag="stop"):
    """The last record in a prober file. If it is missing, the prober did not exit cleanly."""

    why: str


class Unreadable(Record, frozen=True, kw_only=True, tag="?"):
    """A placeholder for a line that cannot be decoded, such as a partial write by a killed prober.
    `at` is the time of the preceding record."""


AnyRecord = (
    Started
    | Request
    | EtcdWrite
    | MemberSeen
    | MemberStatus
    | WatchSeen
    | WatchOpened
    | Tick
    | ReadBack
    | OrphanedWrites
    | Writing
    | HashSeen
    | Note
    | NotMeasured
    | Stopped
    | Unreadable
)

_decoder = msgspec.json.Decoder(AnyRecord)


def parse(lines: Iterable[bytes]) -> Iterator[AnyRecord]:
    """Decode prober records lazily, because twelve hours of records would need gigabytes of
    memory."""
    at = 0.0
    for line in lines:
        if not line.strip():
            continue
        try:
            record = _decoder.decode(line)
        except msgspec.DecodeError:
            record = Unreadable(at=at)
        at = record.at
        yield record


def percentile(values: Sequence[float], share: float) -> float | None:
    """Return the nearest-rank percentile; None if there are no values."""
    if not values:
        return None
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, max(0, int(share * len(ordered) + 0.999999) - 1))]


class Interval(msgspec.Struct, frozen=True):
    """A time interval from `start` to `end`, in Unix time."""

    start: float
    end: float

    @property
    def seconds(self) -> float:
        return self.end - self.start

    def contains(self, at: float) -> bool:
        return self.start <= at <= self.end

    def overlaps(self, other: Interval) -> bool:
        return self.start <= other.end and other.start <= self.end


def unmeasured_intervals(
    ticks: Iterable[float], start: float, end: float, slack: float = 3.0
) -> tuple[Interval, ...]:
    """Return the intervals within [start, end] that were not measured, because the prober wrote no
    heartbeat for more than `slack` seconds."""
    if end <= start:
        return ()
    holes: list[Interval] = []
    last = start
    inside = sorted(t for t in ticks if start - slack <= t <= end + slack)
    for tick in [*inside, None]:
        moment = end if tick is None else tick
        if moment - last > slack:
            holes.append(Interval(max(last, start), min(moment, end)))
        last = max(last, moment)
    return tuple(holes)


def write_gaps(
    acks: Sequence[float],
    holes: Sequence[Interval] = (),
    sent: Sequence[float] = (),
    suspended: Sequence[Interval] = (),
) -> tuple[Interval, ...]:
    """Return the longest gaps between acknowledged etcd writes, longest first.

    A gap that overlaps a pause of the prober (`holes`) is ignored, because it may not be caused by
    etcd. `sent` has, for each of `acks`, the time since which a write had been waiting. A gap
    starts no earlier, so that a low write rate is not mistaken for a stall. A gap is
    split around the intervals in which the prober had `suspended` its writes, because an outage
    of etcd can be the reason for that.
    """
    writes = sorted(itertools.zip_longest(acks, sent, fillvalue=-math.inf))
    pauses = sorted(suspended, key=lambda pause: pause.start)

    def candidates() -> Iterator[tuple[float, float]]:
        # A write that is acknowledged after a gap was also waiting during it. When an outage ends,
        # several writes complete at once, in any order.
        since = math.inf
        for (end, waiting), (start, _) in itertools.pairwise(reversed(writes)):
            since = min(since, waiting)
            if any(h.start < end and start < h.end for h in holes):
                continue
            begin = max(start, since)
            for pause in pauses:
                if pause.start < end and begin < pause.end:
                    if begin < pause.start:
                        yield begin, pause.start
                    begin = pause.end
            if begin <= end:
                yield begin, end

    longest = heapq.nlargest(MAX_WRITE_GAPS, candidates(), key=lambda g: (g[1] - g[0], -g[0]))
    return tuple(Interval(*gap) for gap in longest)


def down_intervals(
    observations: Sequence[MemberSeen], start: float, end: float
) -> dict[str, tuple[Interval, ...]]:
    """Return the downtime intervals of each etcd host within [start, end]. Hosts that were never
    observed are omitted."""
    result: dict[str, list[Interval]] = {}
    since: dict[str, float | None] = {}
    for record in sorted(observations, key=lambda r: r.at):
        spans = result.setdefault(record.host, [])
        open_since = since.get(record.host)
        if record.up and open_since is not None:
            spans.append(Interval(open_since, record.at))
            since[record.host] = None
        elif not record.up and open_since is None:
            since[record.host] = record.at
    for host, open_since in since.items():
        if open_since is not None:
            result[host].append(Interval(open_since, max(end, open_since)))
    return {
        host: tuple(
            Interval(max(s.start, start), min(s.end, end))
            for s in spans
            if s.start < end and s.end > start
        )
        for host, spans in result.items()
    }


def leaderless_intervals(
    records: Iterable[MemberSeen | MemberStatus], start: float, end: float
) -> dict[str, tuple[Interval, ...]]:
    """Return, by host, the intervals within [start, end] in which an etcd member responded but had
    no leader."""
    is_up: dict[str, bool] = {}
    leaders: dict[str, str] = {}
    changes = []
    for record in sorted(records, key=lambda r: r.at):
        if isinstance(record, MemberSeen):
            is_up[record.host] = record.up
        else:
            leaders[record.host] = record.leader_id
        is_leaderless = is_up.get(record.host) and leaders.get(record.host) == "0"
        changes.append(MemberSeen(at=record.at, host=record.host, up=not is_leaderless))
    return down_intervals(changes, start, end)


def max_concurrently_down(spans: dict[str, tuple[Interval, ...]]) -> int:
    """Return the highest number of hosts that were down at the same time."""
    edges = sorted(
        [(i.start, 1) for intervals in spans.values() for i in intervals]
        + [(i.end, -1) for intervals in spans.values() for i in intervals]
    )
    worst = now = 0
    for _, change in edges:
        now += change
        worst = max(worst, now)
    return worst


def leader_changes(statuses: Sequence[MemberStatus]) -> tuple[tuple[float, str, int], ...]:
    """Return (time, leader ID, term) for each Raft term, including the first.

    A term that several etcd members report is counted once, at the time when it was first observed.
    """
    first: dict[int, tuple[float, str]] = {}
    for s in statuses:
        if s.leader_id in ("", "0"):
            continue
        if s.term not in first or s.at < first[s.term][0]:
            first[s.term] = (s.at, s.leader_id)
    return tuple((at, leader, term) for term, (at, leader) in sorted(first.items()))
