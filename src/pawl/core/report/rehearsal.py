"""Describe the result of a rehearsal for the terminal, the web UI, pull requests and reports."""

from collections.abc import Iterable

from pawl.core.model.dates import iso_date
from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plural import counted
from pawl.core.model.rehearsal import Rehearsal, StageName, StageResult, Verdict
from pawl.core.model.similar_findings import merge_similar
from pawl.core.model.text import single_line
from pawl.core.planning import render

MAX_FINDINGS = 40
"""Maximum number of merged findings in a table. GitHub limits comments to 65,536 characters."""
STAGE_TITLES: dict[StageName, str] = {
    "prepare": "Prepare the sandbox",
    "control": "Run {} as a baseline",
    "api-server": "Upgrade the API server to {}",
    "target": "Upgrade the control plane to {}",
    "write-back": "Rewrite all objects with {}",
    "emulation": "Return {} to emulation",
    "rollback": "Roll back to {}",
}
"""The display names of the stages, as templates for the stage's version."""


def summary(rehearsal: Rehearsal) -> str:
    """Return the verdict in one sentence, such as "The rehearsal passed with 1 warning."."""
    if rehearsal.verdict is Verdict.NOT_REHEARSED:
        return f"The plan was not rehearsed. {single_line(rehearsal.reason)}"
    return f"The rehearsal {rehearsal.verdict}{_with_counts(rehearsal.findings)}."


def stage_outcome(stage: StageResult) -> str:
    """Return the result of a stage, such as "completed with 1 blocker"."""
    return stage.status + _with_counts(stage.findings)


def _with_counts(findings: Iterable[Finding]) -> str:
    severities = [finding.severity for finding in findings]
    counts = [
        counted(severities.count(severity), severity.value)
        for severity in (Severity.BLOCKER, Severity.WARNING)
        if severity in severities
    ]
    return f" with {' and '.join(counts)}" if counts else ""


def rows(rehearsal: Rehearsal) -> list[tuple[str, str]]:
    """Return the verdict, the findings and the coverage of a rehearsal as (label, text) rows."""
    findings = merge_similar(
        (f"{f.severity} {f.code} {f.subject}", f"{f.message.rstrip('.')}. {f.remedy}")
        for f in rehearsal.findings
    )
    if omitted := findings[MAX_FINDINGS:]:
        findings[MAX_FINDINGS:] = [("More findings", f"{len(omitted)} more are not shown.")]
    return [("Result", summary(rehearsal)), *findings, *_coverage(rehearsal, is_brief=False)]


def text(rehearsal: Rehearsal) -> str:
    """Return the stages, findings, coverage and verdict of a rehearsal as plain text."""
    stages = [(STAGE_TITLES[s.name].format(s.version), stage_outcome(s)) for s in rehearsal.stages]
    sections = [
        render.aligned([("STAGE", "RESULT"), *stages], indent="  ") if stages else [],
        [f"  {line}" for line in render.findings(rehearsal.findings)],
        render.aligned(_coverage(rehearsal, is_brief=True), indent="  "),
        [summary(rehearsal)],
    ]
    title = f"Rehearsal of plan {rehearsal.plan[:12]}"
    return "\n\n".join([title, *("\n".join(lines) for lines in sections if lines)])


def _coverage(rehearsal: Rehearsal, *, is_brief: bool) -> list[tuple[str, str]]:
    """Return the rows that describe the rollback result, the inputs and the limits of a rehearsal.
    The brief form omits the checksums and the names of the replaced flags."""
    rollback = ""
    if failed := ", ".join(sorted(rehearsal.failed_rollbacks)):
        rollback = f"The rollback from {failed} failed, so pawl no longer offers it."
    elif {s.status for s in rehearsal.stages if s.name == "rollback"} == {"completed"}:
        rollback = "The plan's rollback worked."
    revision, day = rehearsal.snapshot_revision, iso_date(rehearsal.at)
    binaries = (
        f"{row.component} {row.version} ({row.files[row.component][:12]})"
        for row in rehearsal.binaries
        if row.component in row.files
    )
    flags = _flags_by_component(rehearsal.replaced_flags)
    if flags and is_brief:
        flags = f"{len(rehearsal.replaced_flags)}, mainly keys and addresses (see the report)"
    facts = {
        "Rollback": rollback,
        "Snapshot": f"etcd revision {revision}, rehearsed on {day}" if revision else "",
        "Binaries": "" if is_brief else ", ".join(binaries),
        "Replaced flags": flags,
        "Not rehearsed": "; ".join(rehearsal.not_rehearsed),
    }
    return [(label, single_line(value)) for label, value in facts.items() if value]


def _flags_by_component(flags: tuple[str, ...]) -> str:
    """Format "component --flag" entries so that each component is named once."""
    names: dict[str, list[str]] = {}
    for component, _, name in (flag.partition(" ") for flag in flags):
        names.setdefault(component, []).append(name)
    return "; ".join(" ".join([component, *found]) for component, found in names.items())
