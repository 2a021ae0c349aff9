"""The report of a small run: what it says, and what it must not say."""

from __future__ import annotations

from xml.etree import ElementTree

import msgspec
import pytest

from pawl.core.model import events as e
from pawl.core.model.actions import PointOfNoReturn, Preflight, UpgradeEtcdMember
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.report import evidence as ev
from pawl.core.report import html, markdown
from pawl.core.report import report as model
from pawl.core.report.measured import measure
from pawl.core.verify.analysis.results import MetricEvaluation

PLAN = Plan(
    cluster="small",
    target=Target(etcd="3.6.14"),
    source=Source(taken_at=0.0, fingerprint="", versions={}),
    steps=(
        Step(id="preflight", phase="preflight", action=Preflight(), seconds=1.0),
        Step(
            id="gate",
            phase="etcd",
            action=PointOfNoReturn(approval="etcd-last-member", loses="the old binary"),
        ),
        Step(
            id="upgrade",
            phase="etcd",
            action=UpgradeEtcdMember(host="etcd-1", source="3.5.33", target="3.6.14"),
            seconds=4.0,
        ),
    ),
).with_digest()


def run(*, ends: bool = True) -> list[e.AnyEvent]:
    r = "run-1"
    found: list[e.AnyEvent] = [
        e.RunStarted(at=100.0, run=r, plan=PLAN.digest, operator="ada@host"),
        e.StepStarted(at=100.0, run=r, step="preflight", attempt=1),
        e.StepDone(at=101.0, run=r, step="preflight"),
        e.Waiting(at=101.0, run=r, step="gate", why="Waits for the approval."),
        e.Approved(at=111.0, run=r, digest=PLAN.digest, name="etcd-last-member", by="ada"),
        e.StepDone(at=111.0, run=r, step="gate"),
        e.StepStarted(at=111.0, run=r, step="upgrade", attempt=1),
        e.EffectIntended(at=112.0, run=r, step="upgrade", effect="stop", target="etcd-1/etcd"),
        e.EffectDone(at=112.5, run=r, step="upgrade", effect="stop", target="etcd-1/etcd"),
    ]
    if ends:
        done = e.EffectDone(at=113.0, run=r, step="upgrade", effect="start", target="etcd-1/etcd")
        found += [done, e.StepDone(at=115.0, run=r, step="upgrade", note="<b>caught up</b>")]
        found.append(e.RunEnded(at=115.0, run=r, outcome="done"))
    return found


def test_waiting_for_a_person_is_not_the_phase_s_time() -> None:
    report = model.build(PLAN, run(), None)
    etcd = next(p for p in report.phases if p.name == "etcd")
    assert (etcd.predicted, etcd.actual, etcd.waited) == (4.0, 4.0, 10.0)
    assert [(r.what, r.reverted_at) for r in report.ledger] == [("stop", 113.0)]


def test_a_run_that_was_left_at_an_approval_waited_and_did_not_gain_time() -> None:
    """The clock of what must be measured stops with the last step, a moment before the wait."""
    events = [event for event in run(ends=False) if event.at < 111.0]
    waited = [msgspec.structs.replace(w, at=101.2) for w in events if isinstance(w, e.Waiting)]
    events = [event for event in events if not isinstance(event, e.Waiting)]
    report = model.build(PLAN, [*events, *waited], None)
    assert [p.waited for p in report.phases] == [0.0, 0.0]
    assert report.goal == "etcd 3.6.14"


def test_without_a_prober_nothing_is_proved_and_nothing_is_zero() -> None:
    report = model.build(PLAN, run(), None)
    assert report.outcome == "done"
    assert report.verdict.good is None
    assert "No prober was running" in report.verdict.sentence
    judged = [f for f in report.figures if f.name != "changes not reverted"]
    assert {f.value for f in judged} == {"not measured"}


def test_a_failed_request_is_the_verdict() -> None:
    ticks = [ev.Tick(at=100.0 + i, control_ms=1, loop_ms=1, cpu=i / 10) for i in range(16)]
    bad = ev.Request(at=112.0, lane="api new", op="get", ms=50.0, status=0, error="reset <x>")
    report = model.build(PLAN, run(), measure([*ticks, bad], 100.0, 115.0))
    assert report.verdict.good is False
    assert "1 of 1 requests failed" in report.verdict.sentence


def test_a_run_in_which_nobody_wrote_to_etcd_tells_of_no_loss() -> None:
    """As over `ssh.forward`, when the prober of an earlier run has read back what it wrote."""
    earlier: list[ev.AnyRecord] = [
        ev.MemberStatus(at=50.0, host="a", member_id="a", version="3.6.8", leader_id="a", term=2),
        ev.EtcdWrite(at=51.0, writer=0, seq=0, ms=2.0, revision=7, endpoint="a"),
        ev.ReadBack(at=52.0, endpoint="a", revision=9, acked=1, lost=0, wrong=0),
    ]
    ticks = [ev.Tick(at=100.0 + i, control_ms=1, loop_ms=1, cpu=i / 10) for i in range(16)]
    report = model.build(PLAN, run(), measure([*earlier, *ticks], 100.0, 115.0))
    assert report.verdict.broken == ()


def _measured(before: float, during: float, *, lead: float = 60.0) -> model.Report:
    """A run whose lanes took `before` ms at the worst until it began, and then `during` ms."""
    first = int(100.0 - lead)
    records: list[ev.AnyRecord] = []
    for second in range(first, 116):
        records.append(ev.Tick(at=float(second), control_ms=1, loop_ms=1, cpu=second / 10))
        for lane in ("api new", "api reused"):
            ms = before if second < 112 else during
            ms = 900.0 if second == first else ms  # its first connection
            records.append(ev.Request(at=second + 0.5, lane=lane, op="get", ms=ms, status=200))
    events = run()
    return model.build(
        PLAN, events, measure(records, 100.0, 115.0, baseline=model.baseline_interval(events))
    )


def test_what_was_slow_before_is_not_the_upgrade_s_fault() -> None:
    report = _measured(before=1500.0, during=1550.0)
    latency = [f for f in report.figures if f.name.endswith("latency")]
    assert [(f.ok, f.target) for f in latency] == [(True, "p99 ≤ 2,500 ms, ≤ 5 over 3.5 s")] * 2
    assert not report.verdict.broken


def test_a_service_that_failed_before_is_neither_the_upgrade_s_fault_nor_a_proof() -> None:
    def report(before: str, during: str) -> model.Report:
        records: list[ev.AnyRecord] = []
        for second in range(40, 116):
            error = before if second < 112 else during
            records += [
                ev.Tick(at=float(second), control_ms=1, loop_ms=1, cpu=second / 10),
                ev.Request(
                    at=second + 0.5, lane="service web", op="get", ms=5.0, status=0, error=error
                ),
            ]
        events = run()
        return model.build(
            PLAN, events, measure(records, 112.0, 115.0, baseline=model.baseline_interval(events))
        )

    was_so = report("status 404", "status 404")
    assert was_so.verdict.broken == ()
    assert was_so.verdict.good is None
    assert "not everything was measured: acknowledged etcd writes lost" in was_so.verdict.sentence
    assert any(
        "3 of 3 requests failed, before the run 70 of 70" in f.description for f in was_so.figures
    )
    assert "service web: 3 of 3 requests failed" in report("", "status 503").verdict.broken


def test_a_gate_that_failed_is_no_proof_that_users_noticed_nothing() -> None:
    fail = MetricEvaluation(
        at=114.0, since=110.0, verdict="fail", why="http 5xx of shop/web is 5 %."
    )
    kept = e.Evidence(at=114.0, run="run-1", name="gates", data=msgspec.json.encode(fail).decode())
    report = model.build(PLAN, [*run(), kept], _measured(before=5.0, during=5.0).measured)
    assert report.verdict.good is None
    assert "A metric check failed: http 5xx of shop/web is 5 %." in report.verdict.sentence
    assert "stayed within the targets" not in report.verdict.sentence


def latency_ok(*slow: float, baseline_outlier: float = 20.0, requests: int = 2000) -> bool | None:
    """Return the latency verdict for a run in which only the `slow` requests exceeded 20 ms."""
    times = [*slow, *[20.0] * (requests - len(slow))]
    before = [baseline_outlier, *[20.0] * 99]
    records: list[ev.AnyRecord] = [
        ev.Tick(at=float(second), control_ms=1, loop_ms=1, cpu=0) for second in range(80, 116)
    ]
    for start, durations in ((90.0, before), (112.0, times)):
        records += [
            ev.Request(at=start + n / 10_000, lane="api new", op="get", ms=ms, status=200)
            for n, ms in enumerate(durations)
        ]
    report = model.build(
        PLAN, run(), measure(records, 112.0, 115.0, baseline=model.baseline_interval(run()))
    )
    return next(f.ok for f in report.figures if f.name.endswith("new connections: latency"))


@pytest.mark.parametrize("baseline_outlier", [20.0, 835.0, 9000.0])
def test_latency_verdict_does_not_depend_on_a_single_request(baseline_outlier: float) -> None:
    assert latency_ok(968.0, 1026.0, 2500.0, baseline_outlier=baseline_outlier) is True
    assert latency_ok(*[1500.0] * 30, baseline_outlier=baseline_outlier) is False


def test_stall_is_detected_even_if_it_does_not_affect_the_percentile() -> None:
    assert latency_ok(*[3000.0] * 5) is True
    assert latency_ok(*[3000.0] * 6) is False


@pytest.mark.parametrize(("gap", "ok"), [(0.7, True), (2.5, False)])
def test_etcd_write_stall_is_a_gap_longer_than_two_election_timeouts(gap: float, ok: bool) -> None:
    records: list[ev.AnyRecord] = [
        ev.Tick(at=100.0 + i, control_ms=1, loop_ms=1, cpu=0) for i in range(16)
    ]
    records += [
        ev.EtcdWrite(at=at, writer=0, seq=n, ms=2.0, revision=7 + n, endpoint="a")
        for n, at in enumerate((110.0, 110.1, 110.1 + gap))
    ]
    report = model.build(PLAN, run(), measure(records, 100.0, 115.0))
    assert next(f.ok for f in report.figures if f.name == "etcd write stalls") is ok


def test_retried_requests_are_shown_next_to_failed_ones() -> None:
    plain = ev.Request(at=112.0, lane="api new", op="get", ms=5.0, status=200)
    retried = msgspec.structs.replace(plain, tries=2, rules=("retry-after", "goaway"))
    report = model.build(PLAN, run(), measure([plain, retried], 100.0, 115.0))
    assert "| 0 of 2; 1 retried |" in markdown.render(report)


def test_failed_requests_are_listed_with_the_delay_of_the_prober() -> None:
    """The prober was busy while they were refused in a moment, and not during the slowest one."""
    records: list[ev.AnyRecord] = [
        ev.Tick(at=100.0 + i, control_ms=5 if i < 5 else 1, loop_ms=1, cpu=0) for i in range(16)
    ]
    for i in range(20):
        refused = ev.Request(at=101.0, lane="api new", op="get", ms=1, status=0, error="refused")
        records.append(msgspec.structs.replace(refused, at=101.0 + i / 10))
    records.append(ev.Request(at=112.0, lane="api new", op="list", ms=600.0, status=200))
    text = markdown.render(model.build(PLAN, run(), measure(records, 100.0, 115.0)))
    assert "| 00:01:41 | api new | get | 1.0 ms | refused | 5.0 ms |" in text
    assert "| 600.0 ms | 600.0 ms | none |" in text


def test_without_a_time_before_the_limit_is_counted_from_nothing() -> None:
    report = _measured(before=1500.0, during=1550.0, lead=2.0)
    assert "the 99th percentile was 1,550 ms" in report.verdict.sentence


def test_an_earlier_run_is_no_measure_of_a_quiet_cluster() -> None:
    assert model.baseline_interval(run()) == ev.Interval(0.0, 112.0)
    assert model.baseline_interval(run(), earlier=90.0) == ev.Interval(90.0, 112.0)


def test_a_killed_run_is_not_called_done_and_owes_what_it_stopped() -> None:
    report = model.build(PLAN, run(ends=False), None)
    assert report.outcome == "not finished"
    assert [(r.target, r.reverted_at) for r in report.ledger] == [("etcd-1/etcd", None)]
    assert report.verdict.good is False


def test_what_the_next_process_revived_was_given_back() -> None:
    again = e.EffectDone(
        at=140.0, run="run-1", step="left-out", effect="revive", target="etcd-1/etcd"
    )
    report = model.build(PLAN, [*run(ends=False), again], None)
    assert [(r.by, r.reverted_at) for r in report.ledger] == [("revive", 140.0)]


def test_what_was_given_back_as_its_process_died_counts_once_its_step_is_done() -> None:
    """The next process finds the member running, and has nothing to start."""
    start = e.EffectIntended(
        at=113.0, run="run-1", step="upgrade", effect="start", target="etcd-1/etcd"
    )
    again = e.StepDone(at=140.0, run="run-1", step="upgrade", note="Already done.")
    stopped = e.EffectIntended(
        at=130.0, run="run-1", step="upgrade", effect="stop", target="etcd-1/etcd"
    )
    report = model.build(PLAN, [*run(ends=False), start, again], None)
    assert [(r.by, r.reverted_at) for r in report.ledger] == [("start", 140.0)]
    report = model.build(PLAN, [*run(ends=False), start, stopped, again], None)
    assert [r.reverted_at for r in report.ledger] == [None]


def test_all_three_formats_hold_the_sentence_and_the_page_fetches_nothing() -> None:
    report = model.build(PLAN, run(), None)
    page, text = html.render(report), markdown.render(report)
    assert report.verdict.sentence in text
    assert "No prober was running" in page
    assert "<b>caught up</b>" not in page
    assert not any(word in page for word in ("http://", "https://", "<script", "@import", "src="))
    again = msgspec.json.decode(msgspec.json.encode(report), type=model.Report)
    assert again == report


def test_the_picture_alone_is_a_whole_document_that_fetches_nothing() -> None:
    picture = ElementTree.fromstring(html.svg(model.build(PLAN, run(), None)))
    assert picture.tag == "{http://www.w3.org/2000/svg}svg"
    style = picture.findtext("{http://www.w3.org/2000/svg}style") or ""
    assert "--card" in style
    assert "url(" not in style
    assert "href" not in ElementTree.tostring(picture, encoding="unicode")


def test_every_rule_of_the_style_is_closed() -> None:
    """Browsers take all that follows an open rule for a part of it, and draw it in black."""
    page = html.render(model.build(PLAN, run(), None))
    style = page.partition("<style>")[2].partition("</style>")[0]
    assert style.count("{") == style.count("}") > 0


def test_times_are_told_with_their_zone_and_another_day_by_its_date() -> None:
    """A run that waits for its window at night goes on the day after."""
    seen = run()
    evening = 1798063080.0  # 2026-12-23 21:58 UTC
    moved = [msgspec.structs.replace(x, at=evening + i * 1800.0) for i, x in enumerate(seen)]
    text = markdown.render(model.build(PLAN, moved, None))
    assert "started 2026-12-23 22:28 UTC" in text
    assert "| preflight | done | 22:28:00 |" in text
    assert "| upgrade | done | 12-24 " in text
