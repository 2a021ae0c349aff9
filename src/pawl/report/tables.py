"""Build the tables and notes of a report, which the Markdown and HTML renderers share."""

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
"""Number of failed or slow requests to list for each probe lane. The JSON report contains more."""
TOLD = {True: "ok", False: "MISSED", None: "inconclusive"}
"""The label for an indicator that met its target, missed it, or could not be evaluated."""


class Table(NamedTuple):
    title: str
    head: Row
    rows: Sequence[Row]


def clock(at: float | None, start: float) -> str:
    """Format a Unix time as a UTC time of day, adding the date if it differs from the date of
    `start`."""
    if at is None:
        return "never"
    moment, first = (datetime.datetime.fromtimestamp(t, datetime.UTC) for t in (at, start))
    return f"{moment:{'%H:%M:%S' if moment.date() == first.date() else '%m-%d %H:%M:%S'}}"


def took(r: Report) -> str:
    """Return the run's duration and its full start date and time, to which the report's other times
    refer."""
    start = datetime.datetime.fromtimestamp(r.start, datetime.UTC)
    return f"{duration(r.seconds)}, started {start:%Y-%m-%d %H:%M} UTC"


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
    """Return the non-empty tables of a report, in display order."""
    at = partial(clock, start=r.start)
    etcd = r.measured.etcd if r.measured else None
    all_tables = [
        Table(
            "Indicators",
            ("indicator", "measured", "target", ""),
            [(f.name, f.value, f.target, TOLD[f.ok]) for f in r.figures],
        ),
        Table(
            "Predicted and actual durations",
            ("phase", "steps", "predicted", "actual", "waited for an operator"),
            [
                (p.name, str(p.steps), duration(p.predicted), measured(p.actual),
                 duration(p.waited))
                for p in r.phases
            ],
        ),
        Table(
            "Probe lanes",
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
            "etcd leaders",
            ("since", "leader", "term"),
            [
                (at(x.at), x.host or x.member_id, str(x.term))
                for x in (etcd.leaders if etcd else ())
            ],
        ),
        Table(
            "Metric checks",
            ("check", "group", "verdict", "details"),
            [
                (x.gate, x.group, "known" if x.known else x.verdict, x.why)
                for x in (r.gates.readings if r.gates else ())
                if x.verdict != "absent" or x.known
            ],
        ),
        Table(
            "Verification packs",
            ("check", "phase", "verdict", "details"),
            [(x.check, x.phase, x.verdict, x.why) for x in r.packs],
        ),
        Table(
            "Approvals", ("at", "approval", "by"), [(at(a.at), a.name, a.by) for a in r.approvals]
        ),
        Table(
            "Inventory before and after",
            ("kind", "name", "before", "after"),
            [(i.kind, i.name, i.before or "unknown", i.after or "unknown") for i in r.inventory],
        ),
        Table(
            "Temporary changes",
            ("change", "target", "changed at", "reverted at", "by"),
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
    return [table for table in all_tables if table.rows]


def notes(r: Report) -> list[str]:
    """Return the report's notes, including caveats about the measurement."""
    lines, at = list(r.notes), partial(clock, start=r.start)
    if m := r.measured:
        lines += m.notes
        if not m.whole and (m.etcd is None or m.etcd.lost is None):
            lines.append("A prober did not exit cleanly, so its etcd writes were not read back.")
        errors = m.etcd.read_back_errors if m.etcd else ()
        lines += [f"etcd writes could not be read back from {error}" for error in errors]
        lines.append(
            "The prober's own longest delay (control lane) was "
            f"{milliseconds(m.control_worst_ms)}. "
            "Latencies below this value may be caused by the prober rather than the cluster."
        )
        lines += [
            f"Not measured from {at(h.start)} to {at(h.end)}: the prober did not run, its disk was "
            "full, or its clock was changed."
            for h in m.holes
        ]
    return lines
