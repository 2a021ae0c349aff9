"""The report of a run, as data: journal events, the plan and the prober's figures in one struct.

Pure. `build` folds, the renderers (`report_md`, `report_html`) only draw. Whatever was not
measured is None, and is said to be so in the verdict: a report must not be able to look better
because something did not work.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Literal

import msgspec

from pawl.measure.pack import Outcome as PackOutcome
from pawl.measure.pack import final
from pawl.measure.reading import Judgement
from pawl.model import actions
from pawl.model.events import (
    AnyEvent,
    Approved,
    EffectDone,
    EffectIntended,
    Evidence,
    RunEnded,
    RunStarted,
    StepDone,
    StepFailed,
    StepStarted,
    Waiting,
    kept,
)
from pawl.model.facts.cluster import ClusterState
from pawl.model.holder import process_of
from pawl.model.plan import Plan
from pawl.model.plural import some
from pawl.model.settings.layout import LayoutConfig
from pawl.planning.ways_back import ways
from pawl.report.drain_times import DrainTimes, drain_times, sentence
from pawl.report.evidence import Interval
from pawl.report.figures import Figure, figures_of
from pawl.report.follow_ups import follow_ups
from pawl.report.incidents import Incident, incidents, summary
from pawl.report.inventory import InventoryRow, compare
from pawl.report.ledger import LedgerRow, ledger
from pawl.report.measured import Measured
from pawl.report.redundancy import API_SERVER, ETCD, Redundancy, redundancy, unplanned_etcd_outages
from pawl.report.tracks import Track, tracks
from pawl.rules.predict import busy_seconds, schedule

Outcome = Literal["done", "failed", "not finished", "waiting"]
ROLLBACK_LIMITS = ("PAWL-C005", "PAWL-C029")
"""The warnings about a best-effort rollback, which the report repeats."""
LOOK_BACK = 600.0
"""Seconds before a run's first change that tell how fast the cluster is by itself."""


class Wait(msgspec.Struct, frozen=True, kw_only=True):
    start: float
    end: float
    why: str


class StepRow(msgspec.Struct, frozen=True, kw_only=True):
    """A step as it went. `start` is None for one that never started; `waited` is the part of the
    time that was spent waiting for a person."""

    id: str
    phase: str
    kind: str
    why: str
    predicted: float
    start: float | None = None
    end: float | None = None
    state: Literal["done", "failed", "running", "not started", "was so already"] = "not started"
    attempts: int = 0
    waited: float = 0.0
    waits: tuple[Wait, ...] = ()
    note: str = ""

    @property
    def seconds(self) -> float | None:
        if self.start is None or self.end is None:
            return None
        return self.end - self.start - self.waited


class PhaseRow(msgspec.Struct, frozen=True, kw_only=True):
    """Predicted against actual, without waits for approvals. `actual` is None until it ended."""

    name: str
    steps: int
    predicted: float
    actual: float | None
    waited: float
    start: float | None
    end: float | None


class ApprovalRow(msgspec.Struct, frozen=True, kw_only=True):
    at: float
    name: str
    by: str


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """The one sentence, and what it stands on."""

    good: bool | None
    sentence: str
    proved: tuple[str, ...]
    broken: tuple[str, ...]
    unmeasured: tuple[str, ...]


class Report(msgspec.Struct, frozen=True, kw_only=True):
    cluster: str
    run: str
    plan: str
    """Digest of the plan; "" where another tool's command did the upgrade."""
    goal: str
    operator: str
    start: float
    end: float
    outcome: Outcome
    outcome_why: str
    resumed: int
    verdict: Verdict
    figures: tuple[Figure, ...]
    phases: tuple[PhaseRow, ...]
    steps: tuple[StepRow, ...]
    approvals: tuple[ApprovalRow, ...]
    tracks: tuple[Track, ...]
    ledger: tuple[LedgerRow, ...]
    effects: int
    inventory: tuple[InventoryRow, ...]
    measured: Measured | None
    notes: tuple[str, ...] = ()
    gates: Judgement | None = None
    """The last failure that stopped the run, else the last look; None where nobody looked."""
    packs: tuple[PackOutcome, ...] = ()
    drained: tuple[DrainTimes, ...] = ()
    incidents: tuple[Incident, ...] = ()
    redundancy: Redundancy | None = None
    """None if another tool performed the upgrade."""
    follow_ups: tuple[str, ...] = ()

    @property
    def seconds(self) -> float:
        return self.end - self.start


def window(events: Sequence[AnyEvent], now: float) -> tuple[float, float]:
    """Return the time to measure: from the first step's start to the last event of a step."""
    starts = [e.at for e in events if isinstance(e, StepStarted)]
    ends = [e.at for e in events if isinstance(e, StepDone | StepFailed | EffectDone)]
    start = min(starts, default=min((e.at for e in events), default=now))
    return start, max([start, *ends])


def quiet(events: Sequence[AnyEvent], earlier: float = 0.0) -> Interval:
    """Return the time before the run changed anything: at most `LOOK_BACK` seconds, and none of an
    earlier run, whose last event was at `earlier`. Preflight only reads."""
    changed = [e.at for e in events if isinstance(e, EffectIntended)]
    until = min(changed, default=window(events, 0.0)[0])
    return Interval(max(until - LOOK_BACK, earlier), until)


def build(
    plan: Plan,
    events: Sequence[AnyEvent],
    measured: Measured | None,
    layout: LayoutConfig | None = None,
) -> Report:
    """Return the report on one run.

    `events` are those of the run, in order, with the approvals of its plan.
    """
    begun = next(e for e in events if isinstance(e, RunStarted))
    start, end = window(events, begun.at)
    steps = _steps(plan, events, end)
    ends = [e for e in reversed(events) if isinstance(e, RunEnded)]
    ended = max(ends, key=lambda e: e.epoch, default=None)  # not of one that slept meanwhile
    landed = bool(steps) and all(s.state in ("done", "was so already") for s in steps)
    outcome, why = _outcome(ended, landed)
    inventory_notes: list[str] = []
    before = _state(events, "before", inventory_notes)
    after = _state(events, "after", inventory_notes)
    given_back = ledger(events)
    moves = drain_times(events)
    figures = figures_of(measured, ledger_open=sum(r.given_back is None for r in given_back))
    gates = _gates(events)
    failed = gates.why if gates and gates.verdict == "fail" else ""
    own = [e for e in events if e.run == begun.run]
    down = measured.etcd.down if measured and measured.etcd else ()
    unplanned = sorted([*incidents(own), *unplanned_etcd_outages(own, down)], key=lambda i: i.at)
    lost_hosts = [incident for incident in unplanned if incident.kind == "lost host"]
    hosts = {ETCD: set(plan.source.members)}
    hosts[API_SERVER] = {server.host for server in before.api_servers} if before else set()
    opening = _opening(plan, outcome, why, unplanned)
    return Report(
        cluster=plan.cluster,
        run=begun.run,
        plan=plan.digest,
        goal=_goal(plan),
        operator=process_of(begun.operator),
        start=start,
        end=end,
        outcome=outcome,
        outcome_why=why,
        resumed=sum(isinstance(e, RunStarted) and e.resumed for e in events),
        verdict=judged(outcome, opening, figures, measured, failed),
        figures=figures,
        phases=_phases(plan, steps),
        steps=steps,
        approvals=tuple(
            ApprovalRow(at=e.at, name=e.name, by=f"{e.by}: {e.why}" if e.why else e.by)
            for e in events
            if isinstance(e, Approved)
        ),
        tracks=tracks(before, start, _in_order(plan, steps)),
        ledger=given_back,
        effects=sum(isinstance(e, EffectDone) for e in events),
        inventory=compare(before, after),
        measured=measured,
        notes=(
            *inventory_notes,
            *filter(None, [sentence(moves)]),
            *(f.message for f in plan.findings if f.code in ROLLBACK_LIMITS),
            *(_way_back(events) if outcome != "done" else []),
        ),
        drained=moves,
        gates=gates,
        packs=_packs(events),
        incidents=tuple(unplanned),
        redundancy=redundancy(own, measured, lost_hosts, hosts),
        follow_ups=follow_ups(
            plan, own, given_back, layout or LayoutConfig(), completed=outcome == "done"
        ),
    )


def _way_back(events: Sequence[AnyEvent]) -> list[str]:
    """Return which way back was open when the run stopped last."""
    return [f"When it stopped: {told}" for told in kept(events, ways.EVIDENCE, str)[-1:]]


def _gates(events: Sequence[AnyEvent]) -> Judgement | None:
    told = kept(events, "gates", Judgement)
    failed = [j for j in told if j.verdict == "fail"]
    return next(reversed(failed or told), None)


def _packs(events: Sequence[AnyEvent]) -> tuple[PackOutcome, ...]:
    return final(chain.from_iterable(kept(events, "packs", tuple[PackOutcome, ...])))


def _goal(plan: Plan) -> str:
    t = plan.target
    parts = [
        f"Kubernetes {t.kubernetes}" if t.kubernetes else "",
        f"etcd {t.etcd}" if t.etcd else "",
    ]
    return " and ".join(p for p in parts if p) or "nothing"


def _outcome(ended: RunEnded | None, landed: bool) -> tuple[Outcome, str]:
    if ended is None:
        return "not finished", "The journal ends without the run's end: it was killed, or runs now."
    if ended.outcome == "done" and landed:
        return "done", ended.why
    if ended.outcome == "done":
        return "not finished", ended.why or "It says done, but not every step of the plan is."
    if ended.outcome in ("paused", "waiting", "interrupted"):
        return "waiting", ended.why
    return "failed", ended.why


def _steps(plan: Plan, events: Sequence[AnyEvent], end: float) -> tuple[StepRow, ...]:
    """Fold the events of each step; a wait lasts until the step's next event."""
    by_step: dict[str, list[AnyEvent]] = {s.id: [] for s in plan.steps}
    for e in events:
        step = getattr(e, "step", None)
        if step in by_step:
            by_step[step].append(e)
    rows: list[StepRow] = []
    for s in plan.steps:
        own = by_step[s.id]
        starts = [e.at for e in own if isinstance(e, StepStarted)]
        done = next((e for e in own if isinstance(e, StepDone)), None)
        failed = [e for e in own if isinstance(e, StepFailed)]
        finish = done.at if done else (failed[-1].at if failed else None)
        waits = tuple(
            Wait(
                start=e.at,
                end=own[i + 1].at if i + 1 < len(own) else max(e.at, finish or end),
                why=e.why,
            )
            for i, e in enumerate(own)
            if isinstance(e, Waiting)
        )
        begin = min([*starts, *(w.start for w in waits)], default=None)
        state: Literal["done", "failed", "running", "not started", "was so already"]
        if done:
            state = "done" if begin is not None else "was so already"
        elif failed and (not starts or failed[-1].at >= starts[-1]):
            state = "failed"
        else:
            state = "running" if begin is not None else "not started"
        # before its start a step can only be held back by a person or a gate
        person = isinstance(s.action, actions.PointOfNoReturn)
        first = starts[0] if starts else (finish or end)
        waited = sum(w.end - w.start for w in waits if person or w.end <= first)
        rows.append(
            StepRow(
                id=s.id,
                phase=s.phase,
                kind=s.action.kind,
                why=s.why,
                predicted=s.seconds,
                start=begin,
                end=finish if state != "running" else None,
                state=state,
                attempts=max(len(starts), 1 if begin is not None else 0),
                waited=waited,
                waits=waits,
                note=done.note if done else (failed[-1].why if failed else ""),
            )
        )
    return tuple(rows)


def _phases(plan: Plan, steps: Sequence[StepRow]) -> tuple[PhaseRow, ...]:
    """Return a row for each phase.

    The actual time is that in which at least one step ran, so that parallel steps count once,
    without waits for a person.
    """
    foreseen = schedule(plan.steps, {s.id for s in steps if s.state == "was so already"})
    names = list(dict.fromkeys(s.phase for s in steps))
    rows = []
    for name in names:
        own = [s for s in steps if s.phase == name]
        ran = sorted((s.start, s.end) for s in own if s.start is not None and s.end is not None)
        busy = busy_seconds(ran)
        waited = sum(s.waited for s in own)
        whole = all(s.state in ("done", "was so already") for s in own)
        rows.append(
            PhaseRow(
                name=name,
                steps=len(own),
                predicted=busy_seconds(foreseen[s.id] for s in own if s.id in foreseen),
                actual=max(0.0, busy - waited) if whole and ran else None,
                waited=waited,
                start=ran[0][0] if ran else None,
                end=max((b for _, b in ran), default=None),
            )
        )
    return tuple(rows)


def _state(events: Sequence[AnyEvent], name: str, notes: list[str]) -> ClusterState | None:
    found = [e for e in events if isinstance(e, Evidence) and e.name == name]
    if not found:
        notes.append(f"No inventory {name!r} was kept.")
        return None
    try:
        return msgspec.json.decode(
            (found[0] if name == "before" else found[-1]).data, type=ClusterState
        )
    except msgspec.DecodeError as error:
        notes.append(f"The inventory {name!r} could not be read: {error}")
        return None


def _in_order(plan: Plan, steps: Sequence[StepRow]) -> list[tuple[float, actions.AnyAction]]:
    """Return the finished actions in the order of their ends."""
    landed = [
        (row.end, step.action)
        for row, step in zip(steps, plan.steps, strict=True)
        if row.state == "done" and row.end is not None
    ]
    return sorted(landed, key=lambda pair: pair[0])


def _opening(plan: Plan, outcome: Outcome, why: str, unplanned: Sequence[Incident]) -> str:
    """Return how the run ended and how many incidents it had."""
    why = why.partition("\n")[0]  # the incidents contain the log excerpts
    match outcome:
        case "done":
            subject = "The rollback" if plan.goes_back else "The upgrade"
            detail = f"with {summary(unplanned)}" if unplanned else "without incidents"
            return f"{subject} completed {detail}."
        case "waiting":
            ending = f"The run is not over ({why.rstrip('.') or 'paused'})."
        case "not finished":
            ending = f"The run has not finished. {why}"
        case "failed":
            ending = f"The run stopped: {why.rstrip('.') or 'no reason was recorded'}."
    return f"{ending} It had {summary(unplanned)}. So far:" if unplanned else f"{ending} So far:"


def judged(
    outcome: Outcome,
    opening: str,
    figures: Sequence[Figure],
    measured: Measured | None,
    gate: str = "",
) -> Verdict:
    """Return the verdict on these figures; its sentence begins with how it ended. `gate`: what a
    gate has found, which may be no fault of the upgrade, but speaks against a proof."""
    proved = tuple(f.said for f in figures if f.ok is True)
    broken = tuple(f.said for f in figures if f.ok is False)
    missing = tuple(f.said for f in figures if f.ok is None)
    if measured is None:
        head = "No prober was running: nothing is proved about what users felt."
    elif broken:
        head = "Targets were missed: " + "; ".join(broken) + "."
    elif gate:
        head = "The prober saw nothing break."
    elif missing:
        head = f"Nothing was seen to break, but not everything was measured: {some(missing)}."
    else:
        head = "Nothing was lost, and users noticed nothing beyond the targets."
    if gate:
        head += f" A gate failed: {gate}"
    good: bool | None = True
    if outcome == "failed" or broken:
        good = False
    elif outcome != "done" or missing or measured is None or gate:
        good = None
    return Verdict(
        good=good, sentence=f"{opening} {head}", proved=proved, broken=broken, unmeasured=missing
    )
