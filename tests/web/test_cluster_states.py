"""The states that depend on what a run has left, on previews, and on the process of a plan."""

import time
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from pawl.app import operator_commands
from pawl.app.runs.selection import select_run
from pawl.app.wiring import open_session
from pawl.cli.main import main
from pawl.core.decision.run_notifications import alert_for, notification
from pawl.core.model.errors import PawlError
from pawl.core.model.events import (
    Approved,
    HealthChecksEvaluated,
    Paused,
    PlanPreviewed,
    StopObserved,
    VerdictRecorded,
)
from pawl.core.model.plan import Origin, Plan
from pawl.core.model.run_state import GATES, RunState
from pawl.core.model.settings.notifiers import NotifierConfig
from pawl.web.dashboard_cluster import DashboardCluster
from pawl.web.report_cache import ReportCache
from support.pki import credentials
from support.sites import RecordingLauncher, Site, signed_in_client, status_of

SAME = {"kube-apiserver": ("1.37.0",), "kubelet": ("1.37.0",), "etcd": ("3.6.14",)}
MIXED = SAME | {"kubelet": ("1.36.0", "1.37.0")}
LATER = f"FREQ=MONTHLY;BYMONTHDAY={(time.gmtime().tm_mday + 13) % 28 + 1}"
CLOSED: dict[str, object] = {"window": [{"rule": LATER, "duration": 86400}]}


def stopped(
    at: Path,
    outcome: str,
    versions: dict[str, tuple[str, ...]] = SAME,
    down: tuple[str, ...] = (),
    text: str = "",
) -> Site:
    site = Site(at, "shop").planned().approved().with_started_run(3, alive=False)
    stop = StopObserved(at=time.time(), run=site.run, versions=versions, down=down, text=text)
    site.journal.append(stop)
    site.ended(outcome, "It has stopped.")
    return with_verdict(site, "It is complete.") if outcome == "done" else site


def with_verdict(site: Site, text: str, *, has_problems: bool = False) -> Site:
    site.journal.append(
        VerdictRecorded(at=time.time(), run=site.run, summary=text, has_problems=has_problems)
    )
    return site


def save_newer(site: Site, **changes: object) -> Plan:
    source = replace(site.plan.source, taken_at=time.time())
    site.plan = replace(site.plan, source=source, **changes).with_digest()
    return site.planned().plan


def post(at: Path, action: str, **form: str) -> tuple[int, list[str]]:
    """Submit a form as the user "lea". Return the HTTP status, and the runs that it has started."""
    launcher = RecordingLauncher()

    async def run() -> int:
        async with signed_in_client(at, launcher) as client:
            return (await client.post(f"/cluster/shop/{action}", data=form)).status_code

    return anyio.run(run), launcher.runs


def get(at: Path, path: str) -> str:
    async def run() -> str:
        async with signed_in_client(at, RecordingLauncher()) as client:
            return (await client.get(path)).text

    return anyio.run(run)


@pytest.mark.parametrize(
    ("outcome", "versions", "down", "kind", "metric", "needs_attention"),
    [
        ("aborted", SAME, (), "aborted", "idle", False),
        ("aborted", MIXED, (), "aborted", "problems", True),
        ("aborted", SAME | {"etcd": ("3.5.33", "3.6.14")}, (), "aborted", "problems", True),
        ("aborted", SAME, ("shop/Deployment/orders",), "aborted", "problems", True),
        ("done", SAME, (), "done", "done", False),
        ("done", MIXED, (), "mixed", "done", True),
    ],
)
def test_cluster_needs_attention_if_its_run_left_something_behind(
    tmp_path: Path,
    outcome: str,
    versions: dict[str, tuple[str, ...]],
    down: tuple[str, ...],
    kind: str,
    metric: str,
    needs_attention: bool,
) -> None:
    site = stopped(tmp_path, outcome, versions, down)
    status = status_of(site)
    assert (status.kind, status.needs_attention) == (kind, needs_attention)
    assert f'state="{metric}"' in get(tmp_path, "/metrics")
    assert outcome == "done" or bool(alert_for(status, RunState())) == needs_attention
    acceptance = Approved(at=time.time(), run="", digest=site.plan.digest, name=site.run, by="ana")
    site.journal.append(acceptance)
    assert not status_of(site).needs_attention


@pytest.mark.parametrize("outcome", ["paused", "failed"])
def test_stopped_run_shows_its_diagnosis(tmp_path: Path, outcome: str) -> None:
    diagnosis = "etcd is down on etcd-2.\n    Its log ends with: no space left on device"
    stopped(tmp_path, outcome, text=diagnosis)
    assert diagnosis in get(tmp_path, "/cluster/shop")


@pytest.mark.parametrize("outcome", ["done", "paused"])
def test_preview_of_a_rollback_counts_only_once_it_is_approved(
    tmp_path: Path, outcome: str
) -> None:
    site = stopped(tmp_path, outcome)
    before = status_of(site)
    rollback = save_newer(site, kind="rollback", origin=Origin(run=site.run))
    assert status_of(site) == before
    assert "Approve rollback" in get(tmp_path, f"/cluster/shop/plan/{rollback.digest[:12]}")
    status = status_of(site.approved())
    assert (status.kind, status.plan, status.is_rollback) == ("approved", rollback.digest, True)


def test_dry_run_does_not_hide_the_plan_that_needs_an_approval(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned()
    before = status_of(site)
    site.journal.append(PlanPreviewed(at=time.time(), run="", digest=save_newer(site).digest))
    assert status_of(site) == before


def test_process_that_could_not_start_is_shown_with_its_error(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned().approved()
    status = status_of(site.with_waiting_process(state="failed", error="The plan is outdated."))
    assert (status.kind, status.actions) == ("stopped", ("run", "cancel"))
    assert status.why.endswith("The plan is outdated.")


def test_plan_of_a_waiting_process_is_shown_although_a_newer_one_is_approved(
    tmp_path: Path,
) -> None:
    site = Site(tmp_path, "shop", CLOSED).planned().approved().with_waiting_process()
    older = site.plan
    save_newer(site)
    status = status_of(site.approved())
    assert (status.kind, status.plan, status.needs_attention) == ("waiting", older.digest, True)
    assert f"The newer plan {site.plan.digest[:12]} is approved" in get(tmp_path, "/")
    post(tmp_path, "cancel", plan=older.digest, reason="outdated")
    status = status_of(site)
    assert (status.kind, status.plan, status.concerns) == ("approved", site.plan.digest, ())


def test_rollback_is_neither_lost_nor_hidden_while_the_upgrade_has_a_process(
    tmp_path: Path,
) -> None:
    site = Site(tmp_path, "shop").planned().approved()
    site.with_started_run(next(i for i, step in enumerate(site.plan.steps) if step.approval))
    rollback = save_newer(site, kind="rollback", origin=Origin(run=site.run))
    assert status_of(site).kind == "approval"
    assert post(tmp_path, "approve", plan=rollback.digest, run="yes") == (409, [])
    assert f"pawl run {rollback.digest[:12]}" in status_of(site.approved()).concerns[0]


def test_outdated_approval_form_does_not_start_a_replaced_plan(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned().approved()
    older = site.plan
    save_newer(site)
    site.approved()
    assert post(tmp_path, "approve", plan=older.digest, run="yes") == (409, [])


def test_second_approver_is_recorded_once(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned().approved()
    for _ in range(2):
        assert post(tmp_path, "approve", plan=site.plan.digest, reason="CHG-2") == (303, [])
    assert get(tmp_path, "/cluster/shop").count("CHG-2") == 1


def test_approval_of_a_canceled_plan_names_the_process_that_still_waits(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop", CLOSED).planned().approved().with_waiting_process()
    post(tmp_path, "cancel", plan=site.plan.digest, reason="wrong day")
    assert "process is waiting" in get(tmp_path, f"/cluster/shop/plan/{site.plan.digest}")


def test_plan_that_depends_on_a_job_says_so_and_can_be_started(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop", CLOSED).planned().approved()
    assert "depends on a job" in status_of(site.with_waiting_process(state="scheduled")).why
    assert post(tmp_path, "run", plan=site.plan.digest) == (303, [site.plan.digest])
    assert "depends on a job" not in status_of(site).why


def test_estimate_names_the_approvals_for_which_the_run_will_stop(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop", CLOSED).planned().approved("plan", "etcd-last-member")
    site.with_waiting_process()
    assert "if someone approves control-plane-finalize in time" in get(tmp_path, "/")
    site.approved("control-plane-finalize")
    assert "if someone approves" not in get(tmp_path, "/")


def test_pause_prevents_the_rollback_after_a_failed_metric_check(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop", {"metric_checks": {"on_fail": "roll-back-nodes"}})
    site.planned().approved().with_started_run(3)
    site.journal.append(
        HealthChecksEvaluated(at=time.time(), run=site.run, verdict="fail", why="", failed=("a",))
    )
    site.journal.append(Paused(at=time.time(), run=site.run, by=GATES, why="5xx"))
    assert "rolls back the nodes" in status_of(site).why
    post(tmp_path, "pause", plan=site.plan.digest, run=site.run)
    assert status_of(site).why.endswith("Requested by lea: Requested by an operator.")


def test_next_plan_does_not_hide_the_problems_of_a_run(tmp_path: Path) -> None:
    site = with_verdict(Site(tmp_path, "shop", CLOSED).with_completed_run(), "", has_problems=True)
    save_newer(site)
    status = status_of(site.approved().with_waiting_process(after_epoch=0))
    assert (status.kind, status.needs_attention) == ("waiting", True)
    assert f"pawl report {site.run}" in status.concerns[0]


@pytest.mark.parametrize("kind", ["mixed", "problems"])
def test_partial_run_and_run_without_a_verdict_need_attention_until_they_are_accepted(
    tmp_path: Path, kind: str
) -> None:
    site = Site(tmp_path, "shop").planned().approved()
    site.with_started_run(len(site.plan.steps), alive=False)
    site.journal.append(StopObserved(at=time.time(), run=site.run, versions=MIXED))
    site.ended("done", "All done.")
    status = status_of(with_verdict(site, "It is complete.") if kind == "mixed" else site)
    assert (status.kind, status.needs_attention) == (kind, True)
    assert f"{site.run} --reason REASON" in get(tmp_path, "/cluster/shop")
    with pytest.raises(SystemExit) as exited:
        main(["approve", site.run, "--reason", "intended", "--config", str(site.file)])
    assert not exited.value.code
    assert not status_of(site).needs_attention


def test_notification_has_a_line_for_each_statement(tmp_path: Path) -> None:
    status = status_of(with_verdict(stopped(tmp_path, "done"), "It is complete.\nCommand: rm"))
    alert = alert_for(status, RunState())
    assert alert
    reader = NotifierConfig(name="chat", kind="slack")
    text = notification("shop", alert, status, reader, "").text
    assert text.startswith("It is complete.\n  Command: rm\n\nCommand: pawl report")


def test_abort_cancels_a_scheduled_plan_and_the_plans_that_it_replaced(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site = Site(tmp_path, "shop", CLOSED).planned().approved()
    save_newer(site)
    credentials(site.approved().at)
    for command, code, kind in (
        ("run --no-wait", 1, "waiting"),
        ("run --no-wait", 1, "waiting"),
        ("runs abort", 0, "idle"),
    ):
        with pytest.raises(SystemExit) as exited:
            main([*command.split(), "--config", str(site.file)])
        assert (exited.value.code or 0, status_of(site).kind) == (code, kind)
    assert f"canceled plan {site.plan.digest[:12]}" in capsys.readouterr().out
    assert sum(type(e).__name__ == "StartRequested" for e in site.journal.events("")) == 1
    with pytest.raises(PawlError, match="nothing to run"):
        select_run(site.journal, "", time.time())
    assert status_of(site.approved()).kind == "approved"


@pytest.mark.anyio
async def test_report_is_built_again_only_if_it_can_have_changed(tmp_path: Path) -> None:
    site, reports = stopped(tmp_path, "paused"), ReportCache()
    cluster, upgrade = DashboardCluster(site.file, "shop"), site.run

    async def page() -> str:
        cluster.invalidate_status()
        await cluster.poll(time.time())
        return await reports.page(cluster, upgrade)

    assert await page() is not await page()
    async with open_session(site.file, offline=True) as session:
        operator_commands.abort(session, why="see pawl status and `this`", by="lea")
    site.ended("aborted", "Aborted by lea: see pawl status and `this`.")
    first = await page()
    assert first is await page()
    assert first.count("by lea: see pawl status and `this`") == 2, "the verdict and the incident"
    save_newer(site, kind="rollback", origin=Origin(run=upgrade))
    site.run = "run-back"
    site.with_completed_run()
    assert 'href="/cluster/shop/report/run-back"' in await page()
    await cluster.aclose()
