"""Reports of runs with many nodes summarize similar rows and keep the exceptions."""

from pawl.core.model import events as e
from pawl.core.model.plan import Target
from pawl.core.planning.planner import plan
from pawl.core.report import html, markdown
from pawl.core.report.report import Report, build
from support.cluster_states import cluster, config

FAILED, SLOW = "nodes/1.37.0/upgrade/worker-17", "nodes/1.37.0/upgrade/worker-23"


def report_for(workers: int) -> Report:
    """Return the report of a run in which one node is slow and another needs a second attempt."""
    state = cluster(workers=workers, kubernetes="1.37.0", kubelet="1.36.0")
    made = plan(state, Target(kubernetes="1.37.0", only=("nodes",)), config(state))
    events: list[e.AnyEvent] = [
        e.RunStarted(at=1.0, run="r", plan=made.digest, operator="me"),
        e.StateObserved(at=1.0, run="r", when="before", state=state),
    ]
    now = 1.0
    for step in made.steps:
        events.append(e.StepStarted(at=now, run="r", step=step.id, attempt=1))
        if step.id == FAILED:
            events.append(e.StepFailed(at=now, run="r", step=step.id, why="The disk is full."))
            events.append(e.StepStarted(at=now, run="r", step=step.id, attempt=2))
        events += [
            e.EffectDone(at=now, run="r", step=step.id, effect=effect, target=step.action.node)
            for effect in (("cordon", "uncordon") if step.action.node else ())
        ]
        now += 50.0 if step.id == SLOW else 5.0
        events.append(e.StepDone(at=now, run="r", step=step.id))
        state = step.action.after(state)
    events.append(e.StateObserved(at=now, run="r", when="after", state=state))
    return build(made, [*events, e.RunEnded(at=now, run="r", outcome="done", why="")], None)


def test_report_does_not_grow_with_the_number_of_nodes() -> None:
    small, large = report_for(101), report_for(130)
    assert len(markdown.render(large).splitlines()) == len(markdown.render(small).splitlines())
    for element in ("<tr>", '<text class="l"'):
        assert html.render(large).count(element) == html.render(small).count(element) > 0


def test_summary_rows_keep_failed_steps_and_name_the_slowest() -> None:
    text = markdown.render(report_for(40))
    assert f"| {FAILED} | done after 1 failed attempt |" in text
    assert "| upgrade-node ×39 | done |" in text
    assert f"Slowest: {SLOW} (50 s)" in text


def test_report_of_a_small_cluster_lists_every_step() -> None:
    report = report_for(23)
    text = markdown.render(report)
    assert [s.id for s in report.steps if f"| {s.id} |" not in text] == []
