"""Describe the result of a rehearsal for the terminal, the web UI, pull requests and reports."""

from __future__ import annotations

from pawl.core.model.dates import iso_date
from pawl.core.model.durations import format_duration
from pawl.core.model.findings import Severity
from pawl.core.model.plural import counted
from pawl.core.model.rehearsal import Rehearsal, Verdict
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.text import single_line
from pawl.core.planning import render

MAX_FINDINGS = 40
"""Maximum number of merged findings in a table. GitHub limits comments to 65,536 characters."""


def summary(rehearsal: Rehearsal) -> str:
    """Return the verdict in one sentence, such as "The rehearsal passed with 1 warning."."""
    if rehearsal.verdict is Verdict.NOT_REHEARSED:
        return f"The plan was not rehearsed. {single_line(rehearsal.reason)}"
    severities = [finding.severity for finding in rehearsal.findings]
    counts = [
        counted(severities.count(severity), severity.value)
        for severity in (Severity.BLOCKER, Severity.WARNING)
        if severity in severities
    ]
    return f"The rehearsal {rehearsal.verdict}{' with ' if counts else ''}{' and '.join(counts)}."


def rows(rehearsal: Rehearsal) -> list[tuple[str, str]]:
    """Return the verdict, the findings and the coverage of a rehearsal as (label, text) rows."""
    findings = merge_similar(
        (f"{f.severity} {f.code} {f.subject}", f"{f.message} {f.remedy}")
        for f in rehearsal.findings
    )
    if omitted := findings[MAX_FINDINGS:]:
        findings[MAX_FINDINGS:] = [("More findings", f"{len(omitted)} more are not shown.")]
    return [("Result", summary(rehearsal)), *findings, *_coverage(rehearsal)]


def text(rehearsal: Rehearsal) -> str:
    """Return the stages, findings, coverage and verdict of a rehearsal as plain text."""
    stages = [
        (stage.name, stage.version, stage.status, format_duration(stage.seconds))
        for stage in rehearsal.stages
    ]
    head = ("STAGE", "VERSION", "STATUS", "TIME")
    sections = [
        render.aligned([head, *stages], indent="  ") if stages else [],
        [f"  {line}" for line in render.findings(rehearsal.findings)],
        render.aligned(_coverage(rehearsal), indent="  "),
        [summary(rehearsal)],
    ]
    title = f"Rehearsal of plan {rehearsal.plan[:12]}"
    return "\n\n".join([title, *("\n".join(lines) for lines in sections if lines)])


def _coverage(rehearsal: Rehearsal) -> list[tuple[str, str]]:
    """Return the rows that describe the rollback result, the inputs and the limits of a
    rehearsal."""
    failed = ", ".join(sorted(rehearsal.failed_rollbacks))
    revision, day = rehearsal.snapshot_revision, iso_date(rehearsal.at)
    binaries = (
        f"{row.component} {row.version} ({row.files[row.component][:12]})"
        for row in rehearsal.binaries
        if row.component in row.files
    )
    facts = {
        "Rollback": failed and f"The rollback from {failed} failed, so pawl no longer offers it.",
        "Snapshot": f"etcd revision {revision}, rehearsed on {day}" if revision else "",
        "Binaries": ", ".join(binaries),
        "Replaced flags": _flags_by_component(rehearsal.replaced_flags),
        "Not rehearsed": "; ".join(rehearsal.not_rehearsed),
    }
    return [(label, single_line(value)) for label, value in facts.items() if value]


def _flags_by_component(flags: tuple[str, ...]) -> str:
    """Format "component --flag" entries so that each component is named once."""
    names: dict[str, list[str]] = {}
    for component, _, name in (flag.partition(" ") for flag in flags):
        names.setdefault(component, []).append(name)
    return "; ".join(" ".join([component, *found]) for component, found in names.items())
