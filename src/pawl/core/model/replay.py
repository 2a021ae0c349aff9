"""Computes the state of a run by replaying its journal events."""

from collections.abc import Collection, Iterable
from typing import assert_never

from msgspec.structs import replace

from pawl.core.model import rehearsal
from pawl.core.model.actions.groups import LASTING_MILESTONES
from pawl.core.model.effect_descriptions import describe_effect
from pawl.core.model.events import (
    Aborted,
    AnyEvent,
    ApprovalsExpired,
    Approved,
    Detail,
    EffectDone,
    EffectIntended,
    HealthChecksEvaluated,
    HealthChecksStarted,
    Milestone,
    NetworkBaseline,
    NodesDeleted,
    Paused,
    PlanAuthor,
    Quarantined,
    RegressionsFound,
    Rehearsed,
    Resumed,
    RunEnded,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
    UnannouncedDowntime,
    VerdictRecorded,
    Waiting,
)
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.model.run_state import (
    APPLICATION_HEALTH,
    ENDED,
    GATES,
    IMAGE_TEST,
    MOVES,
    PREDECESSOR,
    STARTING,
    UNHEALTHY_STORAGE,
    WAITING,
    Activity,
    MetricCheckState,
    RunState,
    StepState,
)


def fold(events: Iterable[AnyEvent]) -> RunState:
    """Return the run state that results from replaying these events in order."""
    view = RunState()
    for event in events:
        view = apply(view, event)
    return view


def with_approvals(view: RunState, given: RunState) -> RunState:
    """Return the run state with the approvals and rehearsals from `given` added. They refer to a
    plan's digest rather than to a particular run."""
    approvals = tuple(dict.fromkeys((*given.approvals, *view.approvals)))
    return replace(view, approvals=approvals, rehearsals=given.rehearsals)


def mark_interrupted(view: RunState, active: Collection[str] = ()) -> RunState:
    """Return a copy of the run state in which every step that is recorded as running, but is not
    listed in `active`, is marked as interrupted.

    Their runner process died, or they stopped at a safe point.
    """
    stopped = [s for s in view.running if s not in active]
    if not stopped:
        return view
    steps = {**view.steps, **{s: replace(view.step(s), running=False) for s in stopped}}
    return replace(
        view, steps=steps, interrupted=tuple(dict.fromkeys((*view.interrupted, *stopped)))
    )


def _clamp_times(view: RunState, now: float) -> RunState:
    """Return the run state with all timestamps capped at `now`.

    This applies when a new runner process takes over, because the previous runner's clock may have
    been ahead or may have been set back since.
    """

    def past(time: float | None) -> float | None:
        return None if time is None else min(time, now)

    steps = {
        step.id: replace(
            step,
            started_at=past(step.started_at),
            first_started_at=past(step.first_started_at),
            ended_at=past(step.ended_at),
            failed_at=past(step.failed_at),
        )
        for step in view.steps.values()
    }
    return replace(view, steps=steps, started_at=past(view.started_at))


def _with(view: RunState, step: StepState) -> RunState:
    return replace(view, steps={**view.steps, step.id: step})


def apply(view: RunState, event: AnyEvent) -> RunState:
    """Return the run state after one more event.

    Events with an outdated epoch are ignored. They come from a runner process that stalled and lost
    the cluster lock to another process.
    """
    if event.epoch > view.epoch:
        view = replace(view, epoch=event.epoch)
    elif event.epoch and event.epoch < view.epoch:
        return view
    view = replace(view, activities=_activities(view, event))
    match event:
        case RunStarted():
            return replace(
                _clamp_times(mark_interrupted(view), event.at),
                run=event.run,
                plan=event.plan,
                operator=event.operator,
                resumed=view.ends,
                resumed_at=event.at,
                waits=event.waits,
                is_rollback=event.is_rollback,
                started_at=view.started_at if view.started_at is not None else event.at,
                ended_at=None,
                outcome="",
                outcome_why="",
                stopped_as="",
                waiting="",
                waiting_since=None,
            )
        case Approved(name=name) if name == APPLICATION_HEALTH:
            if checks := view.metric_checks:
                checks = replace(checks, accepted=(*checks.accepted, *checks.unaccepted))
            accepted = view.accepted_regressions | view.regressions
            return replace(view, accepted_regressions=accepted, metric_checks=checks)
        case Approved():
            return replace(
                view,
                approvals=tuple(dict.fromkeys((*view.approvals, (event.digest, event.name)))),
            )
        case StepStarted():
            old = view.step(event.step)
            step = replace(
                old,
                attempts=max(event.attempt, old.attempts + 1),
                running=True,
                done=False,
                is_uninterrupted=False,
                started_at=event.at,
                first_started_at=old.first_started_at
                if old.first_started_at is not None
                else event.at,
                ended_at=None,
            )
            view = replace(
                view,
                waiting="",
                waiting_since=None,
                interrupted=tuple(s for s in view.interrupted if s != event.step),
            )
            return _with(view, step)
        case EffectIntended(effect="drain-balancer"):
            return replace(view, drained=tuple(dict.fromkeys((*view.drained, event.target))))
        case EffectDone():
            if event.effect in ("enable-balancer", "remove-from-balancer"):
                return replace(view, drained=tuple(h for h in view.drained if h != event.target))
            if event.effect not in MOVES:
                return view
            step = view.step(event.step)
            return _with(view, replace(step, moved=step.moved + 1))
        case Waiting():
            view = replace(view, waiting=event.why)
            if event.unhealthy:
                since = view.waiting_since if view.waiting_since is not None else event.at
                return replace(view, waiting_since=since, unhealthy_step=event.step)
            recovered = event.step == view.unhealthy_step
            return replace(view, waiting_since=None) if recovered else view
        case StepDone():
            view = replace(view, ends=view.ends + 1, waiting="", waiting_since=None)
            old = view.step(event.step)
            step = replace(
                old,
                running=False,
                done=True,
                is_uninterrupted=old.running and old.attempts == 1,
                failures=0,
                ended_at=event.at,
                note=event.note,
                number=view.ends,
                milestones={
                    k: v
                    for k, v in old.milestones.items()
                    if k in (*LASTING_MILESTONES, PREDECESSOR, UNHEALTHY_STORAGE, IMAGE_TEST)
                },
            )
            return _with(view, step)
        case StepFailed():
            old = view.step(event.step)
            return _with(
                view,
                replace(
                    old,
                    running=False,
                    failures=old.failures + 1,
                    failed_at=event.at,
                    ended_at=event.at,
                    last_failure=event.why,
                ),
            )
        case Paused():
            return replace(view, paused=event.why, paused_by=event.by)
        case Resumed():
            view = _reopen(view)
            steps = {k: replace(s, failures=0) for k, s in view.steps.items()}
            gates = view.metric_checks
            # Resuming from a verification pack's or an operator's pause does not acknowledge the
            # metric checks.
            if gates is not None and view.paused_by in ("", GATES):
                is_waived = gates.verdict not in ("pass", "") and not gates.unaccepted
                gates = replace(gates, waived=is_waived)
            return replace(
                view,
                resumes=view.resumes + 1,
                paused="",
                paused_by="",
                regressions={},
                regressed_backends=(),
                regression_began=None,
                steps=steps,
                waiting="",
                waiting_since=None,
                metric_checks=gates,
            )
        case Aborted():
            return replace(_reopen(view), aborted=event.why, aborted_by=event.by)
        case RunEnded():
            view = replace(view, stopped_as=event.outcome)
            return replace(view, ended_at=event.at, outcome=event.outcome, outcome_why=event.why)
        case HealthChecksStarted():
            checks = view.metric_checks or MetricCheckState()
            return replace(view, metric_checks=replace(checks, blocking=event.blocking))
        case HealthChecksEvaluated():
            if view.paused_by == GATES:  # Keep the result that caused the pause.
                return view
            checks = view.metric_checks or MetricCheckState()
            checks = replace(
                checks,
                verdict=event.verdict,
                why=event.why,
                ends=event.ends,
                lacks_data=event.lacks_data,
                failed=event.failed,
                waived=checks.waived and event.verdict != "pass",
            )
            return replace(view, metric_checks=checks)
        case Quarantined():
            if event.host:
                view = replace(view, skipped_hosts={**view.skipped_hosts, event.host: event.node})
            return replace(view, quarantined={**view.quarantined, event.node: event.why})
        case ApprovalsExpired():
            return replace(view, approvals=tuple(a for a in view.approvals if a[0] != event.digest))
        case UnannouncedDowntime():
            summary = f"The run completed with unannounced downtime: {event.summary}."
            return replace(view, verdict=summary, has_problems=True)
        case VerdictRecorded():
            return replace(view, verdict=event.summary, has_problems=event.has_problems)
        case NodesDeleted():
            return replace(view, deleted_nodes=view.deleted_nodes + event.nodes)
        case RegressionsFound():
            return replace(
                view,
                regressions={r.subject: r.healthy for r in event.regressions},
                regressed_backends=tuple(w for r in event.regressions for w in r.workloads),
                regression_began=min(
                    (r.began for r in event.regressions if r.is_lasting and r.began),
                    default=event.at,
                ),
            )
        case Milestone():
            old = view.step(event.step)
            return _with(view, replace(old, milestones={**old.milestones, event.name: event.value}))
        case NetworkBaseline():
            return replace(view, network_baseline=event.results)
        case Rehearsed():
            return _with_rehearsal(view, event.result)
        case Detail() | EffectIntended() | PlanAuthor():
            return view
        case _:
            assert_never(event)


def _with_rehearsal(view: RunState, result: Rehearsal) -> RunState:
    """Record a plan's rehearsal, which cancels the acceptance of an earlier failed one.

    An inconclusive rehearsal does not replace a result, because it could then hide a failure.
    """
    earlier = view.rehearsals.get(result.plan, result)
    if result.verdict is Verdict.NOT_REHEARSED and earlier.verdict is not Verdict.NOT_REHEARSED:
        return view
    approvals = tuple(a for a in view.approvals if a != (result.plan, rehearsal.ACCEPT_FAILURE))
    return replace(view, approvals=approvals, rehearsals={**view.rehearsals, result.plan: result})


def _activities(view: RunState, event: AnyEvent) -> dict[str, Activity]:
    """Return the current activity of each step after a journal event. A pod eviction is not shown
    as an activity, so a step that drains a node keeps showing what it is waiting for."""
    activities = view.activities
    if isinstance(event, StepStarted | StepDone | StepFailed):
        activities = {s: a for s, a in activities.items() if view.step(s).running}
    match event:
        case RunStarted() | RunEnded():
            return {}
        case StepDone() | StepFailed():
            return {step: a for step, a in activities.items() if step != event.step}
        case Waiting():
            description = event.why
        case EffectIntended() if event.effect not in MOVES:
            description = describe_effect(event.effect, event.target)
        case EffectDone() if event.effect not in MOVES:
            description = f"finished {describe_effect(event.effect, event.target)}"
        case StepStarted():
            description = event.why or STARTING
        case _:
            return activities
    return {**activities, event.step: Activity(description=description, since=event.at)}


def _reopen(view: RunState) -> RunState:
    """Clear the recorded outcome of a stopped run after an operator command, so that the run can
    continue."""
    if view.outcome in (*ENDED, WAITING):
        return view
    return replace(view, outcome="", outcome_why="", ended_at=None)
