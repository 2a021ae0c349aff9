"""The figures by which a run is evaluated, with their targets.

Latency is evaluated by a percentile and by a count of slow requests, never by a single maximum. The
limits are added to the latency before the run, so that a busy cluster is not blamed on the upgrade.
A figure without data has `ok=None` and the value "not measured".
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from pawl.model.durations import duration
from pawl.model.plural import counted
from pawl.report.lanes import SLOW_MS, Lane
from pawl.report.measured import EtcdFigures, Measured, WatchFigures

P99_MS = 1000.0
"""The Kubernetes API call latency SLO for single objects (kubernetes/community,
sig-scalability/slos/api_call_latency.md)."""
SLOW_REQUESTS = 5
"""Requests per lane that may exceed `SLOW_MS`. This is half a second of traffic at the default
rate, so a stall is detected even if the run is too long for it to affect the 99th percentile."""
WRITE_STALL_MS = 2000.0
"""Twice etcd's default election timeout: longer than a leader change should take."""
LONG_OUTAGE = 60.0
"""Seconds from which the downtime of an etcd member is shown next to the number of members down."""
SEVERAL = 5
"""Failed requests before the run from which a lane counts as one that fails by itself."""
LOST, DIFFERS = "acknowledged etcd writes lost", "etcd member ids and HashKV"
DATA = (LOST, DIFFERS)
"""Figures that tell of lost or differing data."""
NOT_THE_SAME = "member ids changed, or HashKV differs between members"


class Figure(msgspec.Struct, frozen=True, kw_only=True):
    """One judged figure. `said` is the whole of it as a clause ("0 of 5,120 ... lost")."""

    name: str
    value: str
    target: str
    ok: bool | None
    said: str


def tells_of_data(said: str) -> bool:
    """Return whether a figure with this clause has missed its target because data were lost or
    differ: nobody can accept that."""
    return LOST in said or NOT_THE_SAME in said


def _figure(name: str, value: str, target: str, ok: bool | None, said: str) -> Figure:
    if ok is None:
        value, said = "not measured", f"{name}: not measured"
    return Figure(name=name, value=value, target=target, ok=ok, said=said)


def figures_of(measured: Measured | None, *, ledger_open: int | None) -> tuple[Figure, ...]:
    """Return all figures, the judged and the unmeasured alike, in the order of the report.
    `ledger_open`: how much pawl has not given back; None where it has changed nothing itself."""
    lanes = {lane.name: lane for lane in measured.lanes} if measured else {}
    found = [_coverage(measured), *_etcd((measured and measured.etcd) or EtcdFigures())]
    for name, label in (("api new", "new connections"), ("api reused", "kept connections")):
        lane = lanes.pop(name, Lane(name=name))
        label = f"API through the balancer, {label}"
        found += [_failed(lane, label), _latency(lane, label)]
    found.append(_watch((measured and measured.watch) or WatchFigures()))
    found += [_failed(lane, name) for name, lane in sorted(lanes.items())]
    if ledger_open is not None:
        ok = ledger_open == 0
        said = "everything that pawl changed for a while was given back"
        said = said if ok else f"{counted(ledger_open, 'change', 'were')} not given back"
        found.append(_figure("changes not given back", str(ledger_open), "0", ok, said))
    return tuple(found)


def _coverage(measured: Measured | None) -> Figure:
    name, target = "time measured", "all of the run"
    if measured is None:
        return _figure(name, "", target, None, "")
    total = max(measured.end - measured.start, 1e-9)
    missing = sum(h.seconds for h in measured.holes)
    share = f"{int(100 * (1 - min(missing / total, 1)))} %"  # 100 only of the whole
    if missing:
        said = f"{duration(missing)} of {duration(total)} were not measured"
        return Figure(name=name, value=share, target=target, ok=None, said=said)
    if lines := measured.unreadable_lines:
        said = f"{counted(lines, 'line')} of what the prober wrote cannot be read"
        return Figure(name=name, value=said, target=target, ok=None, said=said)
    return _figure(
        name, share, target, True, f"the prober measured all {duration(total)} of the run"
    )


def _etcd(etcd: EtcdFigures) -> Iterator[Figure]:
    wrote = etcd.acked + etcd.failed > 0
    kept = etcd.acked > 0 and etcd.lost == 0 and not etcd.read_back_errors
    yield _figure(
        LOST,
        f"{etcd.lost} of {etcd.acked:,}",
        "0",
        False if etcd.lost else kept or None,
        f"{etcd.lost} of {etcd.acked:,} acknowledged etcd writes lost, read back from "
        f"{etcd.read_back_from} members",
    )
    name = "etcd writes failed by their deadline"
    ok = etcd.failed == 0 if wrote else None
    yield _whole(_figure(name, str(etcd.failed), "0", ok, f"{etcd.failed} {name}"), etcd.unasked)
    yield _write_stalls(etcd)
    changes = etcd.leader_changes
    said = f"etcd's leader changed {'once' if changes == 1 else f'{changes} times'}"
    yield _at_most_one("etcd leader changes", changes, said)
    said = f"at most {counted(etcd.most_down or 0, 'etcd member', 'were')} down at once"
    down = _at_most_one("etcd members down at once", etcd.most_down, said)
    longest = max((outage.seconds for outage in etcd.down), default=0.0)
    if longest >= LONG_OUTAGE:
        down = replace(down, value=f"{down.value}, for up to {duration(longest)}")
    yield down
    known = etcd.ids_unchanged is not None and etcd.hashes_equal is not None
    same = bool(etcd.ids_unchanged and etcd.hashes_equal)
    yield _figure(
        DIFFERS,
        "unchanged, equal" if same else "differ",
        "unchanged, equal",
        same if known else None,
        "member ids are unchanged and HashKV is equal on all members" if same else NOT_THE_SAME,
    )


def _at_most_one(name: str, count: int | None, said: str) -> Figure:
    return _figure(name, str(count), "≤ 1", None if count is None else count <= 1, said)


def _watch(watch: WatchFigures) -> Figure:
    events = watch.delivered + watch.missed
    value = f"{watch.missed} of {events:,}"
    ok = watch.missed == 0 if events else None
    return _figure("watch events missed", value, "0", ok, f"{value} watch events missed")


def _failed(lane: Lane, label: str) -> Figure:
    """Return how many requests failed; undecided where no fewer of them did before the run."""
    value, name = f"{lane.failed} of {lane.requests:,}", f"{label}: requests failed"
    b = lane.before
    if b and b.failed >= SEVERAL and b.failed * lane.requests >= lane.failed * b.requests:
        was = f"before the run {b.failed} of {b.requests:,}"
        said = f"{label}: {value} requests failed, {was}"
        return Figure(name=name, value=f"{value}, {was}", target="0", ok=None, said=said)
    during = f" during {lane.lost_seconds} s" if lane.failed else ""
    made = _figure(
        name,
        f"{value}{during}; {lane.retried:,} retried",
        "0",
        lane.failed == 0 if lane.requests else None,
        f"{label}: {value} requests failed",
    )
    return _whole(made, lane.unasked)


def _whole(figure: Figure, unasked: float) -> Figure:
    """Return the figure as undecided if nothing was sent for `unasked` seconds: who asks nothing
    sees nothing fail."""
    if not figure.ok or not unasked:
        return figure
    more = f", but nothing was sent for {unasked:.0f} s"
    return replace(figure, ok=None, value=figure.value + more, said=figure.said + more)


def _latency(lane: Lane, label: str) -> Figure:
    """Evaluate the 99th percentile and the number of slow requests against the baseline."""
    baseline = (lane.before and lane.before.p90_ms) or 0.0
    limit, threshold = P99_MS + baseline, f"{(SLOW_MS + baseline) / 1000:.1f} s"
    target = f"p99 ≤ {limit:,.0f} ms, ≤ {SLOW_REQUESTS} over {threshold}"
    p99 = lane.p99_ms or 0.0
    value = f"p99 {p99:,.0f} ms, {lane.over_threshold:,} over {threshold}"
    ok = p99 <= limit and lane.over_threshold <= SLOW_REQUESTS if lane.requests else None
    said = (
        f"{label}: the 99th percentile was {p99:,.0f} ms, and "
        f"{counted(lane.over_threshold, 'request')} took longer than {threshold}"
    )
    return _figure(f"{label}: latency", value, target, ok, said)


def _write_stalls(etcd: EtcdFigures) -> Figure:
    """Count the long intervals without an acknowledged write.

    The result is undecided if such an interval also occurred before the run.
    """
    name, limit = "etcd write stalls", f"{WRITE_STALL_MS / 1000:.0f} s"
    stalls = sum(gap.ms > WRITE_STALL_MS for gap in etcd.gaps)
    longest = f"longest {etcd.worst_gap_ms or 0.0:,.0f} ms"
    value = f"{stalls} over {limit} ({longest})"
    said = f"etcd acknowledged no write for more than {limit} {counted(stalls, 'time')} ({longest})"
    if stalls and (etcd.gap_before_ms or 0.0) > WRITE_STALL_MS:
        also = ", as before the run"
        return Figure(name=name, value=value + also, target="0", ok=None, said=said + also)
    return _figure(name, value, "0", None if etcd.worst_gap_ms is None else not stalls, said)
