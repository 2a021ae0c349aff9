"""The web UI describes what each action starts, and when."""

from __future__ import annotations

import re
from pathlib import Path

import anyio
import pytest
from msgspec.structs import replace

from pawl.core.decision.cluster_status import status_of_plan
from pawl.core.model.run_state import RunState, StepState
from pawl.core.model.settings.policy import PolicyConfig
from pawl.core.scheduling.forecast import Forecast
from pawl.web.available_actions import ActionContext, action_buttons, describe_approval
from support.sites import (
    RecordingLauncher,
    Site,
    healthy_cluster_plan,
    signed_in_client,
)

NOW = 1_800_000_000.0  # Fri 15 January 2027, 08:00 UTC
LATER = Forecast(starts_at=NOW + 86_400.0, ends_at=NOW + 90_000.0)
HOUR = 3600.0
PLAN = healthy_cluster_plan()
FIRST, SECOND = (s.id for s in PLAN.steps[:2])
APPROVED = RunState(approvals=((PLAN.digest, "plan"),))
STARTED = replace(
    APPROVED,
    run="r",
    plan=PLAN.digest,
    steps={FIRST: StepState(id=FIRST, done=True), SECOND: StepState(id=SECOND, running=True)},
)


def action_context(view: RunState, *, alive: bool = False, **more: object) -> ActionContext:
    status = status_of_plan(PLAN, view, NOW, PolicyConfig(), alive=alive or bool(view.outcome))
    given: dict[str, object] = {
        "forecast": Forecast(starts_at=NOW, ends_at=NOW + HOUR),
        "alive": alive,
        **more,
    }
    return ActionContext(plan=PLAN, view=view, status=status, now=NOW, **given)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("of", "orders", "expected"),
    [
        (action_context(RunState()), [], ""),
        (action_context(APPROVED), ["run"], "The run starts immediately, done by about 09:00 UTC."),
        (
            action_context(APPROVED, forecast=LATER),
            ["run", "run-now"],
            "starts Sat 08:00 UTC, done by",
        ),
        (action_context(APPROVED, launched=True), [], ""),
        (action_context(STARTED, alive=True), ["pause", "abort"], f"pawl finishes {SECOND} first"),
        (action_context(STARTED), ["run", "abort"], "No process is running yet."),
        (
            action_context(replace(STARTED, outcome="failed", outcome_why="The disk is full.")),
            ["resume", "abort"],
            f"resumes with {SECOND}, after 1 of {len(PLAN.steps)} steps",
        ),
        (
            action_context(replace(STARTED, outcome="interrupted", outcome_why="Ctrl-C.")),
            ["run", "abort"],
            "No process is running yet.",
        ),
        (
            action_context(replace(STARTED, paused="Lunch.", paused_by="ana"), alive=True),
            ["resume", "abort"],
            "after 1 of",
        ),
        (
            action_context(replace(STARTED, outcome="waiting"), forecast=LATER),
            ["run-now", "abort"],  # A process is already waiting.
            "The run starts immediately",
        ),
        (
            action_context(replace(STARTED, paused="Lunch.", paused_by="ana"), forecast=LATER),
            ["resume", "abort"],  # "Run now" does not resume a paused run.
            "after 1 of",
        ),
        (
            action_context(replace(STARTED, aborted="No.", aborted_by="ana"), forecast=LATER),
            ["run", "abort"],  # Maintenance windows do not delay an abort.
            "No process is running yet.",
        ),
    ],
)
def test_available_actions_describe_their_effect(
    of: ActionContext, orders: list[str], expected: str
) -> None:
    found = action_buttons(of)
    assert [o.action for o in found] == orders
    assert expected in (found[0].description if found else "")


def test_approval_describes_what_it_starts() -> None:
    waiting = describe_approval(action_context(RunState(), launched=True))
    assert "is waiting for this approval. The run starts immediately" in waiting
    assert "Approving does not start the run" in describe_approval(action_context(RunState()))


def test_approver_sees_when_the_window_closes() -> None:
    """After a point of no return, the upgrade may have to wait for the next window."""
    fits = Forecast(starts_at=NOW, ends_at=NOW + HOUR, window_end=NOW + 2 * HOUR)
    late = replace(
        fits, window_end=NOW + HOUR / 2, resumes_at=NOW + 24 * HOUR, ends_at=NOW + 25 * HOUR
    )
    assert action_context(STARTED, alive=True, forecast=fits).timing == (
        "resumes immediately, done by about 09:00 UTC; it must stop by 10:00 UTC"
    )
    assert action_context(STARTED, alive=True, forecast=late).timing == (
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
