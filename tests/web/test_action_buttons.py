"""The web UI describes what each action starts, and when."""

import re
from pathlib import Path
from typing import get_args

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.decision.cluster_status import Action
from pawl.core.model.run_state import RunState, StepState
from pawl.core.scheduling.forecast import Forecast
from pawl.web.available_actions import ActionContext, action_button
from support.sites import (
    RecordingLauncher,
    Site,
    healthy_cluster_plan,
    signed_in_client,
)

NOW = 1_800_000_000.0  # Fri 15 January 2027, 08:00 UTC
LATER = Forecast(starts_at=NOW + 86_400.0, ends_at=NOW + 90_000.0)
HOUR = 3600.0
SOON = Forecast(starts_at=NOW, ends_at=NOW + HOUR)
PLAN = healthy_cluster_plan()
FIRST, SECOND = (s.id for s in PLAN.steps[:2])
APPROVED = RunState(approvals=((PLAN.digest, "plan"),))
STARTED = replace(
    APPROVED,
    run="r",
    plan=PLAN.digest,
    steps={FIRST: StepState(id=FIRST, done=True), SECOND: StepState(id=SECOND, running=True)},
)


def action_context(view: RunState, forecast: Forecast = SOON) -> ActionContext:
    return ActionContext(plan=PLAN, view=view, now=NOW, forecast=forecast)


@pytest.mark.parametrize(
    ("action", "context", "expected"),
    [
        ("run", action_context(APPROVED), "The run starts immediately, done by about 09:00 UTC."),
        ("run", action_context(APPROVED, LATER), "starts Sat 08:00 UTC, done by"),
        ("run-now", action_context(APPROVED, LATER), "The run starts immediately"),
        (
            "resume",
            action_context(replace(STARTED, outcome="failed")),
            f'Fix the cause first. The run resumes with "{PLAN.title_of(SECOND)}", after 1 of',
        ),
    ],
)
def test_actions_describe_their_effect(
    action: Action, context: ActionContext, expected: str
) -> None:
    assert expected in action_button(action, context).description


@pytest.mark.parametrize("action", get_args(Action))
def test_description_does_not_grow_with_the_cluster(action: Action) -> None:
    busy = replace(STARTED, steps={s.id: StepState(id=s.id, running=True) for s in PLAN.steps})
    assert len(action_button(action, action_context(busy)).description) < 200


@pytest.mark.anyio
async def test_approval_describes_what_it_starts(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned()
    for expected in ("Approving does not start the run", "this approval. The run starts imm"):
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            assert expected in (await client.get(f"/cluster/shop/plan/{site.plan.digest}")).text
        site.with_waiting_process()


def test_approver_sees_when_the_window_closes() -> None:
    """After a point of no return, the upgrade may have to wait for the next window."""
    fits = Forecast(starts_at=NOW, ends_at=NOW + HOUR, window_end=NOW + 2 * HOUR)
    late = replace(
        fits, window_end=NOW + HOUR / 2, resumes_at=NOW + 24 * HOUR, ends_at=NOW + 25 * HOUR
    )
    assert action_context(STARTED, fits).timing == (
        "resumes immediately, done by about 09:00 UTC; it must stop by 10:00 UTC"
    )
    assert action_context(STARTED, late).timing == (
        "resumes immediately, must stop by 08:30 UTC, resumes Sat 08:00 UTC, "
        "and is done by about Sat 09:00 UTC"
    )


def test_plan_lists_the_steps_that_need_another_approval(tmp_path: Path) -> None:
    """Regression test: the page listed points of no return that `policy.approvals` did not gate."""
    site = Site(tmp_path, "shop")
    own = [replace(s, approval="") if s.approval == "etcd-last-member" else s for s in PLAN.steps]

    async def page() -> str:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            return (await client.get(f"/cluster/shop/plan/{site.plan.digest}")).text

    for steps, expected in (
        (
            PLAN.steps,
            "stops before etcd-last-member and control-plane-finalize "
            "and waits for another approval",
        ),
        (tuple(own), "stops before control-plane-finalize and waits for another approval"),
    ):
        site.plan = replace(site.plan, steps=steps).with_digest()
        site.planned()
        assert expected in anyio.run(page)


def test_read_only_plan_page_states_the_consequence_of_the_pending_approval(tmp_path: Path) -> None:
    site = Site(tmp_path, "shop").planned().approved()
    index, step = next((i, s) for i, s in enumerate(site.plan.steps) if s.approval)
    site.with_started_run(index)

    async def page() -> str:
        async with signed_in_client(tmp_path, RecordingLauncher()) as client:
            path = f"/cluster/shop/plan/{site.plan.digest}"
            return (await client.get(path, headers={"X-Forwarded-Groups": "guests"})).text

    text = anyio.run(page)
    card = text.partition("<h2>Approval</h2>")[2].partition("</section>")[0]
    assert "use the CLI" in card
    assert step.action.consequence in card.replace("&#39;", "'")
    assert f"stops before {step.approval}" not in text


@pytest.mark.anyio
async def test_cluster_page_links_to_the_report_of_a_run(tmp_path: Path) -> None:
    Site(tmp_path, "shop").with_completed_run()
    async with signed_in_client(tmp_path, RecordingLauncher()) as client:
        page = (await client.get("/cluster/shop")).text
        (link,) = re.findall(r'href="(/cluster/shop/report/[^"]+)"', page)
        report = (await client.get(link)).text
        assert (await client.get("/cluster/shop/report/other")).status_code == 404
    assert "The upgrade completed" in report
    assert "<style>" not in report, "the content security policy would block it"
