"""Waivers, with which a named owner accepts a lint finding until an expiry date.

Waived findings are still shown in the report.
"""

from collections.abc import Sequence

import msgspec

from pawl.check.lint.finding import LintFinding, NotRead, Report
from pawl.core.model.waivers import Waiver, mark


def apply(report: Report, waivers: Sequence[Waiver], today: str) -> Report:
    """Mark the findings that are waived on `today`, and add notes on expired or unused waivers."""
    entries: tuple[LintFinding | NotRead, ...] = (*report.findings, *report.not_read)
    marked, _, expired, unused = mark(entries, waivers, today)
    notes = [f"{_describe(w)} expired on {w.expires}" for w in expired]
    notes += [f"{_describe(w)} matches no finding" for w in unused]
    return msgspec.structs.replace(
        report,
        findings=tuple(f for f in marked if isinstance(f, LintFinding)),
        not_read=tuple(f for f in marked if isinstance(f, NotRead)),
        notes=(*report.notes, *sorted(notes)),
    )


def _describe(waiver: Waiver) -> str:
    return f"the waiver of {waiver.owner} for {waiver.rule} ({waiver.reason})"
