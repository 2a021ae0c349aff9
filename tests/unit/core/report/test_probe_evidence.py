"""Statistics over prober records. Missing measurements must never be reported as zero."""

from collections.abc import Sequence
from itertools import permutations
from pathlib import Path

import msgspec
import pytest

from pawl.core.model import probe_records as ev
from pawl.core.report.indicators import WRITES_LOST, Indicator, evaluate_indicators
from pawl.core.report.measured import measure
from pawl.core.report.probe_stats import ProbeAggregator
from pawl.core.verify.prober.process import ProberProcess


def worst_gap_ms(writes, ticks) -> float | None:
    """Measure nine seconds of writes, each given as (time, milliseconds, error)."""
    records: list[ev.AnyRecord] = [
        ev.EtcdWrite(at=at, writer=0, version=1, ms=ms, revision=1, endpoint="e", error=error)
        for at, ms, error in writes
    ]
    records += (ev.Tick(at=at, control_ms=1, loop_ms=1, cpu=0) for at in ticks)
    return measure(records, 0, 9).etcd.worst_gap_ms


def test_truncated_last_line_is_counted_and_the_rest_is_read() -> None:
    line = msgspec.json.encode(ev.Tick(at=1.0, control_ms=1, loop_ms=1, cpu=0.1))
    record, truncated = ev.parse([line, line[:9]])
    assert record.at == 1.0
    assert truncated == ev.Unreadable(at=1.0)


def test_silent_prober_leaves_an_unmeasured_interval() -> None:
    ticks = [1.0, 2.0, 3.0, 20.0, 21.0]
    assert ev.unmeasured_intervals(ticks, 1.0, 21.0) == (ev.Interval(3.0, 20.0),)
    assert ev.unmeasured_intervals([], 0.0, 60.0) == (ev.Interval(0.0, 60.0),)


def test_write_gap_across_an_unmeasured_interval_is_ignored() -> None:
    gaps = ev.write_gaps([1.0, 1.1, 9.0, 9.3], (ev.Interval(2.0, 8.0),))
    assert round(gaps[0].seconds, 3) == 0.3


@pytest.mark.parametrize(
    ("writes", "gap_ms"),
    [
        pytest.param([(5, 20, "")], 20, id="low rate"),
        pytest.param([(4, 1000, ""), (2, 3500, "")], 3000, id="a later write completes first"),
        pytest.param([(2, 4000, "timeout"), (7, 20, "")], 5020, id="failed write"),
        pytest.param([(2, 4000, "timeout")], 7000, id="an outage that has not ended"),
        *(
            pytest.param([(2, 4000, "timeout"), *order], 5500, id=f"end of an outage {n}")
            for n, order in enumerate(permutations([(6, 1502, ""), (7, 500, ""), (7, 501, "")]))
        ),
    ],
)
def test_write_gap_starts_when_a_write_is_waiting(
    writes: list[tuple[int, int, str]], gap_ms: int
) -> None:
    assert worst_gap_ms([(1, 20, ""), *writes], range(9)) == gap_ms


@pytest.mark.parametrize("first_tick", [0, 4], ids=["prober running", "prober starts late"])
@pytest.mark.parametrize(
    ("writes", "gap_ms"),
    [
        pytest.param([(5, 1000, "timeout"), (7, 500, "")], 2500, id="ends"),
        pytest.param([(5, 1000, "timeout"), (7, 1000, "timeout")], 4000, id="does not end"),
        pytest.param([(5, 3000, ""), (8, 20, "")], 20, id="slow connection"),
        pytest.param([(5.1, 20, ""), (5, 3000, "timeout"), (5.2, 20, "")], 120, id="one member"),
    ],
)
def test_outage_at_the_start_of_the_measurement_is_a_write_gap(writes, gap_ms, first_tick) -> None:
    unmeasured = [(3.5, 1000, "timeout")] if first_tick and writes[0][2] else []
    assert worst_gap_ms([*unmeasured, *writes], range(first_tick, 9)) == gap_ms


def test_consecutive_member_outages_are_not_concurrent() -> None:
    seen = [
        ev.MemberSeen(at=1, host="a", up=False),
        ev.MemberSeen(at=2, host="a", up=True),
        ev.MemberSeen(at=2, host="b", up=False),
        ev.MemberSeen(at=3, host="b", up=True),
    ]
    assert ev.max_concurrently_down(ev.down_intervals(seen, 0, 10)) == 1
    overlapping = [*seen[:1], ev.MemberSeen(at=1.5, host="b", up=False)]
    assert ev.max_concurrently_down(ev.down_intervals(overlapping, 0, 10)) == 2


def test_term_is_one_leader_change_however_many_members_report_it() -> None:
    def status(at: float, host: str, leader: str, term: int) -> ev.MemberStatus:
        return ev.MemberStatus(
            at=at, host=host, member_id=host, version="3.5.33", leader_id=leader, term=term
        )

    statuses = [status(1, "a", "a", 2), status(1, "b", "a", 2), status(5, "b", "b", 3)]
    statuses += [status(5.1, "a", "0", 3), status(5.2, "a", "b", 3)]
    assert [t[1:] for t in ev.leader_changes(statuses)] == [("a", 2), ("b", 3)]


def test_lost_writes_are_unknown_without_a_read_back() -> None:
    write = ev.EtcdWrite(at=1.0, writer=0, version=0, ms=2.0, revision=7, endpoint="e")
    measured = measure([write], 0.0, 2.0)
    assert measured is not None
    assert measured.etcd is not None
    assert measured.etcd.lost is None
    assert measured.etcd.leader_changes is None
    assert measured.control_worst_ms is None


def _prober(at: float, hash_: int, *, ends: bool = True, lost: int = 0) -> list[ev.AnyRecord]:
    """Return records of a prober that writes to three etcd members for 9 s and then reads back."""
    found: list[ev.AnyRecord] = [
        ev.Started(at=at, cluster="c", pid=1, version="1", probes={"etcd": 1.0})
    ]
    for i in range(9):
        write = ev.EtcdWrite(
            at=at + i, writer=0, version=i, ms=2.0, revision=int(at) + i, endpoint="e"
        )
        found += [write, ev.Tick(at=at + i, control_ms=1, loop_ms=1, cpu=i / 10)]
    if ends:
        revision = int(at) + 9
        for name in "abc":
            back = ev.ReadBack(at=at + 9, endpoint=name, lost=0)
            found.append(msgspec.structs.replace(back, lost=lost if name == "b" else 0))
            found.append(
                ev.HashSeen(
                    at=at + 9,
                    endpoint=name,
                    member_id=name,
                    revision=revision,
                    compact_revision=7,
                    hash=hash_,
                )
            )
        found.append(ev.Stopped(at=at + 9.5, why="stopped"))
    return found


def test_each_prober_of_a_two_window_run_verifies_its_own_writes() -> None:
    measured = measure([*_prober(100.0, 1), *_prober(200.0, 2)], 100.0, 208.0)
    assert measured is not None
    assert measured.etcd is not None
    assert measured.exited_cleanly
    assert measured.cpu_share == 0.1
    assert (measured.etcd.lost, measured.etcd.read_back_from) == (0, 3)
    assert measured.etcd.hashes_equal, (
        "hashes are compared within each prober, because the data changes in between"
    )


def test_writes_of_a_killed_prober_are_not_verified_by_the_next_one() -> None:
    killed = _prober(100.0, 1, ends=False)
    measured = measure([*killed, *_prober(200.0, 2)], 100.0, 208.0)
    assert measured is not None
    assert measured.etcd is not None
    assert (measured.exited_cleanly, measured.etcd.lost) == (False, None)
    measured = measure([*killed, *_prober(200.0, 2, lost=3), *_prober(300.0, 3, lost=2)], 0, 400)
    assert measured is not None
    assert measured.etcd is not None
    assert measured.etcd.lost == 5, "known losses are reported even if other results are unknown"


@pytest.mark.parametrize(
    ("revision", "versions", "lost"),
    [
        (209, {"one/0": 8}, 0),
        (209, {"one/0": 7}, 1),
        (209, {"one/0": 11}, 0),
        (103, {"one/0": 3}, None),
        (209, {"another/0": 8}, None),
    ],
    ids=["all", "one is lost", "unrecorded writes", "written since", "expired"],
)
def test_writes_of_a_killed_prober_are_verified_by_an_orphan_read_back(
    revision: int, versions: dict[str, int], lost: int | None
) -> None:
    started, *writes = _prober(100.0, 1, ends=False)
    records = [msgspec.structs.replace(started, writes="one"), *writes, *_prober(200.0, 2)]
    records.append(ev.OrphanedWrites(at=200, endpoint="a", revision=revision, versions=versions))
    measured = measure(records, 100.0, 208.0)
    assert measured is not None
    assert measured.etcd is not None
    assert measured.etcd.lost == lost


def test_loss_that_a_write_found_is_reported_although_the_prober_was_killed() -> None:
    write = ev.EtcdWrite(at=108, writer=0, version=5, ms=2, revision=9, endpoint="e", lost=4)
    reported = _indicators([*_prober(100.0, 1, ends=False), write], 100.0, 108.0)
    assert [f.value for f in reported if f.name == WRITES_LOST] == ["4 of 10"]


@pytest.mark.parametrize(("paused", "ok"), [(True, True), (False, None)])
def test_suspended_writes_are_no_stall_and_are_inconclusive_only_near_the_quota(
    paused: bool, ok: bool | None
) -> None:
    records = [
        *_prober(100.0, 1, ends=False),
        ev.Writing(at=108.5, paused=paused, near_quota=not paused),
        *(ev.Tick(at=at, control_ms=1, loop_ms=1, cpu=0) for at in range(109, 200)),
        ev.Writing(at=199.5, paused=False, near_quota=False),
        *_prober(200.0, 1)[1:],
    ]
    reported = {f.name: f.ok for f in _indicators(records, 100.0, 208.0)}
    assert reported["etcd write stalls"]
    assert reported["etcd writes failed by their deadline"] is ok


@pytest.mark.parametrize(
    ("waiting_since", "acked", "gaps"),
    [
        (10.0, 100.1, [(10.0, 20.0), (100.0, 100.1)]),
        (19.5, 130.0, [(100.0, 130.0), (19.5, 20.0)]),
        (101.0, 130.0, [(101.0, 130.0)]),
        (10.0, 25.0, [(10.0, 20.0)]),
    ],
)
def test_write_gap_counts_before_and_after_suspended_writes(
    waiting_since: float, acked: float, gaps: list[tuple[float, float]]
) -> None:
    found = ev.write_gaps([9.0, acked], (), [9.0, waiting_since], [ev.Interval(20.0, 100.0)])
    assert [(gap.start, gap.end) for gap in found] == gaps


@pytest.mark.parametrize(("rounds", "ok"), [(1, False), (2, True)])
def test_each_round_of_etcd_restarts_allows_one_leader_change(rounds: int, ok: bool) -> None:
    terms = [
        ev.MemberStatus(at=t, host="a", member_id="a", version="3.6.4", leader_id=leader, term=t)
        for t, leader in enumerate("aba", 1)
    ]
    reported = evaluate_indicators(measure(terms, 0, 9), unreverted_changes=0, etcd_rounds=rounds)
    assert [f.ok for f in reported if f.name == "etcd leader changes"] == [ok]


def test_loss_is_reported_even_if_another_member_is_unreachable() -> None:
    records = _prober(100.0, 1, lost=3)
    records = [
        msgspec.structs.replace(r, lost=0, error="no answer in time")
        if isinstance(r, ev.ReadBack) and r.endpoint == "c"
        else r
        for r in records
    ]
    indicator = next(f for f in _indicators(records, 100.0, 108.0) if f.name == WRITES_LOST)
    assert (indicator.ok, indicator.value) == (False, "3 of 9")


def test_probe_that_ended_early_is_inconclusive() -> None:
    """A prober bug ended the probe, while the other probes and the ticks continued."""
    probes = {"api new": 1.0, "api reused": 1.0, "etcd": 1.0}
    records: list[ev.AnyRecord] = [
        ev.Started(at=100.0, cluster="c", pid=1, version="1", probes=probes)
    ]
    for at in map(float, range(100, 301)):
        records.append(ev.Tick(at=at, control_ms=1, loop_ms=1, cpu=0))
        records.append(ev.Request(at=at, probe="api new", op="get", ms=2.0, status=200))
        if at <= 150.0:
            records += [
                ev.Request(at=at, probe="api reused", op="get", ms=2.0, status=200),
                ev.EtcdWrite(at=at, writer=0, version=int(at), ms=2.0, revision=7, endpoint="e"),
            ]
    reported = {f.name: f for f in _indicators(records, 100.0, 300.0)}
    assert reported["API through the load balancer, new connections: requests failed"].ok
    kept = reported["API through the load balancer, reused connections: requests failed"]
    assert (kept.ok, kept.value) == (None, "0 of 51; 0 retried, but nothing was sent for 150 s")
    assert reported["etcd writes failed by their deadline"].ok is None


def test_unreadable_and_out_of_order_records_count_as_unmeasured() -> None:
    """Covers a corrupt line in mid-run and a clock that was set back by five seconds."""
    records = _prober(100.0, 1)
    complete, *_ = _indicators(records, 100.0, 108.0)
    truncated, *_ = _indicators([*records, ev.Unreadable(at=104.0)], 100.0, 108.0)
    late = ev.Tick(at=103.5, control_ms=1, loop_ms=1, cpu=0)
    back, *_ = _indicators([*records, late], 100.0, 108.0)
    assert [f.ok for f in (complete, truncated, back)] == [True, None, None]
    assert "1 line of the prober's output cannot be read" in truncated.description
    assert "4.5 s of 8 s were not measured" in back.description
    short = [*records, msgspec.structs.replace(late, at=107.98)]
    assert _indicators(short, 100.0, 108.0)[0].value == "99 %", (
        "partial coverage must not be rounded up to 100 %"
    )


def test_time_without_a_pawl_process_counts_as_unmeasured() -> None:
    measured, dead = measure(_prober(100.0, 1), 100.0, 108.0), [ev.Interval(106.0, 150.0)]
    coverage, *_ = evaluate_indicators(measured, unreverted_changes=0, unwatched=dead)
    assert (coverage.ok, coverage.value) == (None, "75 %")


def _indicators(records: list[ev.AnyRecord], start: float, end: float) -> tuple[Indicator, ...]:
    return evaluate_indicators(measure(records, start, end), unreverted_changes=0)


def test_prober_of_an_earlier_run_does_not_affect_this_run() -> None:
    """Its records are still read, because they provide the latency baseline."""
    measured = measure([*_prober(100.0, 1, lost=3), *_prober(200.0, 2)], 200.0, 208.0)
    assert measured is not None
    assert measured.etcd is not None
    assert (measured.etcd.lost, measured.etcd.read_back_from) == (0, 3)


def test_only_probe_files_that_overlap_the_interval_are_read(tmp_path: Path) -> None:
    """One hour of records is 20 MB, so files are selected by their first and last records."""
    for at, more in ((100.0, b""), (200.0, b'["t",20'), (300.0, b"")):
        lines = (msgspec.json.encode(r) + b"\n" for r in _prober(at, 1))
        (tmp_path / f"probe-{at:.0f}.ndjson").write_bytes(b"".join(lines) + more)
    prober = ProberProcess(None, tmp_path)
    *records, truncated = prober.records(202.0, 205.0)
    assert records == _prober(200.0, 1)
    assert isinstance(truncated, ev.Unreadable)
    assert not list(prober.records(150.0, 199.0))
    assert {r.at // 100 for r in prober.records(105.0, 205.0)} == {1.0, 2.0}


@pytest.mark.parametrize(
    ("failures", "outages"),
    [
        pytest.param((2.5, 3.5, 5.0, 7.5, 8.5), [(2, 9)], id="one of two servers fails"),
        pytest.param((2.0, 3.0, 4.0, 10.0), [(2, 5)], id="a later failure is separate"),
        pytest.param((2.0, 5.0), [], id="two failures"),
        pytest.param((2.0, 8.0, 14.0), [], id="isolated failures"),
    ],
)
def test_repeated_failures_are_an_outage_even_if_other_requests_succeed(
    failures: tuple[float, ...], outages: list[tuple[int, int]]
) -> None:
    requests = ProbeAggregator(0, 20)
    for at in (number / 2 for number in range(40)):
        status, error = (500, "status 500") if at in failures else (200, "")
        requests.add(ev.Request(at=at, probe="api new", op="get", ms=9, status=status, error=error))
    assert [(o.start, o.end) for o in requests.probe("api new", {}, (), 2).outages] == outages


@pytest.mark.parametrize(
    ("hung", "usual_ms", "outages"),
    [
        pytest.param(range(2, 12), 9, [(2, 12)], id="a frozen server responds afterward"),
        pytest.param((3,), 9, [], id="one slow request"),
        pytest.param((), 6000, [], id="the service is always slow"),
    ],
)
def test_requests_that_hang_are_an_outage_even_if_they_succeed(
    hung: Sequence[int], usual_ms: float, outages: list[tuple[int, int]]
) -> None:
    requests = ProbeAggregator(0, 20)
    for at in (number / 2 for number in range(-20, 40)):
        ms = (12 - at) * 1000 if at in hung else usual_ms
        add = requests.add_baseline if at < 0 else requests.add
        add(ev.Request(at=at, probe="api new", op="get", ms=ms, status=200))
    assert [(o.start, o.end) for o in requests.probe("api new", {}, (), 2).outages] == outages
