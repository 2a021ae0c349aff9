"""The service level indicators by which a run is evaluated, and their targets.

Latency is evaluated by a percentile and by a count of slow requests, never by a single maximum. The
limits are added to the latency before the run, so that a busy cluster is not blamed on the upgrade.
An indicator without data has `ok=None` and the value "not measured".
"""

from collections.abc import Iterator, Sequence

import msgspec
from msgspec.structs import replace

from pawl.core.model.durations import format_duration
from pawl.core.model.plural import counted
from pawl.core.model.probe_records import ENDPOINT_PROBE, Interval
from pawl.core.report.measured import EtcdStats, ProbeResults, WatchStats
from pawl.core.report.probe_stats import SLOW_MS, ProbeStats, merge_intervals

P99_MS = 1000.0
"""The Kubernetes API call latency SLO for single objects (kubernetes/community,
sig-scalability/slos/api_call_latency.md)."""
SLOW_REQUESTS = 5
"""The number of requests per probe that may be slower than `SLOW_MS` before the latency indicator
fails. This is 2.5 seconds of traffic at the default rate, so a stall is detected even if the run
is too long for it to affect the 99th percentile."""
WRITE_STALL_MS = 2000.0
"""The gap between acknowledged etcd writes, in milliseconds, above which the report counts a write
stall. It is twice etcd's default election timeout, which is longer than a leader change should
take."""
LONG_OUTAGE = 60.0
"""Downtime of an etcd member, in seconds, above which the report shows the duration next to the
number of members down."""
API_PROBES = {"api new": "new connections", "api reused": "reused connections"}
"""The names and labels of the probes that send API requests as a client would."""
WRITES_LOST, ETCD_CONSISTENCY = "acknowledged etcd writes lost", "etcd member ids and HashKV"


class Indicator(msgspec.Struct, frozen=True, kw_only=True):
    """One service level indicator of a run, compared with its target.

    `ok` is None if the result is inconclusive. `description` describes the result in words, such as
    "0 of 5,120 acknowledged etcd writes lost".
    """

    name: str
    value: str
    target: str
    ok: bool | None
    description: str
    is_measured: bool = True
    data_integrity: bool = False
    """Whether a failure means lost or inconsistent etcd data, which no operator can accept."""
    is_required: bool = False
    """Whether the run is not a success if the result is inconclusive."""

    @property
    def is_problem(self) -> bool:
        """Return whether the indicator gives the run a nonzero exit code."""
        return self.ok is False or (self.ok is None and self.is_required)


def _indicator(name: str, value: str, target: str, ok: bool | None, description: str) -> Indicator:
    if ok is None:
        value, description = "not measured", f"{name}: not measured"
    return Indicator(
        name=name,
        value=value,
        target=target,
        ok=ok,
        description=description,
        is_measured=ok is not None,
    )


def evaluate_indicators(
    measured: ProbeResults | None,
    *,
    unreverted_changes: int | None,
    etcd_rounds: int = 1,
    unwatched: Sequence[Interval] = (),
) -> tuple[Indicator, ...]:
    """Return all service level indicators of a run in the order that the report shows them,
    including those that were not measured.

    Args:
        measured: The prober's results, or None if it did not run.
        unreverted_changes: The number of temporary changes that pawl has not reverted, or None to
            omit that indicator.
        etcd_rounds: The number of times that the plan restarts each etcd member. Every round needs
            one leadership transfer.
        unwatched: The periods in which pawl was interrupted, and did not watch the applications.
    """
    probes = {probe.name: probe for probe in measured.probes} if measured else {}
    indicators = [
        *_own_failures(measured),
        _coverage(measured, unwatched),
        *_etcd((measured and measured.etcd) or EtcdStats(), etcd_rounds),
    ]
    route = "with failover" if ENDPOINT_PROBE in probes else "through the load balancer"
    for name, label in API_PROBES.items():
        probe = probes.pop(name, ProbeStats(name=name))
        label = f"API {route}, {label}"
        indicators += [_failed_requests(probe, label), _latency(probe, label)]
    indicators.append(_watch((measured and measured.watch) or WatchStats()))
    indicators += [_failed_requests(probe, name) for name, probe in sorted(probes.items())]
    if unreverted_changes is not None:
        ok = unreverted_changes == 0
        description = "all temporary changes were reverted"
        description = (
            description if ok else f"{counted(unreverted_changes, 'change', 'were')} not reverted"
        )
        indicators.append(
            _indicator("changes not reverted", str(unreverted_changes), "0", ok, description)
        )
    return tuple(indicators)


def _own_failures(measured: ProbeResults | None) -> Iterator[Indicator]:
    for probe, why in sorted(measured.own_failures.items()) if measured else ():
        figure = _indicator(f"probe {probe}", "", "measured", None, "")
        yield replace(figure, description=f"{figure.description} ({why.rstrip('.')})")


def _coverage(measured: ProbeResults | None, unwatched: Sequence[Interval]) -> Indicator:
    name, target = "time measured", "all of the run"
    if measured is None:
        return _indicator(name, "", target, None, "")
    total = max(measured.end - measured.start, 1e-9)
    spans = (Interval(max(s.start, measured.start), min(s.end, measured.end)) for s in unwatched)
    gaps = merge_intervals([*measured.gaps, *(span for span in spans if span.seconds > 0)])
    missing = sum(gap.seconds for gap in gaps)
    share = f"{int(100 * (1 - min(missing / total, 1)))} %"  # Round down: 100 % means no gaps.
    if missing:
        description = f"{format_duration(missing)} of {format_duration(total)} were not measured"
        if not measured.gaps:
            description += " by pawl, which was interrupted, but only by the prober"
        return Indicator(name=name, value=share, target=target, ok=None, description=description)
    if lines := measured.unreadable_lines:
        description = f"{counted(lines, 'line')} of the prober's output cannot be read"
        return Indicator(
            name=name, value=description, target=target, ok=None, description=description
        )
    return _indicator(
        name, share, target, True, f"the prober measured all {format_duration(total)} of the run"
    )


def _etcd(etcd: EtcdStats, rounds: int) -> Iterator[Indicator]:
    wrote = etcd.acked + etcd.failed > 0
    none_lost = etcd.acked > 0 and etcd.lost == 0 and not etcd.read_back_errors
    members = counted(etcd.read_back_from, "member")
    lost = _indicator(
        WRITES_LOST,
        f"{etcd.lost} of {etcd.acked:,}",
        "0",
        False if etcd.lost else none_lost or None,
        f"{etcd.lost} of {etcd.acked:,} {WRITES_LOST} (checked on {members})",
    )
    yield replace(lost, data_integrity=True)
    name = "etcd writes failed by their deadline"
    ok = etcd.failed == 0 if wrote else None
    yield _inconclusive_if_idle(
        _indicator(name, str(etcd.failed), "0", ok, f"{name}: {etcd.failed}"), etcd.idle_seconds
    )
    yield _write_stalls(etcd)
    changes = etcd.leader_changes
    description = f"etcd's leader changed {'once' if changes == 1 else f'{changes} times'}"
    yield _at_most(rounds, "etcd leader changes", changes, description)
    description = (
        f"at most {counted(etcd.max_members_down or 0, 'etcd member', 'were')} down at once"
    )
    down = _at_most(1, "etcd members down at once", etcd.max_members_down, description)
    longest = max((outage.seconds for outage in etcd.down), default=0.0)
    if longest >= LONG_OUTAGE:
        down = replace(down, value=f"{down.value}, for up to {format_duration(longest)}")
    yield down
    known = etcd.ids_unchanged is not None and etcd.hashes_equal is not None
    same = bool(etcd.ids_unchanged and etcd.hashes_equal)
    consistency = _indicator(
        ETCD_CONSISTENCY,
        "unchanged, equal" if same else "differ",
        "unchanged, equal",
        same if known else None,
        "member ids are unchanged and HashKV is equal on all members"
        if same
        else "member ids changed, or HashKV differs between members",
    )
    yield replace(consistency, data_integrity=True)


def _at_most(limit: int, name: str, count: int | None, description: str) -> Indicator:
    return _indicator(
        name, str(count), f"≤ {limit}", None if count is None else count <= limit, description
    )


def _watch(watch: WatchStats) -> Indicator:
    events = watch.delivered + watch.missed
    value = f"{watch.missed} of {events:,}"
    ok = watch.missed == 0 if events else None
    return _indicator("watch events missed", value, "0", ok, f"{value} watch events missed")


def _failed_requests(probe: ProbeStats, label: str) -> Indicator:
    """Return the service level indicator for the failed requests of a synthetic probe. It is
    inconclusive if the failure rate was at least as high before the run."""
    failed = probe.failed - probe.announced_failures
    value, name = f"{failed} of {probe.requests:,}", f"{label}: requests failed"
    baseline = probe.before
    if baseline and probe.was_already_failing:
        baseline_text = f"before the run {baseline.failed} of {baseline.requests:,}"
        description = f"{label}: {value} requests failed, {baseline_text}"
        return Indicator(
            name=name,
            value=f"{value}, {baseline_text}",
            target="0",
            ok=None,
            description=description,
        )
    during = f" during {probe.lost_seconds} s" if failed else ""
    if probe.announced_failures:
        during += f" (excluding {probe.announced_failures:,} that failed in announced downtime)"
    result = _indicator(
        name,
        f"{value}{during}; {probe.retried:,} retried",
        "0",
        failed == 0 if probe.requests else None,
        f"{label}: {value} requests failed",
    )
    return _inconclusive_if_idle(result, probe.idle_seconds)


def _inconclusive_if_idle(figure: Indicator, idle_seconds: float) -> Indicator:
    """Mark a passing service level indicator as inconclusive if its probe sent no requests for
    `idle_seconds` seconds, because an idle probe cannot detect failures."""
    if not figure.ok or not idle_seconds:
        return figure
    suffix = f", but nothing was sent for {idle_seconds:.0f} s"
    return replace(
        figure, ok=None, value=figure.value + suffix, description=figure.description + suffix
    )


def _latency(probe: ProbeStats, label: str) -> Indicator:
    """Evaluate a probe's 99th percentile latency and its number of slow requests, against limits
    that allow for its latency before the run."""
    baseline = (probe.before and probe.before.p90_ms) or 0.0
    limit, threshold = P99_MS + baseline, f"{(SLOW_MS + baseline) / 1000:.1f} s"
    target = f"p99 ≤ {limit:,.0f} ms, ≤ {SLOW_REQUESTS} over {threshold}"
    p99 = probe.p99_ms or 0.0
    value = f"p99 {p99:,.0f} ms, {probe.over_threshold:,} over {threshold}"
    ok = p99 <= limit and probe.over_threshold <= SLOW_REQUESTS if probe.requests else None
    description = (
        f"{label}: the 99th percentile was {p99:,.0f} ms, and "
        f"{counted(probe.over_threshold, 'request')} took longer than {threshold}"
    )
    return _indicator(f"{label}: latency", value, target, ok, description)


def _write_stalls(etcd: EtcdStats) -> Indicator:
    """Count the long intervals in which etcd acknowledged no write.

    The result is inconclusive if such an interval also occurred before the run.
    """
    name, limit = "etcd write stalls", f"{WRITE_STALL_MS / 1000:.0f} s"
    stalls = sum(gap.ms > WRITE_STALL_MS for gap in etcd.gaps)
    longest = f"longest {etcd.worst_gap_ms or 0.0:,.0f} ms"
    value = f"{stalls} over {limit} ({longest})"
    description = f"etcd writes stalled {counted(stalls, 'time')} for more than {limit} ({longest})"
    if stalls and (etcd.gap_before_ms or 0.0) > WRITE_STALL_MS:
        suffix = ", as before the run"
        return Indicator(
            name=name, value=value + suffix, target="0", ok=None, description=description + suffix
        )
    return _indicator(
        name, value, "0", None if etcd.worst_gap_ms is None else not stalls, description
    )
