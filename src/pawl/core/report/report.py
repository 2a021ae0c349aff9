"""Build the report of a run from its plan, its journal events and the prober's results.

This module computes the report's data without I/O; the Markdown and HTML renderers only format it.
A value that was not measured is None and is mentioned in the verdict, so that a failed measurement
can never make a report look better.
"""

from collections import Counter
from collections.abc import Sequence
from typing import Literal

import msgspec

from pawl.core.model import actions
from pawl.core.model.events import (
    AnyEvent,
    Approved,
    Drained,
    DrainTimes,
    EffectDone,
    EffectIntended,
    MetricResults,
    PackResults,
    RollbackAdvice,
    RunEnded,
    RunStarted,
    StateObserved,
    StepDone,
    StepFailed,
    StepStarted,
    Waiting,
    of_type,
    recoveries,
)
from pawl.core.model.facts.certificates import next_expiry
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Trait
from pawl.core.model.holder import describe_holder
from pawl.core.model.outages import Recovery
from pawl.core.model.plan import Plan
from pawl.core.model.pod_network import TEST_EFFECT
from pawl.core.model.probe_records import Interval
from pawl.core.model.rehearsal import Rehearsal
from pawl.core.model.typed_text import quotations
from pawl.core.model.verification import MetricEvaluation
from pawl.core.model.verification import Outcome as PackOutcome
from pawl.core.report import end_state
from pawl.core.report.applications import Downtime, RunOutages
from pawl.core.report.disconnections import with_disconnections
from pawl.core.report.drain_times import summarize_drains
from pawl.core.report.follow_ups import follow_ups, is_inventory_updated
from pawl.core.report.incidents import Incident, incidents
from pawl.core.report.indicators import Indicator, evaluate_indicators
from pawl.core.report.inventory import InventoryRow, compare
from pawl.core.report.measured import ProbeResults
from pawl.core.report.pod_network import pod_network_notes, untested_nodes
from pawl.core.report.redundancy import (
    API_SERVER,
    ETCD,
    Redundancy,
    redundancy,
    unplanned_etcd_outages,
    with_member_hosts,
)
from pawl.core.report.story import Story
from pawl.core.report.temporary_changes import TemporaryChangeRow, list_temporary_changes
from pawl.core.report.tracks import Track, tracks_from_actions
from pawl.core.report.verdict import (
    Outcome,
    Verdict,
    availability_indicator,
    build_verdict,
    describe_goal,
    describe_outcome,
    outage_incidents,
)
from pawl.core.rules.pool_sizes import shrunken_pools
from pawl.core.scheduling.predict import busy_seconds, schedule
from pawl.core.verify.analysis.pack import final_outcomes

BASELINE_SECONDS = 600.0
"""Length of the period before a run's first change that is used as the latency baseline."""


class Wait(msgspec.Struct, frozen=True, kw_only=True):
    start: float
    end: float
    why: str


class StepRow(msgspec.Struct, frozen=True, kw_only=True):
    """The timing and outcome of one step.

    `start` is None if the step never started. `waited` is the number of seconds spent waiting for
    an operator.
    """

    id: str
    phase: str
    kind: str
    why: str
    predicted: float
    start: float | None = None
    end: float | None = None
    state: Literal["done", "failed", "running", "not started", "already satisfied"] = "not started"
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
    """The predicted and actual duration of a phase in seconds, excluding waits for approvals.
    `actual` is None until the phase has ended."""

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


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """All data that the report of one run contains."""

    cluster: str
    run: str
    plan: str
    """The digest of the plan."""
    goal: str
    operator: str
    start: float
    end: float
    outcome: Outcome
    outcome_why: str
    resumed: int
    verdict: Verdict
    recoveries: tuple[Recovery, ...] = ()
    """The applications and components that were down when a rollback started."""
    skipped_nodes: tuple[str, ...] = ()
    applications: tuple[Downtime, ...] = ()
    indicators: tuple[Indicator, ...]
    phases: tuple[PhaseRow, ...]
    steps: tuple[StepRow, ...]
    approvals: tuple[ApprovalRow, ...]
    tracks: tuple[Track, ...]
    temporary_changes: tuple[TemporaryChangeRow, ...]
    effects: int
    inventory: tuple[InventoryRow, ...]
    measured: ProbeResults | None
    notes: tuple[str, ...] = ()
    metric_checks: MetricEvaluation | None = None
    """The last failed evaluation of the metric checks, or else the last evaluation. None if they
    were never evaluated."""
    packs: tuple[PackOutcome, ...] = ()
    drained: tuple[DrainTimes, ...] = ()
    incidents: tuple[Incident, ...] = ()
    redundancy: Redundancy
    """The periods of reduced control plane redundancy."""
    follow_ups: tuple[str, ...] = ()
    kubespray_inventory: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The YAML lines to commit to Kubespray's inventory, if the run has completed."""
    rehearsal: Rehearsal | None = None
    story: Story | msgspec.UnsetType = msgspec.UNSET
    """How an upgrade and its rollback relate, if the run is one of them."""
    quoted: tuple[str, ...] = ()
    """The reasons that operators have typed, as the report's other texts quote them."""

    @property
    def seconds(self) -> float:
        return self.end - self.start


def measurement_window(events: Sequence[AnyEvent], now: float) -> tuple[float, float]:
    """Return the interval that the report measures: from the start of the first step to the last
    step event."""
    starts = [e.at for e in events if isinstance(e, StepStarted)]
    ends = [e.at for e in events if isinstance(e, StepDone | StepFailed | EffectDone)]
    start = min(starts, default=min((e.at for e in events), default=now))
    return start, max([start, *ends])


def baseline_interval(events: Sequence[AnyEvent], earlier: float = 0.0) -> Interval:
    """Return the baseline period before the run's first change. Preflight is read-only, so it
    counts as baseline.

    The period is at most `BASELINE_SECONDS` seconds long and starts no earlier than `earlier`, the
    Unix time of the previous run's last event.
    """
    changed = [e.at for e in events if isinstance(e, EffectIntended) and e.effect != TEST_EFFECT]
    until = min(changed, default=measurement_window(events, 0.0)[0])
    return Interval(max(until - BASELINE_SECONDS, earlier), until)


def build(
    plan: Plan,
    events: Sequence[AnyEvent],
    measured: ProbeResults | None,
    rehearsal: Rehearsal | None = None,
    repairs: Sequence[tuple[Plan, Sequence[AnyEvent]]] = (),
    story: Story | None = None,
) -> Report:
    """Build the report for one run.

    `events` must contain the events of the run in order, including the approvals of its plan.
    `repairs` has the plan and the events of each repair that this run continues.
    """
    started = next(e for e in events if isinstance(e, RunStarted))
    start, end = measurement_window(events, started.at)
    measured = with_member_hosts(measured, plan.source.members)
    steps = _steps(plan, events, end)
    ends = [e for e in reversed(events) if isinstance(e, RunEnded)]
    ended = max(ends, key=lambda e: e.epoch, default=None)  # Ignore a stale, fenced process.
    all_steps_done = bool(steps) and all(s.state in ("done", "already satisfied") for s in steps)
    outcome, why = _outcome(ended, all_steps_done)
    inventory_notes: list[str] = []
    before = _recorded_state(events, "before", inventory_notes)
    after = _recorded_state(events, "after", inventory_notes)
    changes = list_temporary_changes(events)
    drains = tuple(event.times for event in of_type(events, Drained))
    run_events = [e for e in events if e.run == started.run]
    unplanned = with_disconnections(incidents(plan, run_events), measured)
    figures = evaluate_indicators(
        measured,
        unreverted_changes=sum(r.reverted_at is None for r in changes),
        etcd_rounds=etcd_rounds(plan),
        unwatched=[Interval(i.at, i.until or end) for i in unplanned if i.kind == "interruption"],
    )
    gates = _metric_evaluation(events)
    failed = gates.why if gates and gates.verdict == "fail" else ""
    observed = RunOutages(plan, run_events)
    applications, windows = observed.downtime(measured), observed.announced_windows()
    is_rolled_back = story is not None and not plan.is_rollback
    if story and is_rolled_back:
        applications = story.with_recoveries(applications)
    availability = []
    if applications or plan.source.versions.get(API_SERVER):  # not a standalone etcd cluster
        availability.append(availability_indicator(applications, run_events, windows["watch"]))
    if measured and measured.etcd:
        unplanned += unplanned_etcd_outages(
            plan, run_events, measured.etcd, windows.get("etcd", ()), measured.end
        )
    unplanned = sorted([*unplanned, *outage_incidents(applications)], key=lambda i: i.at)
    lost_hosts = [incident for incident in unplanned if incident.kind == "lost host"]
    hosts = {ETCD: set(plan.source.members)}
    hosts[API_SERVER] = {server.host for server in before.api_servers} if before else set()
    opening = describe_outcome(plan, outcome, why, unplanned)
    if outcome == "done" and after and not plan.is_repair:  # A repair may not see the nodes.
        opening = "\n".join([opening, *shrunken_pools(plan, after), *untested_nodes(run_events)])
    packs, skipped = _packs(events), end_state.skipped_nodes(plan, run_events, after)
    if outcome == "done":
        availability += end_state.remaining_problems(run_events, skipped, applications)
    availability += end_state.change_indicators(run_events)
    availability += end_state.failed_checks(packs)
    were_down = recoveries(run_events)
    recovery = end_state.recovery_indicator(were_down, started.at)
    expiry = next_expiry(after) if after else ""
    needs_inventory_lines = outcome == "done" and not (
        is_rolled_back or is_inventory_updated(plan, run_events)
    )
    ended_as = ended.outcome if ended else ""
    return Report(
        cluster=plan.cluster,
        run=started.run,
        plan=plan.digest,
        goal=describe_goal(plan),
        operator=describe_holder(started.operator),
        start=start,
        end=end,
        outcome=outcome,
        outcome_why=why,
        resumed=sum(isinstance(e, RunStarted) and e.resumed for e in events),
        verdict=build_verdict(
            outcome, opening, figures, measured, failed, availability, recovery, ended_as
        ),
        recoveries=tuple(were_down),
        skipped_nodes=skipped,
        applications=applications,
        indicators=(*filter(None, [recovery]), *availability, *figures),
        phases=_phases(plan, steps),
        steps=steps,
        approvals=tuple(
            ApprovalRow(at=e.at, name=e.name, by=f"{e.by}: {e.why}" if e.why else e.by)
            for e in events
            if isinstance(e, Approved)
        ),
        tracks=tracks_from_actions(before, start, _completed_actions(plan, steps)),
        temporary_changes=changes,
        effects=sum(isinstance(e, EffectDone) for e in events),
        inventory=compare(before, after),
        measured=measured,
        notes=(
            *end_state.recovery_notes(were_down, started.at),
            *end_state.change_notes(run_events),
            *inventory_notes,
            *([f"The next certificate expires on {expiry}."] if expiry else []),
            *pod_network_notes(run_events),
            *filter(None, [summarize_drains(drains)]),
            *(f"{f.subject}: {f.message}" for f in plan.findings if f.has(Trait.LIMITS_ROLLBACK)),
            *(_rollback_note(events) if outcome != "done" and not is_rolled_back else []),
        ),
        drained=drains,
        metric_checks=gates,
        packs=packs,
        incidents=tuple(unplanned),
        redundancy=redundancy(plan, run_events, measured, lost_hosts, hosts),
        follow_ups=follow_ups(
            plan, run_events, changes, completed=outcome == "done", repairs=repairs, story=story
        ),
        kubespray_inventory=plan.kubespray_inventory if needs_inventory_lines else msgspec.UNSET,
        rehearsal=rehearsal,
        story=story or msgspec.UNSET,
        quoted=tuple(sorted(quotations(run_events))),
    )


def _rollback_note(events: Sequence[AnyEvent]) -> list[str]:
    """Return a sentence for the report about how the upgrade could be rolled back when the run last
    stopped."""
    return [f"When the run stopped: {e.text}" for e in of_type(events, RollbackAdvice)[-1:]]


def etcd_rounds(plan: Plan) -> int:
    """Return the highest number of times that the plan restarts an etcd member, or at least 1."""
    upgrades = Counter(filter(None, (step.action.upgraded_member for step in plan.steps)))
    return max(1, plan.restarts.get("etcd", 0), *upgrades.values())


def _metric_evaluation(events: Sequence[AnyEvent]) -> MetricEvaluation | None:
    evaluations = [event.evaluation for event in of_type(events, MetricResults)]
    failed = [j for j in evaluations if j.verdict == "fail"]
    return next(reversed(failed or evaluations), None)


def _packs(events: Sequence[AnyEvent]) -> tuple[PackOutcome, ...]:
    """Return the results of the verification packs. Post-run checks apply once the run is done."""
    is_done = any(event.outcome == "done" for event in of_type(events, RunEnded))
    outcomes = (o for event in of_type(events, PackResults) for o in event.outcomes)
    return final_outcomes(o for o in outcomes if is_done or o.phase != "after")


def _outcome(ended: RunEnded | None, all_steps_done: bool) -> tuple[Outcome, str]:
    if ended is None:
        return "not finished", "The journal has no end event: the run is in progress or was killed."
    if ended.outcome == "done" and all_steps_done:
        return "done", ended.why
    if ended.outcome == "done":
        return "not finished", ended.why or "The run is marked done, but some steps are incomplete."
    if ended.outcome in ("paused", "waiting", "interrupted"):
        return "waiting", ended.why
    return "failed", ended.why


def _steps(plan: Plan, events: Sequence[AnyEvent], end: float) -> tuple[StepRow, ...]:
    """Return the timing and outcome of each step of a run. A step counts as waiting from the
    journal event that reports the wait until its next event."""
    by_step: dict[str, list[AnyEvent]] = {s.id: [] for s in plan.steps}
    for e in events:
        step = getattr(e, "step", None)
        if step in by_step:
            by_step[step].append(e)
    rows: list[StepRow] = []
    for s in plan.steps:
        step_events = by_step[s.id]
        starts = [e.at for e in step_events if isinstance(e, StepStarted)]
        done = next((e for e in step_events if isinstance(e, StepDone)), None)
        failed = [e for e in step_events if isinstance(e, StepFailed)]
        finish = done.at if done else (failed[-1].at if failed else None)
        waits = tuple(
            Wait(
                start=e.at,
                end=step_events[i + 1].at if i + 1 < len(step_events) else max(e.at, finish or end),
                why=e.why,
            )
            for i, e in enumerate(step_events)
            if isinstance(e, Waiting)
        )
        begin = min([*starts, *(w.start for w in waits)], default=None)
        state: Literal["done", "failed", "running", "not started", "already satisfied"]
        if done:
            state = "done" if begin is not None else "already satisfied"
        elif failed and (not starts or failed[-1].at >= starts[-1]):
            state = "failed"
        else:
            state = "running" if begin is not None else "not started"
        # Before a step starts, only an operator or an approval can delay it.
        needs_approval = isinstance(s.action, actions.Finalization)
        first = starts[0] if starts else (finish or end)
        waited = sum(w.end - w.start for w in waits if needs_approval or w.end <= first)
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
    """Return the predicted and actual duration of each phase.

    The actual duration is the time during which at least one step was running, so parallel steps
    count once. Waits for an operator are excluded.
    """
    predicted = schedule(plan.steps, {s.id for s in steps if s.state == "already satisfied"})
    names = list(dict.fromkeys(s.phase for s in steps))
    rows = []
    for name in names:
        phase_steps = [s for s in steps if s.phase == name]
        intervals = sorted(
            (s.start, s.end) for s in phase_steps if s.start is not None and s.end is not None
        )
        busy = busy_seconds(intervals)
        # One step may wait while others work, so the waits cannot simply be added up.
        worked = busy_seconds(
            (s.start + s.waited, s.end)
            for s in phase_steps
            if s.start is not None and s.end is not None
        )
        waited = busy - worked + sum(s.waited for s in phase_steps if s.end is None)
        is_complete = all(s.state in ("done", "already satisfied") for s in phase_steps)
        rows.append(
            PhaseRow(
                name=name,
                steps=len(phase_steps),
                predicted=busy_seconds(predicted[s.id] for s in phase_steps if s.id in predicted),
                actual=worked if is_complete and intervals else None,
                waited=waited,
                start=intervals[0][0] if intervals else None,
                end=max((b for _, b in intervals), default=None),
            )
        )
    return tuple(rows)


def _recorded_state(events: Sequence[AnyEvent], name: str, notes: list[str]) -> ClusterState | None:
    recorded = [e.state for e in of_type(events, StateObserved) if e.when == name]
    if not recorded:
        notes.append(f"The inventory {name!r} was not recorded.")
        return None
    return recorded[0] if name == "before" else recorded[-1]


def _completed_actions(
    plan: Plan, steps: Sequence[StepRow]
) -> list[tuple[float, actions.AnyAction]]:
    """Return (end time, action) for each completed step, oldest first."""
    completed = [
        (row.end, step.action)
        for row, step in zip(steps, plan.steps, strict=True)
        if row.state == "done" and row.end is not None
    ]
    return sorted(completed, key=lambda pair: pair[0])
