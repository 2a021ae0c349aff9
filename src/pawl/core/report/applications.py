"""Compare the outages that a run observed with the downtime that its plan announced.

The journal records when a workload had no Ready pod or a Service had no ready endpoint. The prober
adds the periods in which requests to the Kubernetes API or to a probed service failed.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import reduce
from itertools import pairwise
from typing import Literal, get_args

import msgspec
from msgspec.structs import replace

from pawl.core.model import events as journal
from pawl.core.model.downtime import AnnouncedDowntime
from pawl.core.model.events import AnyEvent, outages
from pawl.core.model.outages import API, RELAPSE_SECONDS, Outage
from pawl.core.model.plan import API_CLIENTS, Plan
from pawl.core.model.probe_records import ENDPOINT_PROBE, Interval
from pawl.core.report.measured import ProbeResults
from pawl.core.report.probe_stats import merge_intervals
from pawl.core.report.redundancy import planned_outages

API_PROBES = ("api new", "api reused")
PROPAGATION_SECONDS = 5.0
"""Seconds by which clients may notice an outage earlier or later than pawl does, because readiness
probes, kube-proxy and load balancer health checks each add a delay."""
RECONNECT_SECONDS = 30.0
"""Seconds that a load balancer and its clients may need to notice that the API has recovered."""
OVERRUN_FACTOR = 2.0
"""The multiple of its prediction above which an announced outage is marked as too long."""
CRASH_LOOP_FAILURES = 3
"""The number of failures in quick succession that are reported as one outage."""
Result = Literal["unannounced", "longer than predicted", "announced", "expected", "not observed"]
"""How an outage compares with the plan, worst first. "expected" means `Outage.expected`."""


class Downtime(msgspec.Struct, frozen=True, kw_only=True):
    """One outage of an application, or an announced outage that was not observed.

    Attributes:
        application: "namespace/Kind/name", "APIService/name", a probe's name, or `API`.
        predicted: The announced duration in seconds, or None if the outage was not announced.
        observed: The duration in seconds. For an ongoing outage, the duration so far.
        at: The Unix time at which the outage started, or None if it was not observed.
        is_ongoing: Whether pawl has not observed a recovery.
        is_upper_bound: Whether `observed` is the duration of a restart, because no prober ran.
        steps: The IDs of the steps that were running when the outage started.
        last_change: The ID of the last disruptive step that started before the outage, or "".
        note: Why the outage is expected, or the workload whose announced downtime caused it.
    """

    application: str
    result: Result
    predicted: float | None = None
    observed: float = 0.0
    at: float | None = None
    is_ongoing: bool = False
    is_upper_bound: bool = False
    steps: tuple[str, ...] = ()
    last_change: str = ""
    note: str = ""

    @property
    def is_incident(self) -> bool:
        """Return whether the outage was unannounced, or overran its prediction and never ended."""
        overran = self.result == "longer than predicted"
        return self.result == "unannounced" or (overran and self.is_ongoing)


class RunOutages:
    """The outages of one run, given its plan and its journal events (at least one)."""

    def __init__(self, plan: Plan, events: Sequence[AnyEvent]) -> None:
        self._plan, self._events = plan, events
        self._end = max(event.at for event in events)
        self._attempts = list(_attempts(events, self._end))
        self._outages = _by_application(outages(events), {a.workload for a in plan.downtime})
        self._api_steps = [(s, span) for s, span in self._attempts if s in plan.api_downtime]
        changes = {step.id for step in plan.steps if step.action.can_cause_regression}
        self._changes = sorted((span.start, s) for s, span in self._attempts if s in changes)
        nodes = {step.id: step.action.node for step in plan.steps}
        self._drains = [(nodes[s], span) for s, span in self._attempts if nodes.get(s)]
        self._evictions = [
            e for e in events if isinstance(e, journal.EffectDone) and e.effect == "evict"
        ]
        self._windows = {a: self._windows_of(a) for a in plan.downtime}
        self._initial = self._initial_outages()

    def announced_windows(self) -> dict[str, list[Interval]]:
        """Return, by probe name, the periods in which the plan explains failed or slow requests."""
        api = [Interval(span.start, span.end + PROPAGATION_SECONDS) for _, span in self._api_steps]
        windows = dict.fromkeys((*API_PROBES, ENDPOINT_PROBE, "watch"), api)
        for clients, steps in (self._plan.client_downtime or {}).items():
            windows[clients] = [*api, *(span for s, span in self._attempts if s in steps)]
        if len(self._plan.source.members) < 3:  # Larger etcd clusters must keep their quorum.
            windows["etcd"] = api
        for announcement, spans in self._windows.items():
            for name in _probe_names(announcement):
                windows.setdefault(name, []).extend(spans)
        for name, span in self._initial.items():
            windows[name] = [*windows.get(name, ()), span]
        return windows

    def _initial_outages(self) -> dict[str, Interval]:
        """Return, by probe name, the rest of an outage that began before a rollback started."""
        spans: dict[str, Interval] = {}
        records = journal.recoveries(self._events)
        members_down = sum(record.subject.startswith("etcd on ") for record in records)
        for record in records:
            end = record.at or self._end
            names = [record.subject]
            if record.subject == API:
                names, end = [*API_PROBES, ENDPOINT_PROBE, "watch"], end + RECONNECT_SECONDS
                if 2 * members_down >= len(self._plan.source.members):
                    names.append("etcd")
            elif record.subject.startswith("kube-apiserver on "):
                names = [ENDPOINT_PROBE]  # This probe has no failover.
            for name in names:
                spans[name] = Interval(0.0, max(end, spans[name].end if name in spans else 0.0))
        return spans

    def downtime(self, measured: ProbeResults | None) -> tuple[Downtime, ...]:
        """Return every observed or announced outage, worst result first, then longest first.

        `measured` must have been computed with `announced_windows`.
        """
        rows = [*map(self._workload_row, self._outages), *self._api_rows(measured)]
        for probe in measured.probes if measured else ():
            if probe.name in API_PROBES or probe.was_already_failing:
                continue
            causes = [a for a in self._windows if probe.name in _probe_names(a)]
            rows += [self._row(probe.name, span) for span in probe.outages]
            if probe.name != ENDPOINT_PROBE:
                initial = self._initial.get(probe.name, Interval(0.0, 0.0))
                later = [s for s in probe.announced_outages if s.start >= initial.end]
                rows += [self._explained(probe.name, s, causes) for s in later]
        announced = {p.name: p.announced_outages for p in (measured.probes if measured else ())}
        for clients, steps in (self._plan.client_downtime or {}).items():
            rows += self._step_totals(API_CLIENTS[clients], announced.get(clients, ()), steps)
        seen = {row.application for row in rows}
        predictions = {a.workload: a.seconds for a in self._plan.downtime if a.is_predicted}
        if self._plan.api_downtime:
            predictions[API] = sum(self._plan.api_downtime.values())
        rows += [
            Downtime(application=name, result="not observed", predicted=seconds)
            for name, seconds in predictions.items()
            if name not in seen
        ]
        return tuple(sorted(rows, key=lambda r: (get_args(Result).index(r.result), -r.observed)))

    def _span(self, outage: Outage) -> Interval:
        return Interval(outage.started, max(outage.started, outage.ended or self._end))

    def _windows_of(self, announced: AnnouncedDowntime) -> list[Interval]:
        """Return the periods in which an announced outage took place. It must start in a drain, or
        in a step that changes its add-on."""
        names = (announced.workload, *announced.services)
        if announced.add_on:
            steps = {s.id for s in self._plan.steps if announced.add_on in s.action.changed_add_ons}
            updates = [_widened(span) for step, span in self._attempts if step in steps]
            own = (o for o in self._outages if o.subject in names)
            return [_widened(self._span(o)) for o in own for u in updates if u.contains(o.started)]
        namespace, _, name = announced.workload.split("/")
        # A quick restart can fall between two polls. Controllers name pods after themselves.
        prefix = f"{namespace}/{name}-"
        windows = [Interval(e.at, e.at) for e in self._evictions if e.target.startswith(prefix)]
        for outage in (o for o in self._outages if o.subject in names):
            drains = [span for _, span in self._drains if _widened(span).contains(outage.started)]
            windows += [self._span(outage)] if drains else []
            windows += drains if announced.cause == "switchover" else []
        if announced.cause == "switchover":  # Writes fail even if all endpoints stay ready.
            windows += [span for node, span in self._drains if node in announced.nodes]
        return [_widened(window) for window in windows]

    def _workload_row(self, outage: Outage) -> Downtime:
        names = (outage.subject, *outage.workloads)
        causes = [a for a in self._windows if any(map(a.covers, names))]
        causes.sort(key=lambda a: a.workload != outage.subject)
        row = self._explained(outage.subject, self._span(outage), causes)
        if row.predicted is None and outage.expected:
            row = replace(row, result="expected", note=outage.expected)
        return replace(row, is_ongoing=outage.ended is None)

    def _explained(
        self, name: str, span: Interval, causes: Iterable[AnnouncedDowntime]
    ) -> Downtime:
        """Compare an outage with the first of `causes` that was in progress when it started."""
        onset = Interval(span.start, span.start + 1)  # Probe outages start on whole seconds.
        for cause in causes:
            if any(window.overlaps(onset) for window in self._windows[cause]):
                note = "" if cause.workload == name else f"depends on {cause.workload}"
                return replace(self._row(name, span, cause.seconds), note=note)
        return self._row(name, span)

    def _api_rows(self, measured: ProbeResults | None) -> Iterator[Downtime]:
        """Yield each unannounced API outage, and the total for each step that announced one."""
        probes = [p for p in (measured.probes if measured else ()) if p.name in API_PROBES]
        unannounced = (s for p in probes if not p.was_already_failing for s in p.outages)
        yield from (self._row(API, span) for span in merge_intervals(unannounced))
        is_probed = any(probe.requests for probe in probes)
        spans = merge_intervals(
            [span for probe in probes for span in probe.announced_outages]
            if is_probed or not self._api_steps
            else [
                Interval(o.at, o.until)
                for o in planned_outages(self._plan, self._events, self._end)
            ]
        )
        for row in self._step_totals(API, spans, self._plan.api_downtime):
            yield row if is_probed else replace(row, result="announced", is_upper_bound=True)

    def _step_totals(
        self, name: str, spans: Sequence[Interval], predicted: Mapping[str, float]
    ) -> Iterator[Downtime]:
        """Yield the total duration of `spans` in each step that has a prediction."""
        for step, attempt in (a for a in self._attempts if a[0] in predicted):
            parts = [Interval(max(s.start, attempt.start), min(s.end, attempt.end)) for s in spans]
            if parts := [part for part in parts if part.seconds > 0]:
                total = Interval(parts[0].start, parts[0].start + sum(p.seconds for p in parts))
                yield replace(self._row(name, total, predicted[step]), steps=(step,))

    def _row(self, name: str, span: Interval, predicted: float | None = None) -> Downtime:
        result: Result = "unannounced"
        if predicted is not None:
            overran = span.seconds > OVERRUN_FACTOR * predicted + PROPAGATION_SECONDS
            result = "longer than predicted" if overran else "announced"
        return Downtime(
            application=name,
            result=result,
            predicted=predicted,
            observed=round(span.seconds, 3),
            at=span.start,
            steps=tuple(s for s, a in self._attempts if a.start <= span.start < a.end),
            last_change=next((s for at, s in reversed(self._changes) if at <= span.start), ""),
        )


def _widened(span: Interval) -> Interval:
    return Interval(span.start - PROPAGATION_SECONDS, span.end + PROPAGATION_SECONDS)


def _probe_names(announced: AnnouncedDowntime) -> set[str]:
    """Return the names of the service probes that an announcement covers. A probe is matched by
    the name of a Service or workload, with or without its namespace."""
    keys = [k.split("/") for k in (announced.workload, *announced.services, *announced.dependents)]
    return {f"service {name}" for key in keys for name in (key[-1], f"{key[0]}/{key[-1]}")}


def _attempts(events: Sequence[AnyEvent], end: float) -> Iterator[tuple[str, Interval]]:
    """Yield the step ID and the period of each attempt. An attempt outlasts a crash of pawl."""
    running: dict[str, float] = {}
    for event in events:
        if isinstance(event, journal.StepStarted):
            running.setdefault(event.step, event.at)
        elif isinstance(event, journal.StepDone | journal.StepFailed) and event.step in running:
            yield event.step, Interval(running.pop(event.step), event.at)
        elif isinstance(event, journal.RunEnded):
            yield from ((step, Interval(at, event.at)) for step, at in running.items())
            running.clear()
    yield from ((step, Interval(at, end + 1)) for step, at in running.items())


def _by_application(records: Iterable[Outage], announced: set[str]) -> list[Outage]:
    """Merge the overlapping outages of a workload and of the Services that only it serves.

    `records` must be ordered by start time. A Service that is `announced` by name stays separate.
    """
    merged: dict[str, list[Outage]] = {}
    for record in records:
        is_merged = len(record.workloads) == 1 and record.subject not in announced
        name = record.workloads[0] if is_merged else record.subject
        earlier = merged.setdefault(name, [])
        if earlier and ((last := earlier[-1]).ended is None or record.started <= last.ended):
            earlier[-1] = _joined(last, record)
        else:
            earlier.append(replace(record, subject=name))
    return [outage for each in merged.values() for outage in _with_crash_loops_joined(each)]


def _joined(first: Outage, second: Outage) -> Outage:
    ended = first.ended and second.ended and max(first.ended, second.ended)
    return replace(first, ended=ended, expected=second.expected and first.expected)


def _with_crash_loops_joined(records: Sequence[Outage]) -> Iterator[Outage]:
    """Yield the outages of one application. A crash loop is one outage, because a pod without a
    readiness probe is Ready between its crashes although it may serve nothing."""
    series = [[records[0]]]
    for last, outage in pairwise(records):
        is_soon = outage.started - (last.ended or outage.started) < RELAPSE_SECONDS
        if not (is_soon and last.has_failed and outage.has_failed):
            series.append([])
        series[-1].append(outage)
    for failures in series:
        yield from [reduce(_joined, failures)] if len(failures) >= CRASH_LOOP_FAILURES else failures
