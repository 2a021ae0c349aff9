"""Waivers, with which a named owner accepts a lint finding until an expiry date.

Waived findings are still shown in the report.
"""

from __future__ import annotations

import fnmatch
from collections.abc import Collection, Sequence

import msgspec

from pawl.check.lint.finding import LintFinding, NotRead, Report
from pawl.check.lint.paths import matches
from pawl.core.model import waivers as waiver_model

NOT_READ = "not-read"
"""The rule name for waiving files that could not be read."""


class Waiver(waiver_model.BaseWaiver, frozen=True, kw_only=True):
    """A waiver for lint findings.

    `rule` must match exactly. The other fields are shell patterns that match everything by default.
    """

    rule: str
    path: str = "*"
    api_version: str = "*"
    kind: str = "*"
    namespace: str = "*"
    name: str = "*"

    def covers(self, finding: LintFinding | NotRead) -> bool:
        if isinstance(finding, NotRead):
            return self.rule == NOT_READ and matches(self.path, finding.path)
        return (
            self.rule == finding.code
            and matches(self.path, finding.path)
            and fnmatch.fnmatchcase(finding.api_version, self.api_version)
            and fnmatch.fnmatchcase(finding.kind, self.kind)
            and fnmatch.fnmatchcase(finding.namespace, self.namespace)
            and fnmatch.fnmatchcase(finding.name, self.name)
        )


def decode(data: object, where: str, rules: Collection[str]) -> tuple[Waiver, ...]:
    """Return the lint waivers in a parsed waiver file, which may also waive findings by code.

    Args:
        rules: The valid lint and scan rule names. Scan findings on hosts use their code as the rule
            name.

    Raises:
        ConfigError: The file is invalid. The error lists every problem.
    """

    def validation_error(waiver: Waiver) -> str | None:
        known = waiver.rule in (*rules, NOT_READ) or waiver.rule.startswith("PAWL-")
        return None if known else f"there is no rule {waiver.rule!r}"

    return waiver_model.parse_waivers(data, where, Waiver, "rule", validation_error)


def apply(report: Report, waivers: Sequence[Waiver], today: str) -> Report:
    """Mark the findings that are waived on `today`, and add notes on expired or unused waivers."""
    entries = (*report.findings, *report.not_read)
    marked, _, expired, unused = waiver_model.mark(entries, waivers, today)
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
