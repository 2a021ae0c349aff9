"""Creating a newer plan does not displace the plan that is already approved."""

from __future__ import annotations

import time
from pathlib import Path

import anyio
from msgspec.structs import replace

from pawl.app.fleet.approve import pending_approvals
from pawl.app.fleet.members import open_tracked_clusters, rollout_members
from pawl.app.operator_commands import record_plan_author
from pawl.app.selection import select_run
from pawl.app.wiring import open_session
from pawl.core.adapters.config.fleet import load_fleet
from pawl.core.model.plan import Plan
from pawl.fleet.scheduler import StartNow, decide
from pawl.web.dashboard import Dashboard
from support.fleet import RecordingLauncher, Site, browser, client_with_decisions, fleet_yaml


def newer(site: Site) -> Plan:
    source = replace(site.plan.source, taken_at=time.time())
    target = replace(site.plan.target, etcd="")
    plan = replace(site.plan, source=source, target=target).with_digest()
    site.journal.save_plan(plan)
    return plan


def test_newer_plan_replaces_the_approved_plan_only_after_approval(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    other, fleet = newer(site), load_fleet(fleet_yaml(tmp_path, ["dev"]))

    async def next_plan() -> str:
        async with open_tracked_clusters(fleet) as clusters:
            decisions = decide(fleet.waves, await rollout_members(fleet, clusters), time.time())
            assert isinstance(decisions["dev-1"], StartNow)
            return clusters[0].status.plan

    for plan in (site.plan, other):
        assert anyio.run(next_plan) == plan.digest
        assert select_run(site.journal, "", time.time())[0] == plan
        site.plan = other
        site.approved()


def test_replanned_wave_needs_a_new_approval(tmp_path: Path) -> None:
    """`pawl fleet approve` shows the newest plans even if older ones are approved."""
    site = Site(tmp_path, "dev-1").planned().approved("plan", "control-plane-finalize")
    other, fleet = newer(site), load_fleet(fleet_yaml(tmp_path, ["dev"]))
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["plan"])
    assert [each.plan for each in found.plans] == [other]


def test_points_of_no_return_are_approved_for_the_plan_that_runs_next(tmp_path: Path) -> None:
    """Regression test: the approval went to the newer plan, and the run stopped overnight."""
    site = Site(tmp_path, "dev-1").planned().approved()
    newer(site)
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["etcd-last-member"])
    assert [each.plan for each in found.plans] == [site.plan]


def test_new_plan_replaces_a_plan_with_an_old_schema(tmp_path: Path) -> None:
    """Regression test: pawl requested a new plan, but the new plan could not be approved."""
    site = Site(tmp_path, "dev-1")
    plan = site.plan
    site.with_old_plan_schema().planned().approved()
    site.plan = plan
    site.planned()
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))

    async def check_status() -> None:
        async with open_tracked_clusters(fleet) as clusters:
            assert clusters[0].status.kind == "approval"
            [member] = await rollout_members(fleet, clusters)
            assert (member.failed, member.started_at) == ("", None)

    anyio.run(check_status)
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["plan"])
    assert ([each.plan for each in found.plans], found.exclusions) == ([plan], ())


def test_newer_plan_with_an_old_schema_excludes_only_its_cluster(tmp_path: Path) -> None:
    site, other = Site(tmp_path, "dev-1").planned().approved(), Site(tmp_path, "dev-2").planned()
    site.with_old_plan_schema().planned()
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["plan"])
    assert [each.plan for each in found.plans] == [other.plan]
    [left] = found.exclusions
    assert left.startswith("dev-1: ")


def test_newer_plan_is_shown_and_approved_in_the_web_ui(tmp_path: Path) -> None:
    """The approved plan may no longer be valid if the cluster has changed."""
    site = Site(tmp_path, "dev-1").planned().approved()
    other, launcher = newer(site), RecordingLauncher()
    form = {"plan": other.digest, "name": "plan"}

    async def made_by(name: str) -> None:
        async with open_session(site.file, offline=True) as session:
            record_plan_author(session, site.plan, by="ana")
            record_plan_author(session, other, by=name)

    async def run() -> None:
        page = {"require_second_approver": True, "user_header": "X-Forwarded-User"}
        await made_by("lea")
        async with client_with_decisions(tmp_path, launcher, page=page) as client:
            place = f"/cluster/dev-1/plan/{other.digest}"
            assert place in (await client.get("/cluster/dev-1")).text
            assert "lea created this plan" in (await client.get(place)).text
            assert (await client.post("/cluster/dev-1/approve", data=form)).status_code == 403
        async with client_with_decisions(tmp_path, launcher) as client:
            shown = (await client.get(place)).text
            assert f"replaces the approved plan {site.plan.digest[:8]}" in shown
            assert (await client.post("/cluster/dev-1/approve", data=form)).status_code == 303
            now = (await client.get("/cluster/dev-1")).text
            assert f"pawl run --config {site.file} {other.digest[:12]}" in now
            assert "newer plan" not in now

    anyio.run(run)


def test_newer_plan_is_not_offered_for_a_skipped_cluster(tmp_path: Path) -> None:
    """Regression test: the page claimed that the plan replaced an approved plan with no digest."""
    other = newer(Site(tmp_path, "dev-1").planned().approved())
    file = fleet_yaml(tmp_path, ["dev"], trusted_proxies=["10.0.0.5"])
    file.write_text(file.read_text() + "skip: [{cluster: dev-1, reason: gone}]")
    board = Dashboard.from_fleet(load_fleet(file))

    async def run() -> None:
        await board.poll()
        async with browser(board, RecordingLauncher()) as client:
            assert "newer plan" not in (await client.get("/cluster/dev-1")).text
            shown = (await client.get(f"/cluster/dev-1/plan/{other.digest}")).text
            assert "replaces the approved plan" not in shown
            assert "not the cluster's current plan" in shown

    anyio.run(run)
