"""The report of a small run: what it claims and what it must not claim."""

from xml.etree import ElementTree

import msgspec
import pytest

from pawl.core.model import events as e
from pawl.core.model import probe_records as ev
from pawl.core.model.actions import Finalization, Preflight, UpgradeEtcdMember
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.model.verification import MetricEvaluation
from pawl.core.model.waivers import Waiver
from pawl.core.report import html, markdown
from pawl.core.report import report as model
from pawl.core.report.measured import measure
from pawl.core.report.verdict import build_verdict

PLAN = Plan(
    cluster="small",
    target=Target(etcd="3.6.14"),
    source=Source(taken_at=0.0, fingerprint="", versions={}),
    steps=(
        Step(id="preflight", phase="preflight", action=Preflight(), seconds=1.0),
        Step(
            id="gate",
            phase="etcd",
            action=Finalization(approval="etcd-last-member", consequence="the old binary"),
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


def test_approval_wait_is_not_counted_as_phase_time() -> None:
    report = model.build(PLAN, run(), None)
    etcd = next(p for p in report.phases if p.name == "etcd")
    assert (etcd.predicted, etcd.actual, etcd.waited) == (4.0, 4.0, 10.0)
    assert [(r.kind, r.reverted_at) for r in report.temporary_changes] == [("stop", 113.0)]


def test_run_stopped_at_an_approval_has_no_negative_wait_time() -> None:
    """The measured interval ends with the last step, just before the wait begins."""
    events = [event for event in run(ends=False) if event.at < 111.0]
    waited = [msgspec.structs.replace(w, at=101.2) for w in events if isinstance(w, e.Waiting)]
    events = [event for event in events if not isinstance(event, e.Waiting)]
    report = model.build(PLAN, [*events, *waited], None)
    assert [p.waited for p in report.phases] == [0.0, 0.0]
    assert report.goal == "etcd 3.6.14"


def test_indicators_are_unmeasured_without_a_prober() -> None:
    report = model.build(PLAN, run(), None)
    assert report.outcome == "done"
    assert report.verdict.ok is None
    assert "No prober was running" in report.verdict.summary
    indicators = [f for f in report.indicators if f.name != "changes not reverted"]
    assert {f.value for f in indicators} == {"not measured"}


def test_successful_verdict_claims_only_the_measured_writes() -> None:
    verdict = build_verdict("done", "Done.", (), _measured(before=5.0, during=5.0).measured)
    assert verdict.summary == (
        "Done. 0 of 30 API requests failed. No etcd test write was lost, and all targets were met."
    )


def test_tasks_and_indicators_directly_follow_the_verdict() -> None:
    report = _measured(before=5.0, during=5.0)
    page = html.render(report)
    assert page.index("verdict ") < page.index("<h2>Follow-up") < page.index('class="tiles"')
    assert markdown.render(report).split("\n## ")[2].startswith("Indicators")
    assert markdown.render(report).split("\n## ")[1].startswith("Follow-up tasks")


def test_failed_request_determines_the_verdict() -> None:
    ticks = [ev.Tick(at=100.0 + i, control_ms=1, loop_ms=1, cpu=i / 10) for i in range(16)]
    bad = ev.Request(at=112.0, probe="api new", op="get", ms=50.0, status=0, error="reset <x>")
    report = model.build(PLAN, run(), measure([*ticks, bad], 100.0, 115.0))
    assert report.verdict.ok is False
    assert "1 of 1 requests failed" in report.verdict.summary


def test_run_without_etcd_writes_reports_no_loss() -> None:
    """This happens with `ssh.forward`, where only an earlier run's prober wrote and read back."""
    earlier: list[ev.AnyRecord] = [
        ev.MemberStatus(at=50.0, host="a", member_id="a", version="3.6.8", leader_id="a", term=2),
        ev.EtcdWrite(at=51.0, writer=0, version=0, ms=2.0, revision=7, endpoint="a"),
        ev.ReadBack(at=52.0, endpoint="a", lost=0),
    ]
    ticks = [ev.Tick(at=100.0 + i, control_ms=1, loop_ms=1, cpu=i / 10) for i in range(16)]
    report = model.build(PLAN, run(), measure([*earlier, *ticks], 100.0, 115.0))
    assert report.verdict.failed == ()


def _measured(before: float, during: float, *, lead: float = 60.0) -> model.Report:
    """Return the report of a run with a latency of `before` ms at baseline and `during` ms
    after."""
    first = int(100.0 - lead)
    records: list[ev.AnyRecord] = []
    for second in range(first, 116):
        records.append(ev.Tick(at=float(second), control_ms=1, loop_ms=1, cpu=second / 10))
        for probe in ("api new", "api reused"):
            ms = before if second < 112 else during
            ms = 900.0 if second == first else ms  # its first connection
            records.append(ev.Request(at=second + 0.5, probe=probe, op="get", ms=ms, status=200))
    events = run()
    return model.build(
        PLAN, events, measure(records, 100.0, 115.0, baseline=model.baseline_interval(events))
    )


def test_baseline_latency_is_not_attributed_to_the_upgrade() -> None:
    report = _measured(before=1500.0, during=1550.0)
    latency = [f for f in report.indicators if f.name.endswith("latency")]
    assert [(f.ok, f.target) for f in latency] == [(True, "p99 ≤ 2,500 ms, ≤ 5 over 3.5 s")] * 2
    assert not report.verdict.failed


def test_service_that_already_failed_is_inconclusive() -> None:
    def report(before: str, during: str) -> model.Report:
        records: list[ev.AnyRecord] = []
        for second in range(40, 116):
            error = before if second < 112 else during
            records += [
                ev.Tick(at=float(second), control_ms=1, loop_ms=1, cpu=second / 10),
                ev.Request(
                    at=second + 0.5, probe="service web", op="get", ms=5.0, status=0, error=error
                ),
            ]
        events = run()
        return model.build(
            PLAN, events, measure(records, 112.0, 115.0, baseline=model.baseline_interval(events))
        )

    already_failing = report("status 404", "status 404")
    assert already_failing.verdict.failed == ()
    assert already_failing.verdict.ok is None
    assert (
        "Not everything was measured: acknowledged etcd writes lost"
        in already_failing.verdict.summary
    )
    assert any(
        "3 of 3 requests failed, before the run 70 of 70" in f.description
        for f in already_failing.indicators
    )
    assert "service web: 3 of 3 requests failed" in report("", "status 503").verdict.failed


def test_failed_metric_check_makes_the_verdict_inconclusive() -> None:
    fail = MetricEvaluation(
        at=114.0, since=110.0, verdict="fail", why="http 5xx of shop/web is 5 %."
    )
    kept = e.MetricResults(at=114.0, run="run-1", evaluation=fail)
    report = model.build(PLAN, [*run(), kept], _measured(before=5.0, during=5.0).measured)
    assert report.verdict.ok is None
    assert "A metric check failed: http 5xx of shop/web is 5 %." in report.verdict.summary
    assert "all targets were met" not in report.verdict.summary


def latency_ok(*slow: float, baseline_outlier: float = 20.0, requests: int = 2000) -> bool | None:
    """Return the latency verdict for a run in which only the `slow` requests exceeded 20 ms."""
    times = [*slow, *[20.0] * (requests - len(slow))]
    before = [baseline_outlier, *[20.0] * 99]
    records: list[ev.AnyRecord] = [
        ev.Tick(at=float(second), control_ms=1, loop_ms=1, cpu=0) for second in range(80, 116)
    ]
    for start, durations in ((90.0, before), (112.0, times)):
        records += [
            ev.Request(at=start + n / 10_000, probe="api new", op="get", ms=ms, status=200)
            for n, ms in enumerate(durations)
        ]
    report = model.build(
        PLAN, run(), measure(records, 112.0, 115.0, baseline=model.baseline_interval(run()))
    )
    return next(f.ok for f in report.indicators if f.name.endswith("new connections: latency"))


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
        ev.EtcdWrite(at=at, writer=0, version=n, ms=ms, revision=7 + n, endpoint="a")
        for n, (at, ms) in enumerate(((110.0, 2.0), (110.1, gap * 1000)))
    ]
    report = model.build(PLAN, run(), measure(records, 100.0, 115.0))
    assert next(f.ok for f in report.indicators if f.name == "etcd write stalls") is ok


def test_retried_requests_are_shown_next_to_failed_ones() -> None:
    plain = ev.Request(at=112.0, probe="api new", op="get", ms=5.0, status=200)
    retried = msgspec.structs.replace(plain, tries=2, rules=("retry-after", "goaway"))
    report = model.build(PLAN, run(), measure([plain, retried], 100.0, 115.0))
    assert "| 0 of 2; 1 retried |" in markdown.render(report)


def test_failed_requests_are_listed_with_the_delay_of_the_prober() -> None:
    """The prober was delayed during the refused requests, but not during the slowest one."""
    records: list[ev.AnyRecord] = [
        ev.Tick(at=100.0 + i, control_ms=5 if i < 5 else 1, loop_ms=1, cpu=0) for i in range(16)
    ]
    for i in range(20):
        refused = ev.Request(at=101.0, probe="api new", op="get", ms=1, status=0, error="refused")
        records.append(msgspec.structs.replace(refused, at=101.0 + i / 10))
    records.append(ev.Request(at=112.0, probe="api new", op="list", ms=600.0, status=200))
    text = markdown.render(model.build(PLAN, run(), measure(records, 100.0, 115.0)))
    assert "| 00:01:41 | api new | get | 1.0 ms | refused | 5.0 ms |" in text
    assert "| 600.0 ms | 600.0 ms | none |" in text


def test_latency_limit_assumes_zero_without_a_baseline() -> None:
    report = _measured(before=1500.0, during=1550.0, lead=1.0)
    assert "the 99th percentile was 1,550 ms" in report.verdict.summary


def test_baseline_excludes_an_earlier_run() -> None:
    assert model.baseline_interval(run()) == ev.Interval(0.0, 112.0)
    assert model.baseline_interval(run(), earlier=90.0) == ev.Interval(90.0, 112.0)


def test_killed_run_is_unfinished_and_lists_unreverted_changes() -> None:
    report = model.build(PLAN, run(ends=False), None)
    assert report.outcome == "not finished"
    assert [(r.target, r.reverted_at) for r in report.temporary_changes] == [("etcd-1/etcd", None)]
    assert report.verdict.ok is False


def test_component_restarted_by_the_next_process_counts_as_reverted() -> None:
    again = e.EffectDone(
        at=140.0, run="run-1", step="left-out", effect="recover", target="etcd-1/etcd"
    )
    report = model.build(PLAN, [*run(ends=False), again], None)
    assert [(r.by, r.reverted_at) for r in report.temporary_changes] == [("recover", 140.0)]


def test_unjournaled_revert_counts_once_its_step_is_done() -> None:
    """The process died while starting the member, so the next process finds it running."""
    start = e.EffectIntended(
        at=113.0, run="run-1", step="upgrade", effect="start", target="etcd-1/etcd"
    )
    again = e.StepDone(at=140.0, run="run-1", step="upgrade", note="Already done.")
    stopped = e.EffectIntended(
        at=130.0, run="run-1", step="upgrade", effect="stop", target="etcd-1/etcd"
    )
    report = model.build(PLAN, [*run(ends=False), start, again], None)
    assert [(r.by, r.reverted_at) for r in report.temporary_changes] == [("start", 140.0)]
    report = model.build(PLAN, [*run(ends=False), start, stopped, again], None)
    assert [r.reverted_at for r in report.temporary_changes] == [None]


def test_all_formats_contain_the_verdict_and_html_is_self_contained() -> None:
    report = model.build(PLAN, run(), None)
    page, text = html.render(report), markdown.render(report)
    first, *others = report.verdict.lines
    assert {f"**{first}**", *(f"- {line}" for line in others)} <= set(text.splitlines())
    assert "No prober was running" in page
    assert "<b>caught up</b>" not in page
    assert not any(word in page for word in ("http://", "https://", "<script", "@import", "src="))
    again = msgspec.json.decode(msgspec.json.encode(report), type=model.Report)
    assert again == report


def test_svg_is_a_self_contained_document() -> None:
    svg = ElementTree.fromstring(html.svg(model.build(PLAN, run(), None)))
    assert svg.tag == "{http://www.w3.org/2000/svg}svg"
    style = svg.findtext("{http://www.w3.org/2000/svg}style") or ""
    assert "--card" in style
    assert "url(" not in style
    assert "href" not in ElementTree.tostring(svg, encoding="unicode")


def test_every_css_rule_is_closed() -> None:
    """Browsers treat everything after an unclosed rule as part of it, and draw the chart black."""
    page = html.render(model.build(PLAN, run(), None))
    style = page.partition("<style>")[2].partition("</style>")[0]
    assert style.count("{") == style.count("}") > 0


def test_times_include_the_zone_and_the_date_when_it_changes() -> None:
    """A run that waits for a nightly window continues on the next day."""
    seen = run()
    evening = 1798063080.0  # 2026-12-23 21:58 UTC
    moved = [msgspec.structs.replace(x, at=evening + i * 1800.0) for i, x in enumerate(seen)]
    text = markdown.render(model.build(PLAN, moved, None))
    assert "started 2026-12-23 22:28 UTC" in text
    assert "| preflight | done | 22:28:00 |" in text
    assert "| upgrade | done | 12-24 " in text


def test_run_after_a_repair_lists_the_waivers_of_the_repair() -> None:
    waiver = Waiver(code="PAWL-B004", owner="ana", reason="INC-2", expires="2027-01-31")
    repair = msgspec.structs.replace(PLAN, kind="repair", waivers=(waiver,))
    report = model.build(PLAN, run(), None, repairs=[(repair, [])])
    assert "Remove the waivers that only this upgrade needed: PAWL-B004." in report.follow_ups
