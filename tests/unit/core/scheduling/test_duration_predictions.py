"""Predicting step durations from earlier runs and from earlier steps of the current run."""

from __future__ import annotations

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from pawl.core.model.actions import KINDS, Soak, StageBinaries, UpgradeNode
from pawl.core.model.binaries import Binaries
from pawl.core.model.events import AnyEvent, RunStarted, StepDone, StepStarted
from pawl.core.model.plan import Target
from pawl.core.model.version import Version
from pawl.core.planning.draft import Draft
from pawl.core.scheduling.predict import predict_step_seconds, wall_seconds
from pawl.core.scheduling.remaining import RemainingTime
from pawl.core.scheduling.step_durations import (
    MAX_SAMPLES,
    blend_duration,
    history_of_runs,
    measured_durations,
    rounded,
)
from support.cluster_states import cluster, config
from support.sample_plan import PLAN

TIMES = st.floats(0.1, 10_000.0)
BUSY = [s for s in PLAN.steps if not isinstance(s.action, Soak)]
NODE = UpgradeNode(node="w-1", source="1.36.0", target="1.37.0")


def sequential_events(factor: float) -> Iterable[AnyEvent]:
    """Yield sequential step events that take `factor` times their prediction, except for soaks."""
    now = 0.0
    for step in PLAN.steps:
        yield StepStarted(at=now, run="r", step=step.id, attempt=1)
        now += step.seconds * (1.0 if isinstance(step.action, Soak) else factor)
        yield StepDone(at=now, run="r", step=step.id)


# -- earlier runs ----------------------------------------------------------------------------------


@given(TIMES, st.lists(TIMES, min_size=1, max_size=MAX_SAMPLES))
def test_prediction_is_between_the_default_and_the_observations(
    shipped: float, times: list[float]
) -> None:
    found = blend_duration(shipped, times)
    assert min(shipped, *times) - 1e-6 <= found <= max(shipped, *times) + 1e-6


@given(TIMES, TIMES, st.integers(3, MAX_SAMPLES))
def test_single_outlier_has_no_effect(shipped: float, usual: float, steps: int) -> None:
    assert blend_duration(shipped, [usual] * steps) == blend_duration(
        shipped, [1e9] + [usual] * (steps - 1)
    )


@given(TIMES, TIMES)
def test_many_observations_outweigh_the_default(shipped: float, usual: float) -> None:
    few, many = (abs(blend_duration(shipped, [usual] * n) - usual) for n in (1, MAX_SAMPLES))
    assert many <= few + 1e-6
    assert many <= 0.1 * abs(shipped - usual) + 1e-6


def test_default_is_used_without_observations() -> None:
    assert blend_duration(13.0, ()) == 13.0


@pytest.mark.parametrize(("seconds", "expected"), [(127.3, 130.0), (7.04, 7.0), (0.0, 0.0)])
def test_learned_duration_has_two_significant_digits(seconds: float, expected: float) -> None:
    assert rounded(seconds) == expected


def test_history_keeps_a_limited_number_of_recent_steps() -> None:
    step = BUSY[0]

    def run(seconds: float) -> list[AnyEvent]:
        return [
            StepStarted(at=0, run="r", step=step.id, attempt=1),
            StepDone(at=seconds, run="r", step=step.id),
        ]

    found = history_of_runs((PLAN, run(float(n))) for n in range(1, 100))
    assert found == {step.action.kind: tuple(float(n) for n in range(1, MAX_SAMPLES + 1))}


def test_control_plane_node_durations_are_not_used_for_workers() -> None:
    """Regression test: three such nodes caused a prediction of 6 min 10 s for a 40 s worker."""
    plane = replace(NODE, restarts=("kube-apiserver",))
    assert plane.rollout_seconds(cluster()) > NODE.rollout_seconds(cluster())
    plan = replace(PLAN, steps=(replace(BUSY[0], action=plane),))
    events = [
        StepStarted(at=0, run="r", step=BUSY[0].id, attempt=1),
        StepDone(at=50, run="r", step=BUSY[0].id),
    ]
    seen = history_of_runs([(plan, events)])
    assert [predict_step_seconds(a, {}, seen)[1] for a in (plane, NODE)] == ["runs", "default"]


def test_time_without_a_running_process_is_not_measured() -> None:
    first, second = BUSY[0].id, BUSY[1].id
    events = (
        StepStarted(at=0, run="r", step=first, attempt=1),
        RunStarted(at=9000, run="r", plan=PLAN.digest, operator="o", resumed=True),
        StepDone(at=9001, run="r", step=first, note="Already done."),
        StepStarted(at=9002, run="r", step=second, attempt=1),
        StepDone(at=9001, run="r", step=second),  # the clock was set back
    )
    assert measured_durations(PLAN, events) == []


def test_node_with_more_pods_is_predicted_to_take_longer() -> None:
    pods = {"w-1": 60.0, "w-2": 20.0, "w-3": 20.0}
    seen = {NODE.kind: (100.0,) * MAX_SAMPLES}
    large, small = (
        predict_step_seconds(replace(NODE, node=node), pods, seen) for node in ("w-1", "w-2")
    )
    assert large[1] == small[1] == "runs"
    assert large[0] > 1.5 * small[0]
    assert predict_step_seconds(NODE, pods, {}) == (60.0 + NODE.SECONDS_WITHOUT_DRAIN, "pods")


def test_every_step_kind_is_predicted_without_history() -> None:
    assert {k.SECONDS for k in KINDS.values() if k is not Soak} >= {NODE.SECONDS}
    assert predict_step_seconds(NODE, {}, {}) == (NODE.SECONDS, "default")


def test_staging_estimate_counts_the_packages_that_a_host_lacks() -> None:
    state, rate = cluster(), int(StageBinaries.PACKAGE_BYTES_PER_SECOND)
    binaries = tuple(
        Binaries(component=name, version="1.37.0", files={"a.deb": "a"}, package_bytes=size)
        for name, size in (("kube-proxy", rate), ("kubelet", 20 * rate))
    )
    draft = Draft(state, Target(), config(state), {}, binaries=binaries)
    for _ in range(2):  # A release is staged once.
        draft.stage("nodes", "worker-1", "kubelet", Version.parse("1.37.0"))
    assert [s.seconds - StageBinaries.SECONDS for s in draft.steps] == [20]


# -- this run --------------------------------------------------------------------------------------


def test_remaining_time_matches_predictions_for_an_on_schedule_run() -> None:
    remaining = RemainingTime(PLAN, set())
    assert remaining.seconds(0.0) == pytest.approx(wall_seconds(PLAN.steps))
    for event in sequential_events(1.0):
        remaining.event(event)
        left = wall_seconds(PLAN.steps, remaining.done)
        if isinstance(event, StepDone):
            assert remaining.seconds(event.at) == pytest.approx(left)
    assert remaining.seconds(1e6) == 0.0


@pytest.mark.parametrize("factor", [0.3, 2.1, 5.0])
def test_estimate_adapts_to_the_actual_pace_in_the_first_half(factor: float) -> None:
    remaining = RemainingTime(PLAN, set())
    events = list(sequential_events(factor))
    for event in events[: len(events) // 2]:
        remaining.event(event)
    left = [s for s in PLAN.steps if s.id not in remaining.done]
    real = {s.id: s.seconds * (1 if isinstance(s.action, Soak) else factor) for s in left}
    truth = wall_seconds([replace(s, seconds=real[s.id]) for s in left])
    assert remaining.seconds(events[len(events) // 2 - 1].at) == pytest.approx(truth, rel=0.25)


def test_slow_staging_mainly_affects_the_estimate_for_the_same_component() -> None:
    staging = [s.id for s in PLAN.steps if "/stage/kube-apiserver/" in s.id]
    other = next(s.id for s in PLAN.steps if "/stage/kube-scheduler/" in s.id)
    remaining = RemainingTime(PLAN, set())
    remaining.event(StepStarted(at=0, run="r", step=staging[0], attempt=1))
    predicted = remaining.predicted(40.0)
    assert predicted[staging[1]] > 5 * predicted[other]


def test_time_left_grows_while_a_step_takes_too_long() -> None:
    remaining = RemainingTime(PLAN, set())
    remaining.event(StepStarted(at=0, run="r", step=PLAN.steps[0].id, attempt=1))
    assert remaining.seconds(600.0) > remaining.seconds(300.0) > wall_seconds(PLAN.steps)


@given(st.lists(st.tuples(st.sampled_from(PLAN.steps), st.floats(-5.0, 1e5)), max_size=20))
def test_time_left_is_never_negative(samples: list[tuple[object, float]]) -> None:
    remaining, now = RemainingTime(PLAN, set()), 0.0
    for step, seconds in samples:
        remaining.event(StepStarted(at=now, run="r", step=step.id, attempt=1))  # type: ignore[attr-defined]
        now += seconds
        remaining.event(StepDone(at=now, run="r", step=step.id))  # type: ignore[attr-defined]
        assert 0.0 <= remaining.seconds(now) < float("inf")
