"""The tables of a report, and the notes to them: what Markdown and the page both draw."""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from pawl.model.durations import duration
from pawl.model.plural import counted
from pawl.report.incidents import Incident
from pawl.report.report import Report, StepRow

Row = tuple[str, ...]
SHOWN = 5
"""Failed and slow requests of each lane that are listed; the JSON has more."""
TOLD = {True: "ok", False: "MISSED", None: "not proved"}
"""Whether a figure is within its target."""


class Table(NamedTuple):
    title: str
    head: Row
    rows: Sequence[Row]


def clock(at: float | None, start: float) -> str:
    """Return a time of day in UTC, with its day where that is not the one of `start`."""
    if at is None:
        return "never"
    moment, first = (datetime.datetime.fromtimestamp(t, datetime.UTC) for t in (at, start))
    return f"{moment:{'%H:%M:%S' if moment.date() == first.date() else '%m-%d %H:%M:%S'}}"


def took(r: Report) -> str:
    """Return how long it took, and from when on: all other times are told by this one."""
    start = datetime.datetime.fromtimestamp(r.start, datetime.UTC)
    return f"{duration(r.seconds)} from {start:%Y-%m-%d %H:%M} UTC on"


def measured(seconds: float | None) -> str:
    return "not measured" if seconds is None else duration(seconds)


def milliseconds(value: float | None) -> str:
    return "not measured" if value is None else f"{value:,.1f} ms"


def _state(step: StepRow, report: Report) -> str:
    """Return the state of a step, including the failures that preceded its completion."""
    failures = sum(i.kind == "failed attempt" and i.subject == step.id for i in report.incidents)
    if step.state == "done" and failures:
        return f"done after {counted(failures, 'failed attempt')}"
    return step.state


def incident_heading(incident: Incident, start: float) -> str:
    """Return the time, kind, subject and duration of an incident on one line."""
    heading = f"{clock(incident.at, start)} {incident.kind}: {incident.subject}"
    if incident.until is None:
        return f"{heading} (not resolved)"
    seconds = incident.until - incident.at
    return f"{heading} (resolved after {duration(seconds)})" if seconds > 0 else heading


def tables(r: Report) -> list[Table]:
    """Return all tables that have a row, in the report's order."""
    at = partial(clock, start=r.start)
    etcd = r.measured.etcd if r.measured else None
    made = [
        Table(
            "Figures",
            ("figure", "measured", "target", ""),
            [(f.name, f.value, f.target, TOLD[f.ok]) for f in r.figures],
        ),
        Table(
            "Predicted against actual",
            ("phase", "steps", "predicted", "actual", "waited for a person"),
            [
                (p.name, str(p.steps), duration(p.predicted), measured(p.actual),
                 duration(p.waited))
                for p in r.phases
            ],
        ),
        Table(
            "Lanes of the prober",
            ("lane", "requests", "failed", "retried", "over 100 ms", "p50", "p99", "slowest",
             "retry reasons"),
            [
                (lane.name, f"{lane.requests:,}", str(lane.failed), str(lane.retried),
                 str(lane.stalled),
                 *map(milliseconds, (lane.p50_ms, lane.p99_ms, lane.worst_ms)),
                 ", ".join(f"{k} ×{v}" for k, v in lane.rules.items()) or "none")
                for lane in (r.measured.lanes if r.measured else ())
            ],
        ),
        Table(
            "Failed and slow requests",
            ("at", "lane", "request", "took", "error", "the prober's own delay"),
            [
                (at(x.at), lane.name, x.op, milliseconds(x.ms), x.error or "none",
                 milliseconds(x.control_ms))
                for lane in (r.measured.lanes if r.measured else ())
                for x in lane.slowest[:SHOWN]
            ],
        ),
        Table(
            "etcd's leaders",
            ("since", "leader", "term"),
            [
                (at(x.at), x.host or x.member_id, str(x.term))
                for x in (etcd.leaders if etcd else ())
            ],
        ),
        Table(
            "Gates",
            ("gate", "of", "verdict", "what was seen"),
            [
                (x.gate, x.group, "known" if x.known else x.verdict, x.why)
                for x in (r.gates.readings if r.gates else ())
                if x.verdict != "absent" or x.known
            ],
        ),
        Table(
            "Verification packs",
            ("check", "phase", "verdict", "what was seen"),
            [(x.check, x.phase, x.verdict, x.why) for x in r.packs],
        ),
        Table(
            "Approvals", ("at", "what", "by"), [(at(a.at), a.name, a.by) for a in r.approvals]
        ),
        Table(
            "Inventory before and after",
            ("kind", "name", "before", "after"),
            [(i.kind, i.name, i.before or "not read", i.after or "not read") for i in r.inventory],
        ),
        Table(
            "Changed and given back",
            ("what", "target", "changed at", "given back at", "by"),
            [(x.what, x.target, at(x.at), at(x.given_back), x.by or "nothing") for x in r.ledger],
        ),
        Table(
            "Steps",
            ("step", "state", "at", "took", "predicted", "note"),
            [
                (s.id, _state(s, r), at(s.start), measured(s.seconds) if s.start else "",
                 duration(s.predicted) if r.plan else "", s.note)
                for s in r.steps
            ],
        ),
    ]  # fmt: skip
    return [table for table in made if table.rows]


def notes(r: Report) -> list[str]:
    """Return what a reader must know about the measurement itself."""
    found, at = list(r.notes), partial(clock, start=r.start)
    if m := r.measured:
        found += m.notes
        if not m.whole and (m.etcd is None or m.etcd.lost is None):
            found.append("A prober did not end by itself: what it acknowledged was not read back.")
        errors = m.etcd.read_back_errors if m.etcd else ()
        found += [f"etcd writes could not be read back from {error}" for error in errors]
        found.append(
            "Control lane (the prober measuring itself): worst "
            f"{milliseconds(m.control_worst_ms)}. "
            "A lane's figure below that says nothing about the cluster."
        )
        found += [
            f"Not measured from {at(h.start)} to {at(h.end)}: the prober did not run, its disk was "
            "full, or its clock was set."
            for h in m.holes
        ]
    return found
