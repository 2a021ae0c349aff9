"""The text form of a plan contains everything that an operator needs before approving it."""

import pytest

from pawl.core.model.durations import format_duration
from pawl.core.model.rollout import DEFAULT_STAGING, ETCD_STAGING
from pawl.core.planning import render
from pawl.core.scheduling import predict
from support.sample_plan import PLAN


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (0.5, "0.5 s"),
        (9, "9 s"),
        (59.6, "1 min"),
        (90, "1 min 30 s"),
        (3600, "1 h"),
        (7265, "2 h 1 min"),
    ],
)
def test_durations_are_formatted(seconds: float, text: str) -> None:
    assert format_duration(seconds) == text


def test_text_contains_every_step_finding_approval_and_the_digest() -> None:
    text = render.text(PLAN)
    for step in PLAN.steps:
        assert step.id in text
        assert step.why in text
        assert step.risk in text
    assert "PAWL-W113" in text
    assert "Finalization (etcd-last-member)" in text
    assert "rollback   old-binary" in text
    assert PLAN.digest in text
    assert "Kubernetes 1.36.0 -> 1.37.0, etcd 3.5.33 -> 3.6.14" in text


def test_steps_that_run_together_count_once() -> None:
    when = predict.schedule(PLAN.steps)
    uploads = [when[s.id] for s in PLAN.steps if "/stage/" in s.id]
    for staging in (DEFAULT_STAGING, ETCD_STAGING):
        spans = [when[s.id] for s in PLAN.steps if s.staging_limit == staging]
        assert max(sum(b <= begin < e for b, e in spans) for begin, _ in spans) == staging.limit
    alone = sum(s.seconds for s in PLAN.steps)
    saved = sum(e - b for b, e in uploads) - predict.busy_seconds(uploads)
    assert predict.wall_seconds(PLAN.steps) <= alone - saved + 0.001


def test_completed_steps_and_elapsed_time_reduce_the_remaining_time() -> None:
    first, second = PLAN.steps[0], PLAN.steps[1]
    total = predict.wall_seconds(PLAN.steps)
    left = predict.schedule(PLAN.steps, done={first.id}, spent={second.id: second.seconds / 2})
    assert first.id not in left
    assert left[second.id] == (0.0, second.seconds / 2)
    assert max(end for _, end in left.values()) < total


def test_table_has_a_line_for_each_step() -> None:
    lines = render.table(PLAN).splitlines()
    assert len(lines) == len(PLAN.steps) + 1
    assert lines[0].split() == ["#", "STEP", "TIME", "ROLLBACK", "APPROVAL"]
