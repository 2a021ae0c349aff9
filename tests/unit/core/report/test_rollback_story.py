"""The reports of an upgrade and of its rollback state the total outage, and whether it is over."""

import pytest
from msgspec.structs import replace

from pawl.core.model.events import AnyEvent, OutageChanged, RecoveryChanged, RunEnded, RunStarted
from pawl.core.model.outages import Outage, Recovery
from pawl.core.model.plan import Origin
from pawl.core.report import markdown
from pawl.core.report.report import build
from pawl.core.report.story import RecordedRun, tell_story
from support.sites import healthy_cluster_plan

ORDERS = "shop/Deployment/orders"
PLAN = healthy_cluster_plan()
UPGRADE = RecordedRun(
    PLAN,
    [
        RunStarted(at=900, run="up", plan=PLAN.digest, operator="o"),
        OutageChanged(at=1005, run="up", outage=Outage(subject=ORDERS, started=1000)),
        RunEnded(at=1060, run="up", outcome="aborted", why="The run was rolled back."),
    ],
)
DOWN = Recovery(subject=ORDERS, before_upgrade="healthy")
RECOVERED = replace(DOWN, status="recovered", at=1146)


def rollback(outcome: str, *records: Recovery) -> RecordedRun:
    events: list[AnyEvent] = [RunStarted(at=1064, run="back", plan="x", operator="o")]
    events += [RecoveryChanged(at=1146, run="back", recovery=record) for record in records]
    events.append(RunEnded(at=1300, run="back", outcome=outcome))
    return RecordedRun(replace(PLAN, kind="rollback", origin=Origin(run="up")), events)


@pytest.mark.parametrize(
    ("run", "total", "effect", "next_step"),
    [
        (rollback("done", RECOVERED), "(2 min 26 s)", "Yes. ", "pawl plan --to 1.37.0"),
        (rollback("done", DOWN), "(at least 5 min, not recovered)", "No. Still", "pawl status"),
        (rollback("failed", DOWN), "not recovered", "It is unfinished.", "pawl run back"),
        (rollback("aborted", RECOVERED), "(2 min 26 s)", "It was aborted.", "pawl rollback"),
        (
            rollback("done", RECOVERED, replace(DOWN, subject="kubelet on worker-1")),
            "kubelet on worker-1 (at least 3 min 56 s, not recovered)",
            "Partly. ",
            "Repair kubelet on worker-1",
        ),
    ],
)
def test_outage_counts_from_its_start_in_the_upgrade(
    run: RecordedRun, total: str, effect: str, next_step: str
) -> None:
    story = tell_story(UPGRADE, [run])
    assert total in dict(story.rows())["Total outage"]
    assert story.effect.startswith(effect)
    assert next_step in story.next_step


def test_report_of_the_upgrade_is_updated_by_its_rollback() -> None:
    assert "not recovered" in markdown.render(build(*UPGRADE, None))
    story = tell_story(UPGRADE, [rollback("done", RECOVERED)])
    text = markdown.render(build(*UPGRADE, None, story=story))
    assert "not recovered" not in text
    assert f"Unannounced downtime: {ORDERS} (2 min 26 s)" in text
    assert "`pawl report back`" in text
