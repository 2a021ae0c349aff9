"""The report of a simulated run starts with its incidents and ends with the remaining tasks."""

import html as markup
import re

import pytest
from msgspec.structs import replace

from pawl.cli.tabular import document
from pawl.core.model import probe_records
from pawl.core.model.events import Paused, Resumed, StepFailed, StepStarted, Waiting
from pawl.core.model.outages import API
from pawl.core.model.plan import Plan, Target
from pawl.core.model.settings.policy import PolicyConfig, SoakConfig
from pawl.core.report import html, markdown
from pawl.core.report.incidents import incidents
from pawl.core.report.measured import measure
from pawl.core.report.report import Report, build, measurement_window
from pawl.simulator.cluster import SimCluster
from support.groups import ALL_ROLES, replacing
from support.sim.harness import (
    FULL_UPGRADE,
    RUN,
    Crash,
    EffectRecorder,
    build_plan,
    plan_with_drain_forecast,
    run_plan,
    virtual,
)

ETCD = Target(etcd="3.6.14", only=("etcd",))
POLICY = PolicyConfig(approvals=(), soak=SoakConfig(etcd=5.0, control_plane=5.0, node=5.0))


def simulated(**options: object) -> SimCluster:
    return SimCluster(elections=None, policy=POLICY, **options)  # type: ignore[arg-type]


def report_of(cluster: SimCluster, plan: Plan) -> Report:
    return build(plan, cluster.journal.events(RUN), None)


def kinds(report: Report) -> list[tuple[str, str]]:
    return [(incident.kind, incident.subject) for incident in report.incidents]


async def resume_after(cluster: SimCluster, plan: Plan, seconds: float) -> None:
    await cluster.session().clock.sleep(seconds)
    cluster.journal.append(Resumed(at=cluster.world.now, run=RUN, by="ana"))
    assert (await run_plan(cluster, plan)).outcome == "done"


@virtual
async def test_replacing_machines_as_planned_is_not_an_incident() -> None:
    cluster = simulated()
    plan = plan_with_drain_forecast(cluster, replacing(FULL_UPGRADE, *ALL_ROLES))
    await run_plan(cluster, plan)
    report = report_of(cluster, plan)
    assert report.incidents == ()
    assert report.verdict.summary.startswith("The upgrade completed without incidents.")


@virtual
async def test_completed_run_reports_its_failed_attempt_and_rollback_in_every_format() -> None:
    cluster = simulated()
    cluster.world.never_ready.add(("etcd", "3.6.14"))
    plan = build_plan(cluster, ETCD)
    await run_plan(cluster, plan)
    cluster.world.never_ready.clear()
    await resume_after(cluster, plan, 600.0)
    report = report_of(cluster, plan)
    step = "etcd/3.6.14/upgrade/etcd-2"
    assert kinds(report) == [("rollback", "etcd on etcd-2"), ("failed attempt", step)]
    assert "completed with 2 incidents (1 rollback, 1 failed attempt)" in report.verdict.summary
    assert report.redundancy
    assert report.redundancy.seconds < 600, "the member was healthy again after the rollback"
    text = markdown.render(report)
    assert re.findall(r"(?m)^## (.*)", text)[:3] == ["Follow-up tasks", "Indicators", "Incidents"]
    assert f"| {step} | done after 1 failed attempt |" in text
    for rendered in (text, markup.unescape(html.render(report)), document(report, "json")):
        assert "etcd 3.6.14 on etcd-2 did not become healthy" in rendered


@virtual
async def test_failed_rollback_counts_as_reduced_redundancy_until_the_step_completes() -> None:
    cluster = simulated()
    cluster.world.never_ready.add(("etcd", "3.6.14"))
    cluster.world.on(
        "after", "switch", "etcd-2/etcd to 3.5.33", lambda w: w.never_ready.add(("etcd", "3.5.33"))
    )
    plan = build_plan(cluster, ETCD)
    await run_plan(cluster, plan)
    assert "(not resolved)" in markdown.render(report_of(cluster, plan))
    cluster.world.never_ready.clear()
    await resume_after(cluster, plan, 600.0)
    report = report_of(cluster, plan)
    assert ("failed rollback", "etcd on etcd-2") in kinds(report)
    assert report.redundancy
    assert report.redundancy.seconds > 600


@virtual
async def test_api_server_that_fails_by_itself_counts_as_reduced_redundancy() -> None:
    cluster = simulated(workers=1, workloads=False)
    host = cluster.world.hosts["cp-2"]
    cluster.world.excused.add(host.name)
    cluster.world.on(
        "after", "switch", "etcd-2/etcd to 3.6.14", lambda w: w.crash_loop(host, "kube-apiserver")
    )
    plan = build_plan(cluster, ETCD)
    await run_plan(cluster, plan)
    redundancy = report_of(cluster, plan).redundancy
    assert redundancy
    (outage,) = (o for o in redundancy.outages if o.component == "kube-apiserver")
    assert outage.host == "cp-2"
    assert outage.seconds > 30


@virtual
async def test_host_that_loses_power_is_reported_with_its_downtime() -> None:
    cluster = simulated()
    cluster.world.on("after", "switch", "etcd-2/etcd to 3.6.14", lambda w: w.reboot("etcd-2", 30.0))
    plan = build_plan(cluster, ETCD)
    await run_plan(cluster, plan)
    (incident,) = report_of(cluster, plan).incidents
    assert (incident.kind, incident.subject) == ("lost host", "etcd-2")
    assert incident.until == pytest.approx(incident.at + 30, abs=5)


@virtual
async def test_killed_process_and_pause_are_incidents() -> None:
    cluster = simulated()
    plan = build_plan(cluster, ETCD)
    with pytest.raises(Crash):
        await run_plan(cluster, plan, hook=EffectRecorder(2, "before"))
    cluster.journal.append(Paused(at=cluster.world.now + 1, run=RUN, why="payments.", by="ana"))
    await resume_after(cluster, plan, 120.0)
    interruption, pause = report_of(cluster, plan).incidents
    assert (interruption.kind, pause.kind) == ("interruption", "pause")
    assert pause.detail == "Paused by ana: payments."
    assert pause.until == pytest.approx(pause.at + 119, abs=1)


@virtual
async def test_unplanned_etcd_member_outage_is_an_incident() -> None:
    cluster = simulated()
    plan = build_plan(cluster, ETCD)
    await run_plan(cluster, plan)
    events = cluster.journal.events(RUN)
    start, end = measurement_window(events, 0.0)
    redundancy = report_of(cluster, plan).redundancy
    assert redundancy
    stop = next(outage for outage in redundancy.outages if outage.host == "etcd-2")
    records = [
        probe_records.MemberSeen(at=stop.at + offset, host=host, up=up)
        for offset, up in ((0.5, False), (1.5, True))
        for host in ("etcd-1", "etcd-2")
    ]
    write = probe_records.EtcdWrite(
        at=start, writer=0, version=0, ms=2.0, revision=7, endpoint="etcd-3"
    )
    assert kinds(build(plan, events, measure([write, *records], start, end))) == [
        ("etcd member outage", "etcd-1")
    ]
    # A member that is still down when the measurement ends has not recovered.
    for seen, is_resolved in ((records, True), (records[:1], False)):
        (incident,) = build(plan, events, measure([write, *seen], start, end)).incidents
        assert (incident.until is not None) == is_resolved


@virtual
async def test_error_text_from_a_host_cannot_become_markup() -> None:
    cluster = simulated()
    plan = build_plan(cluster, ETCD)
    await run_plan(cluster, plan)
    why = "```<img src=x>`\n# heading\n[link](https://example.test) `pawl run`"
    cluster.journal.append(StepFailed(at=cluster.world.now, run=RUN, step="preflight", why=why))
    report = report_of(cluster, plan)
    text = markdown.render(report)
    assert not re.search(r"(?m)(?<!\\)<img|^ *(- )?# heading|(?<!\\)\[link", text)
    assert " `pawl run`" in text
    assert "<img" not in html.render(report)


@virtual
async def test_report_of_a_kubeadm_upgrade_begins_with_the_remaining_tasks() -> None:
    cluster = simulated(kubeadm=True, etcd_version="3.6.8")
    plan = plan_with_drain_forecast(cluster, FULL_UPGRADE)
    await run_plan(cluster, plan)
    tasks = markdown.render(report_of(cluster, plan)).split("\n## ")[1]
    assert tasks.startswith("Follow-up tasks")
    assert "configuration management" in tasks
    assert "etcd snapshot" in tasks


@virtual
async def test_kubelet_rollback_is_not_verified_by_a_stale_node_status() -> None:
    cluster = simulated(workers=1, etcd_version="3.6.14", kubernetes="1.36.0")
    cluster.world.crashing |= {("kubelet", "1.37.0"), ("kubelet", "1.36.0")}
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(cluster, plan)
    assert "The rollback to 1.36.0 failed" in result.why
    assert ("failed rollback", "kubelet on worker-1") in kinds(report_of(cluster, plan))
    assert cluster.world.nodes["worker-1"].unschedulable


@virtual
async def test_restarted_api_server_counts_as_out_of_service_until_it_is_in_the_balancer() -> None:
    cluster = simulated(workers=1, kubeadm=True, etcd_version="3.6.14")
    cluster.world.on(
        "after", "stop", "cp-2/etcd", lambda w: w.crashing.add(("etcd@cp-2", "3.6.14"))
    )
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(cluster, plan)
    redundancy = report_of(cluster, plan).redundancy
    assert redundancy
    last = [o for o in redundancy.outages if o.component == "kube-apiserver"][-1]
    assert (last.host, last.until) == ("cp-2", pytest.approx(result.at, abs=1))


@virtual
async def test_host_that_stays_unreachable_is_the_first_remaining_task() -> None:
    cluster = SimCluster(elections=None, workers=1, policy=replace(POLICY, recovery_timeout=20.0))
    cluster.world.on("after", "stop", "cp-1/kube-apiserver", lambda w: w.reboot("cp-1", 9000.0))
    plan = build_plan(cluster, Target(kubernetes="1.37.0"))
    result = await run_plan(cluster, plan)
    assert result.why.splitlines()[0].endswith("`pawl run`.")
    report = report_of(cluster, plan)
    assert "left out of service" not in report.verdict.summary
    assert report.follow_ups[0].startswith("Restore SSH access to host cp-1.")


@pytest.mark.parametrize(("healthy_at", "expected"), [(2.0, []), (40.0, [40.0])])
@virtual
async def test_wait_for_a_window_does_not_extend_a_health_wait(
    healthy_at: float, expected: list[float]
) -> None:
    events = [
        Waiting(at=0.0, run=RUN, step="a", why="etcd lags.", unhealthy=True),
        Waiting(at=healthy_at, run=RUN, step="a", why="The window is closed."),
        StepStarted(at=3600.0, run=RUN, step="a", attempt=1),
    ]
    plan = build_plan(SimCluster(workers=1), Target(kubernetes="1.36.1"))
    assert [incident.until for incident in incidents(plan, events)] == expected


@virtual
async def test_only_api_server_has_announced_downtime_only_in_plans_that_restart_it() -> None:
    cluster = simulated(control_planes=1, etcd=1, kubeadm=True)
    plan = build_plan(cluster, FULL_UPGRADE)
    await run_plan(cluster, plan)
    report = report_of(cluster, plan)
    assert "PAWL-C003" in {f.code for f in plan.findings}
    assert (
        {r.steps[0]: r.predicted for r in report.applications if r.application == API}
        == plan.api_downtime
        != {}
    )
    assert (report.incidents, report.verdict.failed) == ((), ())
    assert not {"PAWL-C003", "PAWL-E009"} & {
        f.code for f in build_plan(cluster, FULL_UPGRADE).findings
    }
