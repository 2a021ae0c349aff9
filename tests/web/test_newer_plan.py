"""Creating a newer plan does not displace the plan that is already approved."""

import time
from pathlib import Path

import anyio
from msgspec.structs import replace

from pawl.app.operator_commands import record_plan_author
from pawl.app.runs.selection import select_run
from pawl.app.wiring import open_session
from pawl.core.model.plan import Plan
from support.sites import RecordingLauncher, Site, signed_in_client, status_of


def newer(site: Site) -> Plan:
    source = replace(site.plan.source, taken_at=time.time())
    target = replace(site.plan.target, etcd="")
    plan = replace(site.plan, source=source, target=target).with_digest()
    site.journal.save_plan(plan)
    return plan


def test_newer_plan_replaces_the_approved_plan_only_after_approval(tmp_path: Path) -> None:
    site = Site(tmp_path, "dev-1").planned().approved()
    other = newer(site)
    for plan in (site.plan, other):
        assert status_of(site).plan == plan.digest
        assert select_run(site.journal, "", time.time())[0] == plan
        site.plan = other
        site.approved()


def test_new_plan_replaces_a_plan_with_an_old_schema(tmp_path: Path) -> None:
    """Regression test: pawl requested a new plan, but the new plan could not be approved."""
    site = Site(tmp_path, "dev-1")
    plan = site.plan
    site.with_old_plan_schema().planned().approved()
    site.plan = plan
    site.planned()
    status = status_of(site)
    assert (status.kind, status.plan) == ("approval", plan.digest)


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
        async with signed_in_client(tmp_path, launcher, page=page) as client:
            place = f"/cluster/dev-1/plan/{other.digest}"
            assert place in (await client.get("/cluster/dev-1")).text
            assert "lea created this plan" in (await client.get(place)).text
            assert (await client.post("/cluster/dev-1/approve", data=form)).status_code == 403
        async with signed_in_client(tmp_path, launcher) as client:
            shown = (await client.get(place)).text
            assert f"replaces plan {site.plan.digest[:8]}" in shown
            assert (await client.post("/cluster/dev-1/approve", data=form)).status_code == 303
            now = (await client.get("/cluster/dev-1")).text
            assert f'name="plan" value="{other.digest}"' in now
            assert "newer plan" not in now

    anyio.run(run)


def test_plan_without_changes_needs_no_approval(tmp_path: Path) -> None:
    """`pawl upgrade` stores such a plan whenever it checks a cluster that is already upgraded."""
    site = Site(tmp_path, "dev-1").with_completed_run()
    site.plan = replace(site.plan, steps=site.plan.steps[:1])
    newer(site)
    assert status_of(site).kind == "done"
