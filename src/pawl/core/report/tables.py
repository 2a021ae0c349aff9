"""Build the tables and notes of a report, which the Markdown and HTML renderers share."""

import datetime
from collections.abc import Callable, Hashable, Sequence
from functools import partial
from statistics import median
from typing import NamedTuple

from pawl.core.model.durations import format_duration
from pawl.core.model.plural import abbreviate, counted
from pawl.core.report import rehearsal
from pawl.core.report.applications import Downtime
from pawl.core.report.incidents import Incident
from pawl.core.report.report import Report, StepRow
from pawl.core.report.temporary_changes import TemporaryChangeRow
from pawl.core.report.verdict import format_observed

Row = tuple[str, ...]
MAX_ROWS, MAX_SIMILAR_ROWS = 100, 20
"""A table with more than `MAX_ROWS` rows shows one summary row in place of more than
`MAX_SIMILAR_ROWS` similar rows. The JSON report always contains every row."""
SAMPLES_PER_PROBE = 5
"""Number of failed or slow requests to list for each probe. The JSON report contains more."""
RESULT_LABELS = {True: "ok", False: "MISSED", None: "inconclusive"}
"""The labels that a report shows for a service level indicator that met its target, missed it, or
could not be evaluated."""


class Table(NamedTuple):
    title: str
    head: Row
    rows: Sequence[Row]


def format_time(at: float | None, start: float) -> str:
    """Format a Unix time as a UTC time of day, adding the date if it differs from the date of
    `start`."""
    if at is None:
        return "never"
    moment, first = (datetime.datetime.fromtimestamp(t, datetime.UTC) for t in (at, start))
    return f"{moment:{'%H:%M:%S' if moment.date() == first.date() else '%m-%d %H:%M:%S'}}"


def format_run_time(report: Report) -> str:
    """Return the run's duration and its full start date and time, to which the report's other times
    refer."""
    start = datetime.datetime.fromtimestamp(report.start, datetime.UTC)
    return f"{format_duration(report.seconds)}, started {start:%Y-%m-%d %H:%M} UTC"


def format_seconds(seconds: float | None) -> str:
    return "not measured" if seconds is None else format_duration(seconds)


def format_milliseconds(value: float | None) -> str:
    return "not measured" if value is None else f"{value:,.1f} ms"


def _state(step: StepRow, report: Report) -> str:
    """Return the state of a step, including the failures that preceded its completion."""
    failures = sum(i.kind == "failed attempt" and i.subject == step.id for i in report.incidents)
    if step.state == "done" and failures:
        return f"done after {counted(failures, 'failed attempt')}"
    return step.state


def group_similar[T](items: Sequence[T], key: Callable[[T], Hashable]) -> list[list[T]]:
    """Return the items for each row of a table, in their order. Items with the same key are
    similar, and their summary row takes the position of the first."""
    groups: dict[Hashable, list[tuple[int, T]]] = {}
    for position, item in enumerate(items):
        groups.setdefault(key(item), []).append((position, item))
    rows: dict[int, list[T]] = {}
    for group in groups.values():
        if len(items) > MAX_ROWS and len(group) > MAX_SIMILAR_ROWS:
            rows[group[0][0]] = [item for _, item in group]
        else:
            rows |= {position: [item] for position, item in group}
    return [rows[position] for position in sorted(rows)]


def _change_key(change: TemporaryChangeRow) -> Hashable:
    """Return the key that similar temporary changes share. An unreverted change is unique."""
    component = change.target.partition("/")[2] if change.kind == "stop" else ""
    return (change.kind, component, change.by) if change.by else change


def _step_row(steps: Sequence[StepRow], report: Report) -> Row:
    """Return the table row for one step, or a summary row for many steps of the same kind."""
    first, name, note = steps[0], steps[0].id, steps[0].note
    seconds = {s.id: s.seconds for s in steps if s.seconds is not None}
    if len(steps) > 1:
        slowest = max(seconds, key=seconds.__getitem__, default="")
        name, note = f"{first.kind} ×{len(steps)}", "Durations are medians."
        note += f" Slowest: {slowest} ({format_duration(seconds[slowest])})." if slowest else ""
    return (
        name,
        _state(first, report),
        format_time(first.start, report.start),
        format_seconds(median(seconds.values()) if seconds else None) if first.start else "",
        format_duration(median(s.predicted for s in steps)),
        note,
    )


def incident_heading(incident: Incident, start: float) -> str:
    """Return the time, kind, subject and duration of an incident on one line."""
    heading = f"{format_time(incident.at, start)} {incident.kind}: {incident.subject}"
    if incident.until is None:
        return f"{heading} (not resolved)"
    seconds = incident.until - incident.at
    return f"{heading} (resolved after {format_duration(seconds)})" if seconds > 0 else heading


def application_table(rows: Sequence[Downtime], start: float, limit: int = MAX_ROWS) -> Table:
    """Return the table of the first `limit` outages. `start` is the run's start in Unix time."""
    cells = [
        (
            row.application,
            "none" if row.predicted is None else format_duration(row.predicted),
            "" if row.at is None else format_observed([row]),
            "" if row.at is None else format_time(row.at, start),
            "" if row.at is None else abbreviate(row.steps, limit=2) or "between steps",
            f"{row.result} ({row.note})" if row.note else row.result,
        )
        for row in rows[:limit]
    ]
    if omitted := len(rows[limit:]):
        cells.append((f"{omitted} more in the JSON report", "", "", "", "", ""))
    head = ("application", "predicted", "observed", "at", "step", "result")
    return Table("Affected applications", head, cells)


def tables(report: Report) -> list[Table]:
    """Return the non-empty tables of a report, in display order."""
    at = partial(format_time, start=report.start)
    etcd = report.measured.etcd if report.measured else None
    # Steps that failed or had an incident keep their own rows.
    eventful = {i.subject for i in report.incidents} | {
        s.id for s in report.steps if s.state == "failed"
    }
    steps = group_similar(report.steps, lambda s: s.id if s.id in eventful else (s.kind, s.state))
    inventory = group_similar(report.inventory, lambda i: (i.kind, i.before, i.after))
    changes = group_similar(report.temporary_changes, _change_key)
    all_tables = [
        Table(
            "Indicators",
            ("indicator", "measured", "target", ""),
            [(f.name, f.value, f.target, RESULT_LABELS[f.ok]) for f in report.indicators],
        ),
        Table(
            "Predicted and actual durations",
            ("phase", "steps", "predicted", "actual", "waited for an operator"),
            [
                (
                    p.name,
                    str(p.steps),
                    format_duration(p.predicted),
                    format_seconds(p.actual),
                    format_duration(p.waited),
                )
                for p in report.phases
            ],
        ),
        Table(
            "Probes",
            (
                "probe",
                "requests",
                "failed",
                "retried",
                "over 100 ms",
                "p50",
                "p99",
                "slowest",
                "retry reasons",
            ),
            [
                (
                    probe.name,
                    f"{probe.requests:,}",
                    str(probe.failed),
                    str(probe.retried),
                    str(probe.stalled),
                    *map(format_milliseconds, (probe.p50_ms, probe.p99_ms, probe.worst_ms)),
                    ", ".join(f"{k} ×{v}" for k, v in probe.rules.items()) or "none",
                )
                for probe in (report.measured.probes if report.measured else ())
            ],
        ),
        Table(
            "Failed and slow requests",
            ("at", "probe", "request", "took", "error", "the prober's own delay"),
            [
                (
                    at(x.at),
                    probe.name,
                    x.op,
                    format_milliseconds(x.ms),
                    x.error or "none",
                    format_milliseconds(x.control_ms),
                )
                for probe in (report.measured.probes if report.measured else ())
                for x in probe.slowest[:SAMPLES_PER_PROBE]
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
                (x.check, x.group, "known" if x.preexisting else x.verdict, x.why)
                for x in (report.metric_checks.results if report.metric_checks else ())
                if x.verdict != "absent" or x.preexisting
            ],
        ),
        Table(
            "Verification packs",
            ("check", "phase", "verdict", "details"),
            [(x.check, x.phase, x.verdict, x.why) for x in report.packs],
        ),
        Table(
            "Rehearsal",
            ("item", "details"),
            rehearsal.rows(report.rehearsal) if report.rehearsal else [],
        ),
        Table(
            "Approvals",
            ("at", "approval", "by"),
            [(at(a.at), a.name, a.by) for a in report.approvals],
        ),
        Table(
            "Inventory before and after",
            ("kind", "name", "before", "after"),
            [
                (
                    i.kind,
                    abbreviate([each.name for each in (i, *similar)]),
                    i.before or "unknown",
                    i.after or "unknown",
                )
                for i, *similar in inventory
            ],
        ),
        Table(
            "Temporary changes",
            ("change", "target", "changed at", "reverted at", "by"),
            [
                (
                    group[0].kind,
                    abbreviate([x.target for x in group]),
                    at(group[0].at),
                    at(group[-1].reverted_at),
                    group[0].by or "nothing",
                )
                for group in changes
            ],
        ),
        Table(
            "Steps",
            ("step", "state", "at", "took", "predicted", "note"),
            [_step_row(group, report) for group in steps],
        ),
    ]
    return [table for table in all_tables if table.rows]


def notes(report: Report) -> list[str]:
    """Return the report's notes, including caveats about the measurement."""
    lines, at = list(report.notes), partial(format_time, start=report.start)
    if report.resumed:
        lines.append("Pod readiness was not observed while no pawl process was running.")
    if m := report.measured:
        lines += m.notes
        if not m.exited_cleanly and (m.etcd is None or m.etcd.lost is None):
            lines.append("A prober did not exit cleanly, so its etcd writes were not read back.")
        errors = m.etcd.read_back_errors if m.etcd else ()
        lines += [f"etcd writes could not be read back from {error}" for error in errors]
        lines.append(
            "The prober's own longest delay (control probe) was "
            f"{format_milliseconds(m.control_worst_ms)}. "
            "Latencies below this value may be caused by the prober rather than the cluster."
        )
        lines += [
            f"Not measured from {at(h.start)} to {at(h.end)}: "
            + (
                "the prober could not reach the cluster."
                if any(map(h.overlaps, m.disconnections))
                else "the prober did not run, its disk was full, or its clock was changed."
            )
            for h in m.gaps
        ]
    return lines
