"""Somebody makes another plan, only to look: the approved one keeps its turn."""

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


def test_a_newer_plan_takes_the_approved_ones_turn_only_once_it_is_approved(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    other, fleet = newer(site), load_fleet(fleet_yaml(tmp_path, ["dev"]))

    async def begins() -> str:
        async with open_tracked_clusters(fleet) as clusters:
            answers = decide(fleet.waves, await rollout_members(fleet, clusters), time.time())
            assert isinstance(answers["dev-1"], StartNow)
            return clusters[0].standing.plan

    for plan in (site.plan, other):
        assert anyio.run(begins) == plan.digest
        assert select_run(site.journal, "", time.time())[0] == plan
        site.plan = other
        site.approved()


def test_a_wave_that_was_planned_anew_is_approved_anew(tmp_path: Path) -> None:
    """What `pawl fleet approve` shows are the newest plans, though older ones are approved."""
    site = Site(tmp_path, "dev-1").planned().approved("plan", "control-plane-finish")
    other, fleet = newer(site), load_fleet(fleet_yaml(tmp_path, ["dev"]))
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["plan"])
    assert [each.plan for each in found.plans] == [other]


def test_points_of_no_return_are_approved_of_the_plan_that_runs_next(tmp_path: Path) -> None:
    """Those of the newer plan were, and the run stopped in the night."""
    site = Site(tmp_path, "dev-1").planned().approved()
    newer(site)
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["etcd-last-member"])
    assert [each.plan for each in found.plans] == [site.plan]


def test_a_new_plan_takes_the_place_of_one_that_an_older_pawl_made(tmp_path: Path) -> None:
    """ "Make a new plan", the fleet said, and nobody could approve the one that was made."""
    site = Site(tmp_path, "dev-1")
    plan = site.plan
    site.with_old_plan_schema().planned().approved()
    site.plan = plan
    site.planned()
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))

    async def stands() -> None:
        async with open_tracked_clusters(fleet) as clusters:
            assert clusters[0].standing.kind == "approval"
            [member] = await rollout_members(fleet, clusters)
            assert (member.failed, member.begun) == ("", None)

    anyio.run(stands)
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["plan"])
    assert ([each.plan for each in found.plans], found.left_out) == ([plan], ())


def test_a_newer_plan_of_another_pawl_leaves_out_its_cluster_alone(tmp_path: Path) -> None:
    site, other = Site(tmp_path, "dev-1").planned().approved(), Site(tmp_path, "dev-2").planned()
    site.with_old_plan_schema().planned()
    fleet = load_fleet(fleet_yaml(tmp_path, ["dev"]))
    found = anyio.run(pending_approvals, fleet, fleet.waves[0], ["plan"])
    assert [each.plan for each in found.plans] == [other.plan]
    [left] = found.left_out
    assert left.startswith("dev-1: ")


def test_a_newer_plan_is_shown_and_approved_on_the_page(tmp_path: Path) -> None:
    """The approved one may be refused by now, for the cluster has changed."""
    site = Site(tmp_path, "dev-1").planned().approved()
    other, launcher = newer(site), RecordingLauncher()
    form = {"plan": other.digest, "name": "plan"}

    async def made_by(name: str) -> None:
        async with open_session(site.file, offline=True) as session:
            record_plan_author(session, site.plan, by="ana")
            record_plan_author(session, other, by=name)

    async def go() -> None:
        page = {"two_people": True, "user_header": "X-Forwarded-User"}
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

    anyio.run(go)


def test_no_newer_plan_is_offered_of_a_cluster_that_is_skipped(tmp_path: Path) -> None:
    """ "It replaces the approved plan , which is approved", the page said."""
    other = newer(Site(tmp_path, "dev-1").planned().approved())
    file = fleet_yaml(tmp_path, ["dev"], trusted_proxies=["10.0.0.5"])
    file.write_text(file.read_text() + "skip: [{cluster: dev-1, reason: gone}]")
    board = Dashboard.from_fleet(load_fleet(file))

    async def go() -> None:
        await board.poll()
        async with browser(board, RecordingLauncher()) as client:
            assert "newer plan" not in (await client.get("/cluster/dev-1")).text
            shown = (await client.get(f"/cluster/dev-1/plan/{other.digest}")).text
            assert "replaces the approved plan" not in shown
            assert "not the cluster's current plan" in shown

    anyio.run(go)
