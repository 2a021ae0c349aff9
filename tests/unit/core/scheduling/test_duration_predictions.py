"""Predicting step durations from earlier runs and from earlier steps of the current run."""

from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import UNSET
from msgspec.structs import replace

from pawl.core.model.actions import KINDS, Soak, StageBinaries, UpgradeNode
from pawl.core.model.binaries import Binaries
from pawl.core.model.events import (
    AnyEvent,
    Quarantined,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
)
from pawl.core.model.plan import Estimate, Step, Target
from pawl.core.model.replay import fold
from pawl.core.model.run_state import RunState
from pawl.core.model.version import Version
from pawl.core.planning.draft import Draft
from pawl.core.scheduling.predict import (
    default_step_seconds,
    describe_duration,
    estimate_of,
    wall_range,
    wall_seconds,
)
from pawl.core.scheduling.remaining import RemainingTime, RunPace
from pawl.core.scheduling.step_durations import RunTimings, measure_run, rounded, with_measured_pace
from support.cluster_states import cluster, config
from support.sample_plan import PLAN

BUSY = [s for s in PLAN.steps if not isinstance(s.action, Soak)]
NODE = UpgradeNode(node="w-1", source="1.36.0", target="1.37.0")


def sequential_events(factor: float, steps: Iterable[Step] = PLAN.steps) -> Iterable[AnyEvent]:
    """Yield sequential step events that take `factor` times their prediction, except for waits."""
    now = 0.0
    for step in steps:
        yield StepStarted(at=now, run="r", step=step.id, attempt=1)
        waits = step.seconds if isinstance(step.action, Soak) else estimate_of(step).waits
        now += waits + factor * (step.seconds - waits)
        yield StepDone(at=now, run="r", step=step.id)


def nodes(*defaults: float, waits: float = 0.0, action: UpgradeNode = NODE) -> tuple[Step, ...]:
    """Return node upgrades with these default durations."""
    return tuple(
        Step(
            id=str(number),
            phase="nodes",
            action=action,
            seconds=seconds,
            estimate=Estimate(default=seconds, waits=waits),
        )
        for number, seconds in enumerate(defaults)
    )


def measured(steps: tuple[Step, ...], *seconds: float) -> RunTimings:
    """Return the timings of a run in which the steps took these seconds."""
    events: list[AnyEvent] = []
    for step, took in zip(steps, seconds, strict=True):
        events.append(StepStarted(at=0, run="r", step=step.id, attempt=1))
        events.append(StepDone(at=took, run="r", step=step.id))
    return measure_run(replace(PLAN, steps=steps), fold(events))


def predicted(steps: tuple[Step, ...], *history: RunTimings) -> list[float]:
    return [step.seconds for step in with_measured_pace(steps, history)]


# -- earlier runs ----------------------------------------------------------------------------------


@pytest.mark.parametrize("factor", [0.1, 0.34, 1.0, 2.9, 10.0])
def test_one_run_is_enough_to_learn_the_pace(factor: float) -> None:
    events = list(sequential_events(factor))
    steps = with_measured_pace(PLAN.steps, [measure_run(PLAN, fold(events))])
    took = {e.step: e.at for e in events if isinstance(e, StepDone)}
    real = [replace(s, seconds=took[s.id] - e.at) for s, e in zip(steps, events[::2], strict=True)]
    assert wall_seconds(steps) == pytest.approx(wall_seconds(real), rel=0.05)
    assert describe_duration(steps).startswith("about ")
    low, high = wall_range(PLAN.steps)
    assert (low < wall_seconds(real) < high) == (1 / 3 < factor < 3)


def test_range_without_measurements_is_rounded_outward_and_keeps_soaks_exact() -> None:
    soak = next(s for s in PLAN.steps if isinstance(s.action, Soak))
    assert wall_range([soak]) == (soak.seconds, soak.seconds)
    assert describe_duration(with_measured_pace(nodes(500), [])) == "2 min to 25 min"
    assert describe_duration(with_measured_pace(nodes(10), [])) == "3 s to 30 s"


def test_estimate_follows_the_pods_of_each_node_at_the_measured_pace() -> None:
    assert predicted(nodes(20, 60), measured(nodes(20, 20), 40, 40)) == [40, 120]
    assert default_step_seconds(NODE, {"w-1": 60.0}) == (60.0 + NODE.SECONDS_WITHOUT_DRAIN, "pods")


def test_configured_waits_do_not_follow_the_pace() -> None:
    assert predicted(nodes(420, waits=400), measured(nodes(20), 5)) == [405]
    assert predicted(nodes(20), measured(nodes(420, waits=400), 440)) == [40]


def test_step_with_an_incident_has_a_limited_effect() -> None:
    assert predicted(nodes(20), measured(nodes(*[20] * 10), *[20] * 9, 9000)) == [24]
    assert predicted(nodes(20), measured(nodes(20), 90_000)) == [400]


def test_median_of_the_latest_three_runs_counts() -> None:
    history = [measured(nodes(20), seconds) for seconds in (300, 40, 30, 1, 1, 1)]
    assert predicted(nodes(20), *history) == [40]


def test_plan_without_default_durations_contributes_its_actual_ones() -> None:
    """The defaults of another version of pawl may have been very different."""
    old = tuple(replace(step, estimate=UNSET) for step in nodes(500, 500))
    assert predicted(nodes(20, 40), measured(old, 60, 60)) == [40, 80]


def test_unmeasured_kind_follows_the_other_kinds_but_keeps_its_range() -> None:
    """Regression test: three such nodes caused a prediction of 6 min 10 s for a 40 s worker."""
    plane = replace(NODE, restarts=("kube-apiserver",))
    history = [measured(nodes(300, 300, action=plane), 150, 150)]
    (worker,) = with_measured_pace(nodes(30), history)
    assert (worker.seconds, worker.estimate_source) == (16, "default")
    assert wall_range([worker]) == (10, 90)


@pytest.mark.parametrize(("seconds", "expected"), [(127.3, 130.0), (7.04, 7.0), (0.0, 0.0)])
def test_learned_duration_has_two_significant_digits(seconds: float, expected: float) -> None:
    assert rounded(seconds) == expected


RESUMED = RunStarted(at=9000, run="r", plan=PLAN.digest, operator="o", resumed=True)
RETRIED = StepStarted(at=9000, run="r", step="0", attempt=2)
DISTURBANCES: dict[str, tuple[list[AnyEvent], float]] = {
    "killed, and found complete": ([RESUMED], 9001),
    "paused and resumed": ([RESUMED, RETRIED], 9001),
    "failed and retried": ([StepFailed(at=5, run="r", step="0", why="w"), RETRIED], 9001),
    "quarantined": ([Quarantined(at=900, run="r", step="0", node=NODE.node, why="w")], 901),
    "clock set back": ([], -1),
}


@pytest.mark.parametrize("name", DISTURBANCES)
def test_disturbed_step_is_not_measured(name: str) -> None:
    between, end = DISTURBANCES[name]
    plan, start = replace(PLAN, steps=nodes(20)), StepStarted(at=0, run="r", step="0", attempt=1)
    view = fold([start, *between, StepDone(at=end, run="r", step="0")])
    assert measure_run(plan, view).kinds == {}
    assert RunPace(plan, view).seconds(plan.steps[0]) == 20


def test_every_step_kind_is_predicted_without_history() -> None:
    assert {k.SECONDS for k in KINDS.values() if k is not Soak} >= {NODE.SECONDS}
    assert default_step_seconds(NODE, {}) == (NODE.SECONDS, "default")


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
    staging = [s for s in PLAN.steps if "/stage/kube-apiserver/" in s.id]
    other = next(s for s in PLAN.steps if "/stage/kube-scheduler/" in s.id)
    pace = RunPace(PLAN, fold([StepStarted(at=0, run="r", step=staging[0].id, attempt=1)]), 40.0)
    assert pace.seconds(staging[1]) > 5 * pace.seconds(other)


def test_resumed_run_keeps_the_pace_of_the_earlier_process() -> None:
    events = list(sequential_events(3.0, PLAN.steps[:20]))
    view, uninterrupted = fold(events), RemainingTime(PLAN, set())
    for event in events:
        uninterrupted.event(event)
    resumed = RemainingTime(PLAN, set(view.done))
    resumed.resume_from(view)
    assert resumed.seconds(1e6) == uninterrupted.seconds(1e6) > wall_seconds(PLAN.steps, view.done)


@pytest.mark.parametrize(("factor", "low", "high"), [(1.0, 30, 30), (8.0, 160, 240)])
def test_slow_end_follows_the_completed_steps(factor: float, low: float, high: float) -> None:
    plan = replace(PLAN, steps=with_measured_pace(nodes(20, 20, 20), []))
    assert RunPace(plan, RunState()).max_seconds(plan.steps[2]) == 60
    view = fold(sequential_events(factor, plan.steps[:2]))
    assert low <= RunPace(plan, view).max_seconds(plan.steps[2]) <= high


def test_time_left_grows_while_a_step_takes_too_long() -> None:
    remaining = RemainingTime(PLAN, set())
    remaining.event(StepStarted(at=0, run="r", step=PLAN.steps[0].id, attempt=1))
    assert remaining.seconds(120.0) > remaining.seconds(60.0) > wall_seconds(PLAN.steps)


@given(st.lists(st.tuples(st.sampled_from(PLAN.steps), st.floats(-5.0, 1e5)), max_size=20))
def test_time_left_is_never_negative(samples: list[tuple[object, float]]) -> None:
    remaining, now = RemainingTime(PLAN, set()), 0.0
    for step, seconds in samples:
        remaining.event(StepStarted(at=now, run="r", step=step.id, attempt=1))  # type: ignore[attr-defined]
        now += seconds
        remaining.event(StepDone(at=now, run="r", step=step.id))  # type: ignore[attr-defined]
        assert 0.0 <= remaining.seconds(now) < float("inf")
