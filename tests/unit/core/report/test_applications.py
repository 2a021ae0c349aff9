"""The report lists every outage, and compares it with the plan's announcement."""

from collections.abc import Iterator, Sequence

import pytest
from msgspec.structs import replace

from pawl.core.model import events as e
from pawl.core.model import probe_records as ev
from pawl.core.model.actions import InstallAddOn, MaintainNode, Preflight
from pawl.core.model.actions.maintenance import Maintenance
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.outages import API, Coverage, Outage, Recovery
from pawl.core.model.plan import Plan, Source, Step, Target
from pawl.core.report import html, markdown
from pawl.core.report.applications import RunOutages
from pawl.core.report.measured import measure
from pawl.core.report.report import Report, build

REDIS, BACKEND, STORE = "a/StatefulSet/redis", "a/Deployment/backend", "a/StatefulSet/store"
PLAN = Plan(
    cluster="small",
    target=Target(kubernetes="1.37.0"),
    source=Source(taken_at=0.0, fingerprint="", versions={"kube-apiserver": ("1.36.0",)}),
    steps=(
        Step(id="restart", phase="control-plane", action=Preflight()),
        Step(
            id="drain",
            phase="nodes",
            action=MaintainNode(host="w", node="w", maintenance=Maintenance()),
        ),
        Step(id="verify", phase="verify", action=Preflight()),
    ),
    api_downtime={"restart": 25.0},
    downtime=(
        AnnouncedDowntime(workload=REDIS, cause="eviction", seconds=8.0, dependents=(BACKEND,)),
    ),
)


def report(
    *records: Outage | Coverage | Recovery, probed: Sequence[ev.AnyRecord] = (), plan: Plan = PLAN
) -> Report:
    """Return the report of a run whose three steps start at 100, 200 and 300 seconds."""
    events: list[e.AnyEvent] = [e.RunStarted(at=100.0, run="r", plan="p", operator="ada")]
    for record in (Coverage(since=100.0), *records):
        if isinstance(record, Recovery):
            events.append(e.RecoveryChanged(at=100.0, run="r", recovery=record))
            continue
        events.append(
            e.OutageChanged(at=100.0, run="r", outage=record)
            if isinstance(record, Outage)
            else e.CoverageChanged(at=100.0, run="r", coverage=record)
        )
    for at, step in zip((100.0, 200.0, 300.0), plan.steps, strict=True):
        events.append(e.StepStarted(at=at, run="r", step=step.id, attempt=1))
        events.append(e.StepDone(at=at + 100, run="r", step=step.id))
    events.append(e.EffectDone(at=290.0, run="r", step="drain", effect="evict", target="a/redis-0"))
    events.append(e.RunEnded(at=400.0, run="r", outcome="done"))
    ticks = [ev.Tick(at=float(at), control_ms=1, loop_ms=1, cpu=0) for at in range(100, 401)]
    windows = RunOutages(plan, events).announced_windows()
    return build(plan, events, measure([*ticks, *probed], 100.0, 400.0, announced=windows))


def requests(probe: str, down: range) -> Iterator[ev.Request]:
    for at in range(100, 400):
        ok = ev.Request(at=at, probe=probe, op="get", ms=5.0, status=200)
        yield replace(ok, ms=5000.0, status=0, error="refused") if at in down else ok


def control_plane(down: range) -> list[ev.AnyRecord]:
    """Return the prober's records of a single control plane node that restarts etcd twice."""
    records: list[ev.AnyRecord] = [*requests("api new", down), *requests("api reused", down)]
    for at in range(100, 400):
        write = ev.EtcdWrite(at=at, writer=0, version=at, ms=2.0, revision=at, endpoint="a")
        records.append(replace(write, revision=0, error="refused") if at in down else write)
    records.append(ev.WatchSeen(at=down.start, name="x", version="1", lag_ms=9e3, missed=True))
    return records + [
        ev.MemberStatus(at=at, host="a", member_id="a", version="3.6.8", leader_id="a", term=term)
        for term, at in enumerate((100, down.start + 5, down.stop), 2)
    ]


def observed(result: Report) -> list[tuple[object, ...]]:
    return [
        (row.application, row.predicted, row.observed, *row.steps, row.result)
        for row in result.applications
        if row.at
    ]


def test_workload_outages_lead_the_report_instead_of_the_announced_api_restart() -> None:
    result = report(
        Outage(subject=STORE, started=210.0, ended=244.0),
        Outage(subject="a/Service/store", started=210.5, ended=245.0, workloads=(STORE,)),
        Outage(subject="a/Service/pg-rw", started=250.0, ended=269.0, workloads=("a/Cluster/pg",)),
        Outage(subject="a/Rollout/<b>", started=310.0, ended=321.0),
        probed=control_plane(range(120, 143)),
    )
    assert observed(result) == [
        (STORE, None, 35.0, "drain", "unannounced"),
        ("a/Cluster/pg", None, 19.0, "drain", "unannounced"),
        ("a/Rollout/<b>", None, 11.0, "verify", "unannounced"),
        (API, 25.0, 23.0, "restart", "announced"),
    ]
    assert [i.kind for i in result.incidents] == ["outage"] * 3
    assert [i.name for i in result.indicators if i.ok is False] == ["unannounced outages"]
    assert result.verdict.ok is False
    assert f"{STORE} (35 s)" in result.verdict.summary
    for text in (markdown.render(result, summary=True), html.render(result), html.svg(result)):
        assert "a/Rollout/" in text
        assert "Rollout/<b>" not in text


def test_api_outage_in_another_step_is_an_incident() -> None:
    result = report(probed=control_plane(range(220, 243)))
    assert observed(result) == [(API, None, 23.0, "drain", "unannounced")]
    assert len(result.verdict.failed) > 5


def test_single_api_server_does_not_excuse_an_outage_of_three_etcd_members() -> None:
    plan = replace(PLAN, source=replace(PLAN.source, members=dict.fromkeys("abc", "id")))
    assert report(probed=control_plane(range(120, 143)), plan=plan).verdict.ok is False


@pytest.mark.parametrize(
    ("probe", "down", "is_announced"),
    [
        ("service backend", range(210, 218), True),
        ("service backend", range(290, 292), True),  # an eviction without a recorded outage
        ("service backend", range(260, 268), False),
        ("service backend", range(210, 268), False),
        ("service backend", range(120, 128), False),
        ("service web", range(210, 218), False),
    ],
)
def test_announcement_covers_only_dependents_and_only_during_the_outage(
    probe: str, down: range, is_announced: bool
) -> None:
    outage = Outage(subject=REDIS, started=210.0, ended=217.0)
    result = report(outage, probed=list(requests(probe, down)))
    assert (REDIS, 8.0, 7.0, "drain", "announced") in observed(result)
    assert probe in {row.application for row in result.applications}
    assert (not result.verdict.failed, not result.incidents) == (is_announced, is_announced)


@pytest.mark.parametrize(
    ("outage", "expected", "is_incident"),
    [
        (Outage(subject=REDIS, started=210.0, ended=270.0), "longer than predicted", False),
        (Outage(subject=REDIS, started=210.0), "longer than predicted", True),
        (Outage(subject=REDIS, started=350.0, ended=355.0), "unannounced", True),
        (Outage(subject=BACKEND, started=210.0, ended=215.0), "unannounced", True),
        (Outage(subject=STORE, started=210.0, ended=215.0, expected="rollout"), "expected", False),
    ],
)
def test_outage_is_compared_with_the_plan(outage: Outage, expected: str, is_incident: bool) -> None:
    result = report(outage)
    assert (result.applications[0].result, bool(result.verdict.failed)) == (expected, is_incident)


@pytest.mark.parametrize(("since", "ok"), [(120.0, True), (220.0, None)])
def test_unreadable_availability_is_inconclusive_unless_announced(
    since: float, ok: bool | None
) -> None:
    result = report(Coverage(since=since, error="refused"), Coverage(since=since + 60))
    assert result.indicators[0].ok is ok


def test_outage_of_a_read_only_service_is_not_added_to_the_switchover() -> None:
    database, read_only = "a/Cluster/pg", "a/Service/pg-ro"
    downtime = (
        AnnouncedDowntime(workload=database, cause="switchover", seconds=15.0),
        AnnouncedDowntime(workload=read_only, cause="node-bound", seconds=90.0),
    )
    result = report(
        Outage(subject="a/Service/pg-rw", started=205.0, ended=215.0, workloads=(database,)),
        Outage(subject=read_only, started=214.0, ended=294.0, workloads=(database,)),
        plan=replace(PLAN, downtime=downtime, api_downtime={}),
    )
    assert observed(result) == [
        (read_only, 90.0, 80.0, "drain", "announced"),
        (database, 15.0, 10.0, "drain", "announced"),
    ]


@pytest.mark.parametrize(("reused", "is_announced"), [(range(0), True), (range(120, 150), False)])
def test_downtime_of_some_clients_does_not_excuse_an_outage_of_all(
    reused: range, is_announced: bool
) -> None:
    predicted = {"api endpoint": {"restart": 25.0}, "api new": {"restart": 10.0}}
    plan = replace(PLAN, api_downtime={}, client_downtime=predicted)
    probed = [*requests("api endpoint", range(120, 150)), *requests("api new", range(146, 150))]
    result = report(probed=[*probed, *requests("api reused", reused)], plan=plan)
    assert observed(result)[-2:] == [
        ("clients of api.endpoint", 25.0, 30.0, "restart", "announced"),
        ("some new API connections", 10.0, 4.0, "restart", "announced"),
    ]
    assert (not result.verdict.failed) == (not result.incidents) == is_announced
    assert not any("load balancer" in indicator.name for indicator in result.indicators)


def test_report_prints_the_kubespray_inventory_as_code() -> None:
    result = report(plan=replace(PLAN, kubespray_inventory=("etcd_version: 3.6.14", "```\n<i>")))
    text = markdown.render(result, summary=True)
    assert text.endswith("```yaml\netcd_version: 3.6.14\n''' <i>\n```\n")
    assert "--become cluster.yml" in text
    assert "<pre>etcd_version: 3.6.14" in html.render(result)
    assert "&lt;i&gt;</pre>" in html.render(result)


@pytest.mark.parametrize(("subject", "probe"), [(API, "api new"), ("service web", "service web")])
def test_outage_that_a_rollback_repairs_is_not_its_fault(subject: str, probe: str) -> None:
    recovery = Recovery(subject=subject, before_upgrade="healthy", status="recovered", at=145.0)
    plan = replace(PLAN, api_downtime={})
    repaired = report(recovery, probed=[*requests(probe, range(100, 145))], plan=plan).verdict
    assert repaired.summary.startswith(f"{subject} recovered after 45 s.")
    assert repaired.result == "done"
    later = report(recovery, probed=[*requests(probe, range(220, 245))], plan=plan).verdict
    assert later.result == "problems"


def test_expected_outage_that_never_ends_is_a_problem() -> None:
    outage = Outage(subject=STORE, started=390.0, expected="its own rollout")
    assert report(outage).verdict.result == "problems"
    assert report(replace(outage, ended=395.0)).verdict.result == "done"


def test_unreadable_applications_matter_for_the_exit_code_only_at_the_end() -> None:
    unreadable = Coverage(since=250.0, error="forbidden")
    assert report(unreadable).verdict.result == "incomplete"
    assert report(unreadable, Coverage(since=350.0)).verdict.result == "done"


@pytest.mark.parametrize(
    ("started", "result"), [(150.0, "unannounced"), (250.0, "unannounced"), (350.0, "announced")]
)
def test_outage_of_an_add_on_is_announced_only_for_its_own_upgrade(
    started: float, result: str
) -> None:
    def install(name: str) -> Step:
        action = InstallAddOn(workload=name, old="1.0.0", new="2.0.0", install=(), when="after")
        return Step(id=name, phase="add-ons", action=action)

    release = "a/Release/store"
    plan = replace(
        PLAN,
        steps=(install("a/Release/other"), PLAN.steps[1], install(release)),
        api_downtime={},
        downtime=(AnnouncedDowntime(workload=STORE, cause="add-on", seconds=8.0, add_on=release),),
    )
    outage = Outage(subject=STORE, started=started, ended=started + 7)
    assert [row.result for row in report(outage, plan=plan).applications] == [result]
