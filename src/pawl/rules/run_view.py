"""Where a run stands: the fold of its events.

The journal is attribution, attempts and timing; whether a step's end state stands is always asked
of the cluster (`Action.reached`). A view of no events is a run that has not begun, so a lost
journal costs history and repeats what only the journal knows (soaks, approvals), never safety.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import assert_never

import msgspec
from msgspec.structs import replace

from pawl.model.events import (
    Aborted,
    AnyEvent,
    Approved,
    EffectDone,
    EffectIntended,
    Evidence,
    GatesJudged,
    GatesWatched,
    Paused,
    Quarantined,
    Resumed,
    RunEnded,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
    Waiting,
    kept,
)

ENDED = ("done", "aborted")
"""Outcomes after which a run is over for good."""
WAITING = "waiting"
"""Outcome of a run that goes on when its next window opens."""
MOVES = ("evict", "delete")
"""Effects that make a pod leave its node."""
GATES = "gates"
"""Who has paused a run, when measurements did."""
USED_UP = "approval-used-up"
"""Name of the evidence that ends all earlier approvals of a plan. Its data is the digest."""
UNHEALTHY = "unhealthy-workloads"
"""Name of the evidence that lists the workloads that were unhealthy at preflight."""


class Effect(msgspec.Struct, frozen=True, kw_only=True):
    """An effect whose intention was journalled and whose end was not: it may have happened."""

    step: str
    effect: str
    target: str


class Activity(msgspec.Struct, frozen=True, kw_only=True):
    """The wait or the change that a step is busy with ("" if unknown), and its Unix start time."""

    description: str
    since: float


class GatesView(msgspec.Struct, frozen=True, kw_only=True):
    """What measurements say. A `pawl resume` after their pause, or after their patience, takes note
    of what they said: failures known then are `accepted`, and if they could not tell, a person has
    told (`waived`)."""

    blocking: bool = False
    verdict: str = ""
    why: str = ""
    ends: int = -1
    """How many ends of steps the last look has seen; -1 before the first."""
    failed: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    waived: bool = False

    @property
    def open(self) -> bool:
        """Return whether the gates hold nothing back."""
        if not self.blocking or self.verdict == "pass":
            return True
        return self.waived and not set(self.failed) - set(self.accepted)


class StepView(msgspec.Struct, frozen=True, kw_only=True):
    """One step's history. Times are seconds since the epoch; `failures` counts since the last
    resume, so that a person's `pawl resume` gives a full budget again."""

    id: str
    attempts: int = 0
    failures: int = 0
    running: bool = False
    done: bool = False
    started_at: float | None = None
    first_started_at: float | None = None
    ended_at: float | None = None
    failed_at: float | None = None
    last_failure: str = ""
    note: str = ""
    moved: int = 0
    """Pods that it has moved, over all attempts."""
    number: int = 0
    """How many ends of steps the journal held with its last one: what was done after what, though
    clocks be set."""

    @property
    def seconds(self) -> float | None:
        """Return how long the last attempt took, None if it has not ended."""
        if self.started_at is None or self.ended_at is None:
            return None
        return self.ended_at - self.started_at


class RunView(msgspec.Struct, frozen=True, kw_only=True):
    """A run as its events tell it. `interrupted` are the steps that a dead process left begun."""

    run: str = ""
    plan: str = ""
    operator: str = ""
    epoch: int = 0
    started_at: float | None = None
    ended_at: float | None = None
    outcome: str = ""
    outcome_why: str = ""
    steps: dict[str, StepView] = {}
    ends: int = 0
    """Times that a step was done."""
    resumes: int = 0
    """Times that somebody has ordered it to go on."""
    resumed: int = 0
    """`ends` when the process that runs it, or did last, took it up."""
    resumed_at: float | None = None
    """When that was, by the clock of the machine that runs it."""
    waits: bool = True
    """Whether that process waits for the next window itself, and is not started again for it."""
    approvals: tuple[tuple[str, str], ...] = ()
    """(digest, name) of every approval."""
    paused: str = ""
    """Why, or "" while not paused."""
    paused_by: str = ""
    aborted: str = ""
    aborted_by: str = ""
    interrupted: tuple[str, ...] = ()
    unhealthy_before: tuple[str, ...] = ()
    """The workloads ("namespace/Kind/name") that were unhealthy at preflight."""
    waiting: str = ""
    waiting_since: float | None = None
    """Since when the cluster has not been well enough, without a step being done or begun in
    between. What is waited for otherwise (an approval, a gate, another try) is none of that."""
    troubled: str = ""
    """The step that could not begin because of it."""
    activities: dict[str, Activity] = {}
    """The current activity of each running or waiting step, by step ID."""
    unfinished: tuple[Effect, ...] = ()
    drained: tuple[str, ...] = ()
    """Hosts that the run took out of the load balancer, or was about to, and has not put back."""
    quarantined: dict[str, str] = {}
    """Nodes that stay closed and old because they could not be drained, and why."""
    gates: GatesView | None = None
    """None while nobody looks at measurements."""

    def step(self, step_id: str) -> StepView:
        return self.steps.get(step_id) or StepView(id=step_id)

    def approved(self, digest: str, name: str) -> bool:
        return (digest, name) in self.approvals

    @property
    def done(self) -> tuple[str, ...]:
        return tuple(s.id for s in self.steps.values() if s.done)

    @property
    def running(self) -> tuple[str, ...]:
        return tuple(s.id for s in self.steps.values() if s.running)


def goes_on(run: str, outcome: str, *, aborted: bool = False) -> str:
    """Return the command that goes on with a run that has stopped with this outcome. Only a resume
    lifts a pause, and gives a step that failed its attempts again."""
    verb = "resume" if outcome in ("paused", "failed") else "run"
    return f"pawl {'abort' if aborted else verb} {run}"


def fold(events: Iterable[AnyEvent]) -> RunView:
    """Return the view that results from these events, in order."""
    view = RunView()
    for event in events:
        view = apply(view, event)
    return view


def with_approvals(view: RunView, given: RunView) -> RunView:
    """Return the view with the approvals that were given by digest alone."""
    return replace(view, approvals=tuple(dict.fromkeys((*given.approvals, *view.approvals))))


def left(view: RunView, at_work: Collection[str] = ()) -> RunView:
    """Return the view with begun steps that nobody works on any more marked as interrupted.

    Their process died, or they stopped at a safe point.
    """
    cut = [s for s in view.running if s not in at_work]
    if not cut:
        return view
    steps = {**view.steps, **{s: replace(view.step(s), running=False) for s in cut}}
    return replace(view, steps=steps, interrupted=tuple(dict.fromkeys((*view.interrupted, *cut))))


def _none_later(view: RunView, now: float) -> RunView:
    """Return the view without times later than `now`, when another process takes the run up: the
    clock of the machine before may have been ahead, or was set back since."""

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


def _with(view: RunView, step: StepView) -> RunView:
    return replace(view, steps={**view.steps, step.id: step})


def apply(view: RunView, event: AnyEvent) -> RunView:
    """Return the view after one more event. What a pawl process writes that has lost the cluster to
    another, because it slept, counts for nothing."""
    if event.epoch > view.epoch:
        view = replace(view, epoch=event.epoch)
    elif event.epoch and event.epoch < view.epoch:
        return view
    view = replace(view, activities=_activities(view, event))
    match event:
        case RunStarted():
            return replace(
                _none_later(left(view), event.at),
                run=event.run,
                plan=event.plan,
                operator=event.operator,
                resumed=view.ends,
                resumed_at=event.at,
                waits=event.waits,
                started_at=view.started_at if view.started_at is not None else event.at,
                ended_at=None,
                outcome="",
                outcome_why="",
                waiting="",
                waiting_since=None,
            )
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
        case EffectIntended():
            effect = Effect(step=event.step, effect=event.effect, target=event.target)
            drained = view.drained
            if event.effect == "drain-balancer":
                drained = tuple(dict.fromkeys((*drained, event.target)))
            return replace(view, unfinished=(*view.unfinished, effect), drained=drained)
        case EffectDone():
            effect = Effect(step=event.step, effect=event.effect, target=event.target)
            drained = view.drained
            if event.effect in ("enable-balancer", "remove-from-balancer"):
                drained = tuple(h for h in drained if h != event.target)
            unfinished = tuple(e for e in view.unfinished if e != effect)
            view = replace(view, unfinished=unfinished, drained=drained)
            if event.effect not in MOVES:
                return view
            step = view.step(event.step)
            return _with(view, replace(step, moved=step.moved + 1))
        case Waiting():
            view = replace(view, waiting=event.why)
            if event.trouble:
                since = view.waiting_since if view.waiting_since is not None else event.at
                return replace(view, waiting_since=since, troubled=event.step)
            over = event.step == view.troubled
            return replace(view, waiting_since=None) if over else view
        case StepDone():
            view = replace(
                view,
                ends=view.ends + 1,
                unfinished=tuple(e for e in view.unfinished if e.step != event.step),
                waiting="",
                waiting_since=None,
            )
            step = replace(
                view.step(event.step),
                running=False,
                done=True,
                failures=0,
                ended_at=event.at,
                note=event.note,
                number=view.ends,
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
            view = _open_again(view)
            steps = {k: replace(s, failures=0) for k, s in view.steps.items()}
            gates = view.gates
            # Who lifts a pause of a pack or a person has not been asked about the gates.
            if gates is not None and view.paused_by in ("", GATES):
                gates = _accepted(gates)
            return replace(
                view,
                resumes=view.resumes + 1,
                paused="",
                paused_by="",
                steps=steps,
                waiting="",
                waiting_since=None,
                gates=gates,
            )
        case Aborted():
            return replace(_open_again(view), aborted=event.why, aborted_by=event.by)
        case RunEnded():
            return replace(view, ended_at=event.at, outcome=event.outcome, outcome_why=event.why)
        case GatesWatched():
            seen = view.gates or GatesView()
            return replace(view, gates=replace(seen, blocking=event.blocking))
        case GatesJudged():
            if view.paused_by == GATES:  # what they said then is taken back, or accepted
                return view
            seen = view.gates or GatesView()
            seen = replace(
                seen,
                verdict=event.verdict,
                why=event.why,
                ends=event.ends,
                failed=event.failed,
                waived=seen.waived and event.verdict != "pass",
            )
            return replace(view, gates=seen)
        case Quarantined():
            return replace(view, quarantined={**view.quarantined, event.node: event.why})
        case Evidence(name=name, data=data) if name == USED_UP:
            return replace(view, approvals=tuple(a for a in view.approvals if a[0] != data))
        case Evidence(name=name) if name == UNHEALTHY:
            found = kept([event], UNHEALTHY, tuple[str, ...])
            return replace(view, unhealthy_before=found[0] if found else ())
        case Evidence():
            return view
        case _:
            assert_never(event)


def _activities(view: RunView, event: AnyEvent) -> dict[str, Activity]:
    """Return the activities after an event. An eviction does not replace the wait of its drain."""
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
            description = f"{event.effect} {event.target}"
        case EffectDone() if event.effect not in MOVES:
            description = ""
        case StepStarted():
            description = ""
        case _:
            return activities
    return {**activities, event.step: Activity(description=description, since=event.at)}


def _open_again(view: RunView) -> RunView:
    """Return a run that had stopped and now has an order: whoever takes it up goes on with it."""
    if view.outcome in (*ENDED, WAITING):
        return view
    return replace(view, outcome="", outcome_why="", ended_at=None)


def _accepted(gates: GatesView) -> GatesView:
    """Mark the failed gates as accepted, because a person read them and went on."""
    return replace(
        gates,
        accepted=tuple(dict.fromkeys((*gates.accepted, *gates.failed))),
        waived=gates.verdict not in ("pass", ""),
    )
