"""Aggregate the requests of a probe, which is one stream of synthetic requests to one target.

Requests are aggregated as they are read, because twelve hours produce three million of them.
"""

from array import array
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain

import msgspec

from pawl.core.model.probe_records import (
    STALL_MS,
    Interval,
    Request,
    percentile,
    unmeasured_intervals,
)

BUCKETS = 240
"""Number of time buckets in the latency chart of a probe."""
MIN_BASELINE_REQUESTS = 10
"""Minimum number of requests before the run that is needed to compute a baseline latency."""
SLOW_MS = 2000.0
"""Latency in milliseconds above which a request counts as slow. This is twice the one-second
Retry-After that an API server normally returns while it shuts down."""
MAX_SAMPLES = 12
"""Number of sample requests to keep per probe: failed requests first, then the slowest."""
MIN_BASELINE_FAILURES = 5
"""Number of failed requests before the run at which a probe counts as already failing."""
MIN_OUTAGE_SECONDS = 2.0
"""Seconds for which requests must keep failing to count as an outage. Shorter failures only miss
the target for failed requests."""
HANG_MS = 5000.0
"""Added latency in milliseconds at which a successful request counts toward an outage. With their
default settings, the control plane's leader election clients time out after this long."""
OUTAGE_GAP_SECONDS = 3.0
"""Seconds without a failure that do not end an outage. If one server behind a load balancer fails,
only every second or third request does."""
IDLE_THRESHOLD = 30.0
"""Seconds without a request after which a probe counts as idle. Probes with a low request rate
get a longer threshold."""


class Bucket(msgspec.Struct, frozen=True, kw_only=True):
    """One time bucket of a latency chart: request and failure counts, and median and maximum
    latency."""

    at: float
    requests: int
    failed: int
    p50_ms: float
    worst_ms: float


class RequestSample(msgspec.Struct, frozen=True, kw_only=True):
    """A failed or slow probe request. `control_ms` is the longest delay inside the probing process
    itself at that time, which the cluster did not cause."""

    at: float
    op: str
    ms: float
    rules: tuple[str, ...]
    error: str
    control_ms: float | None


class ProbeBaseline(msgspec.Struct, frozen=True, kw_only=True):
    """The request statistics of a probe before the run changed anything, which serve as its
    baseline.

    `p90_ms` and `worst_ms` describe the successful requests, and are None if there were too few.
    """

    requests: int
    failed: int
    worst_ms: float | None
    p90_ms: float | None = None


class ProbeStats(msgspec.Struct, frozen=True, kw_only=True):
    """The request statistics of one probe during a run.

    Attributes:
        retried: Requests that succeeded only after a retry.
        over_threshold: Requests that took more than `SLOW_MS` longer than the baseline's p90.
        lost_seconds: Wall-clock seconds in which a request failed, outside announced downtime.
        idle_seconds: Seconds in which the prober was running but this probe sent no requests.
        before: The baseline, or None if there were too few requests before the run.
        announced_failures: The part of `failed` that occurred during announced downtime. The
            latency statistics exclude failed and delayed requests during that time.
        outages: The unannounced periods in which requests kept failing or hung, in whole seconds.
        announced_outages: The periods of announced downtime in which requests failed or waited.
    """

    name: str
    requests: int = 0
    failed: int = 0
    retried: int = 0
    stalled: int = 0
    over_threshold: int = 0
    lost_seconds: int = 0
    idle_seconds: float = 0.0
    p50_ms: float | None = None
    p99_ms: float | None = None
    worst_ms: float | None = None
    rules: dict[str, int] = {}
    slowest: tuple[RequestSample, ...] = ()
    errors: dict[str, int] = {}
    buckets: tuple[Bucket, ...] = ()
    before: ProbeBaseline | None = None
    announced_failures: int = 0
    outages: tuple[Interval, ...] = ()
    announced_outages: tuple[Interval, ...] = ()

    @property
    def was_already_failing(self) -> bool:
        """Return whether the failure rate was at least as high before the run."""
        return (
            self.before is not None
            and self.before.failed >= MIN_BASELINE_FAILURES
            and self.before.failed * self.requests >= self.failed * self.before.requests
        )


def merge_intervals(intervals: Iterable[Interval], gap: float = 0.0) -> tuple[Interval, ...]:
    """Merge intervals that are at most `gap` seconds apart, and return them oldest first."""
    merged: list[Interval] = []
    for each in sorted(intervals, key=lambda i: i.start):
        if merged and each.start <= merged[-1].end + gap:
            merged[-1] = Interval(merged[-1].start, max(merged[-1].end, each.end))
        else:
            merged.append(each)
    return tuple(merged)


class LatencyBuckets:
    """Collects request latencies into the time buckets of a chart."""

    def __init__(self, start: float, end: float) -> None:
        self._start, self._width = start, max((end - start) / BUCKETS, 1e-9)
        self._ms: dict[int, array[float]] = {}
        self._failed = Counter[int]()

    def add(self, at: float, ms: float, *, failed: bool = False) -> None:
        column = min(int((at - self._start) / self._width), BUCKETS - 1)
        if column not in self._ms:
            self._ms[column] = array("d")
        self._ms[column].append(ms)
        if failed:
            self._failed[column] += 1

    def all_ms(self) -> list[float]:
        return sorted(chain.from_iterable(self._ms.values()))

    def buckets(self) -> tuple[Bucket, ...]:
        return tuple(
            Bucket(
                at=round(self._start + column * self._width, 3),
                requests=len(ms),
                failed=self._failed[column],
                p50_ms=percentile(ms, 0.5) or 0.0,
                worst_ms=max(ms),
            )
            for column, ms in sorted(self._ms.items())
        )


class ProbeActivity:
    """Tracks the seconds in which a probe had a request in flight."""

    def __init__(self) -> None:
        self._seconds = set[int]()

    def add(self, at: float, ms: float) -> None:
        self._seconds.update(range(int(at), int(at + ms / 1000) + 1))

    def idle_seconds(
        self, start: float, end: float, holes: Sequence[Interval], rate: float
    ) -> float:
        """Return the number of seconds in which the probe sent no requests.

        This detects a crashed probe, which would otherwise report no failures.

        Args:
            start: The start of the period, in Unix time.
            end: The end of the period, in Unix time.
            holes: Intervals in which the whole prober was not running. They are not counted.
            rate: The expected requests per second, or 0 if unknown.
        """
        if not rate:
            return 0.0
        unmeasured = (range(int(h.start), int(h.end) + 1) for h in holes)
        accounted = self._seconds.union(*unmeasured)
        return sum(
            h.seconds
            for h in unmeasured_intervals(accounted, start, end, max(IDLE_THRESHOLD, 10 / rate))
        )


class ProbeAggregator:
    """Aggregates one probe's requests during the run (`start` to `end`) and before it."""

    def __init__(self, start: float, end: float, announced: Sequence[Interval] = ()) -> None:
        self._start, self._end = start, end
        self._announced, self._announced_failures = announced, 0
        self._announced_ms: list[float] = []
        self._announced_seconds = set[int]()
        self._buckets, self._activity = LatencyBuckets(start, end), ProbeActivity()
        self._stalled = self._failed = self._retried = 0
        self._failed_seconds = set[int]()
        self._hung_ms: dict[int, float] = {}
        self._rules, self._errors = Counter[str](), Counter[str]()
        self._samples: list[Request] = []
        self._baseline_failed = 0
        self._baseline_ms = array("d")

    def add(self, r: Request) -> None:
        self._buckets.add(r.at, r.ms, failed=bool(r.error))
        self._activity.add(r.at, r.ms)
        self._retried += r.ok and (r.tries > 1 or bool(r.rules))
        if r.rules:
            self._rules.update(r.rules)
        if (r.error or r.ms > SLOW_MS / 2) and any(w.contains(r.at) for w in self._announced):
            self._announced_ms.append(r.ms)
            self._announced_failures += bool(r.error)
            # A failed request may have waited for its timeout long after the recovery.
            until = r.at if r.error else r.at + r.ms / 1000
            self._announced_seconds.update(range(int(r.at), int(until) + 1))
        elif r.error:
            self._failed_seconds.add(int(r.at))
        elif r.ms > HANG_MS:
            self._hung_ms[int(r.at)] = max(r.ms, self._hung_ms.get(int(r.at), 0.0))
        if r.error:
            self._failed += 1
            self._errors[r.error] += 1
        if r.error or r.ms > STALL_MS:
            self._stalled += r.ms > STALL_MS
            self._samples.append(r)
            if len(self._samples) > 100 * MAX_SAMPLES:
                self._samples = self._slowest()

    def add_baseline(self, r: Request) -> None:
        """Add a probe request from before the run to the baseline for latency and failures."""
        if r.ok:
            self._baseline_ms.append(r.ms)
        else:
            self._baseline_failed += 1

    def probe(
        self, name: str, control: Mapping[int, float], holes: Sequence[Interval], rate: float
    ) -> ProbeStats:
        """Return the request statistics of the probe. `control` maps each second to the longest
        delay inside the probing process itself, in milliseconds."""
        times, before = self._buckets.all_ms(), self._baseline()
        usual_ms = (before and before.p90_ms) or 0.0
        for ms in sorted(self._announced_ms, reverse=True):
            del times[bisect_right(times, ms) - 1]
        interval = 1 / (rate or 1)
        announced = merge_intervals((Interval(s, s + 1) for s in self._announced_seconds), interval)
        return ProbeStats(
            name=name,
            requests=len(times) + len(self._announced_ms),
            announced_failures=self._announced_failures,
            outages=merge_intervals(self._outages(interval, usual_ms)),
            announced_outages=announced,
            failed=self._failed,
            retried=self._retried,
            stalled=self._stalled,
            over_threshold=len(times) - bisect_right(times, usual_ms + SLOW_MS),
            lost_seconds=len(self._failed_seconds),
            idle_seconds=self._activity.idle_seconds(self._start, self._end, holes, rate),
            p50_ms=percentile(times, 0.5),
            p99_ms=percentile(times, 0.99),
            worst_ms=max(times, default=None),
            rules=dict(self._rules),
            slowest=tuple(
                RequestSample(
                    at=r.at,
                    op=r.op,
                    ms=r.ms,
                    rules=r.rules,
                    error=r.error,
                    control_ms=_control_during(control, r.at, r.at + r.ms / 1000),
                )
                for r in self._slowest()
            ),
            errors=dict(self._errors.most_common(8)),
            buckets=self._buckets.buckets(),
            before=before,
        )

    def _outages(self, interval: float, usual_ms: float) -> Iterator[Interval]:
        """Yield the unannounced outages of a probe that sends every `interval` seconds.

        An outage lasts until the requests that hung during it receive their responses.
        """
        hung = {s: s + ms // 1000 for s, ms in self._hung_ms.items() if ms > usual_ms + HANG_MS}
        seconds = self._failed_seconds | hung.keys()
        failures = merge_intervals((Interval(s, s + 1) for s in seconds), interval)
        for span in merge_intervals(failures, OUTAGE_GAP_SECONDS):
            if sum(f.seconds for f in failures if span.contains(f.start)) > MIN_OUTAGE_SECONDS:
                ends = (end for second, end in hung.items() if span.contains(second))
                yield Interval(span.start, max([span.end, *ends]))

    def _slowest(self) -> list[Request]:
        return sorted(self._samples, key=lambda r: (r.ok, -r.ms))[:MAX_SAMPLES]

    def _baseline(self) -> ProbeBaseline | None:
        requests = len(self._baseline_ms) + self._baseline_failed
        if requests < MIN_BASELINE_REQUESTS:
            return None
        times = self._baseline_ms if len(self._baseline_ms) >= MIN_BASELINE_REQUESTS else ()
        return ProbeBaseline(
            requests=requests,
            failed=self._baseline_failed,
            worst_ms=max(times, default=None),
            p90_ms=percentile(times, 0.9),
        )


def _control_during(control: Mapping[int, float], start: float, end: float) -> float | None:
    """Return the longest delay inside the probing process itself between `start` and `end`, in
    milliseconds.

    A heartbeat is written at the end of the second that it covers, so one extra second is included.
    """
    return max((control[s] for s in range(int(start), int(end) + 2) if s in control), default=None)
