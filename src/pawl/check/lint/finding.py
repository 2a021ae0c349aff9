"""Lint results: findings, unreadable inputs and the resulting exit code."""

from collections.abc import Iterable
from typing import ClassVar, Literal

import msgspec
from msgspec.structs import force_setattr

from pawl.core.model.findings import Finding, Severity
from pawl.core.model.plural import counted
from pawl.core.model.waivers import NOT_READ

Grade = Literal["", "proven", "likely", "stale"]


class LintFinding(Finding, frozen=True, kw_only=True):
    """A current or upcoming incompatibility in one Kubernetes object.

    Attributes:
        code: The name of the rule, such as "api-removed".
        subject: Derived from `kind`, `namespace` and `name`.
        where: Derived from `path` and `line`.
        line: The line number, or 0 for an object in a live cluster.
        change: The required change: "version" (only the apiVersion), "fields" (also the fields
            listed in `fields`), "none" (there is no replacement) or "other".
        backend: The unavailable Service ("namespace/name") that causes the finding, if any.
        fixable: Whether `--fix` can make the change.
        grade: The strength of the evidence from a live cluster, or "" for a manifest.
        evidence: The supporting evidence, one sentence per item.
        objects: The number of objects, if the finding stands for those that are not listed.
    """

    code: str = msgspec.field(name="rule")
    subject: str = ""
    remedy: str = ""
    path: str
    line: int
    api_version: str
    kind: str
    namespace: str = ""
    name: str = ""
    owner: str = ""
    replacement: str = ""
    change: Literal["version", "fields", "none", "other"] = "other"
    fields: tuple[str, ...] = ()
    note: str = ""
    backend: str | msgspec.UnsetType = msgspec.UNSET
    fixable: bool = False
    fixed: bool = False
    grade: Grade = ""
    evidence: tuple[str, ...] = ()
    objects: int | msgspec.UnsetType = msgspec.UNSET

    def __post_init__(self) -> None:
        name = f"{self.namespace}/{self.name}" if self.namespace else self.name
        force_setattr(self, "subject", f"{self.kind} {name}" if self.name else self.kind)
        force_setattr(self, "where", f"{self.path}:{self.line}" if self.line else self.path)
        super().__post_init__()

    @property
    def effective_severity(self) -> Severity:
        """Return the severity that determines the exit code. A fixed finding does not count."""
        return Severity.INFO if self.fixed else super().effective_severity


class NotRead(msgspec.Struct, frozen=True, kw_only=True):
    """A file or document that could not be checked, with the reason in `why`.

    If `waived` describes a waiver, the entry counts only as a warning.
    """

    code: ClassVar[str] = NOT_READ
    path: str
    line: int = 0
    why: str
    waived: str = ""


SUMMARY_THRESHOLD = 20
"""A report includes a summary if it has more than this many findings."""


class Report(msgspec.Struct, frozen=True, kw_only=True):
    """The lint results for one target minor version.

    `scope` describes the checked input if it is not a set of files.
    """

    schema: int = 1
    tool: str = "pawl lint"
    target: str
    release_data_as_of: str
    findings: tuple[LintFinding, ...] = ()
    not_read: tuple[NotRead, ...] = ()
    notes: tuple[str, ...] = ()
    files: int = 0
    documents: int = 0
    objects: int = 0
    scope: str = ""

    @property
    def exit_code(self) -> int:
        """The command's exit code: 2 if there are blockers, else 3 if an input could not be read,
        else 1 if there are warnings, else 0."""
        counted = [f.effective_severity for f in self.findings]
        if Severity.BLOCKER in counted:
            return 2
        if any(not n.waived for n in self.not_read):
            return 3
        return 1 if Severity.WARNING in counted or self.not_read else 0

    @property
    def verdict(self) -> str:
        blockers = _total(f for f in self.findings if f.effective_severity is Severity.BLOCKER)
        warnings = _total(f for f in self.findings if f.effective_severity is Severity.WARNING)
        waived = _total(f for f in self.findings if f.waived)
        fixed = sum(f.fixed for f in self.findings)
        parts = [counted(blockers, "blocker"), counted(warnings, "warning")]
        parts += [f"{waived} waived"] * bool(waived) + [f"{fixed} fixed"] * bool(fixed)
        parts += [f"{len(self.not_read)} not read"] * bool(self.not_read)
        scope = self.scope or f"{counted(self.objects, 'object')} in {counted(self.files, 'file')}"
        return f"Kubernetes {self.target}: {', '.join(parts)}; {scope}"

    @property
    def summary(self) -> tuple[str, ...]:
        """The number of findings and files for each rule and kind, most frequent first.

        The summary is empty unless the report is too long to read line by line.
        """
        if len(self.findings) <= SUMMARY_THRESHOLD:
            return ()
        groups: dict[tuple[str, str], list[LintFinding]] = {}
        for f in self.findings:
            groups.setdefault((f.code, f"{f.api_version} {f.kind}"), []).append(f)
        lines = []
        for (rule, api), group in sorted(groups.items(), key=lambda g: (-_total(g[1]), g[0])):
            files = "" if self.scope else f" ({counted(len({f.path for f in group}), 'file')})"
            lines.append(f"{_total(group):5} {rule}: {api}{files}")
        return tuple(lines)


def _total(findings: Iterable[LintFinding]) -> int:
    """Count findings, including the objects that a scan does not list."""
    return sum(f.objects or 1 for f in findings)


RULES = {
    "api-removed": "The target version no longer serves this API.",
    "api-too-new": "The API does not exist yet in the target version.",
    "api-off-by-default": "The target version serves this API only with --runtime-config.",
    "api-deprecated": "The API still works in the target version, but is scheduled for removal.",
    "api-unknown": "No known Kubernetes release serves this kind in this API version.",
    "field-removed": "The field was removed. It is dropped, or rejected by strict validation.",
    "field-required": "The field is required in the target version.",
    "configuration-removed": "The component rejects this configuration file in the target version.",
    "volume-removed": "The in-tree plugin for this volume type was removed.",
    "addon-api-removed": "A newer release of an add-on does not serve this version of its API.",
    "annotation-ignored": "Kubernetes now ignores this annotation.",
    "reference-removed": "The object refers to a kind that the target version does not serve.",
    "webhook-rule-removed": "A webhook rule matches a resource only in removed API versions.",
    "gate-removed": "A component sets a feature gate that was removed.",
    "gate-locked": "A component sets a feature gate that is locked to the opposite value.",
    "flag-removed": "A component uses a flag or flag value that was removed.",
    "plugin-removed": "The API server is configured with an admission plugin that was removed.",
}
"""The stable lint rule names and their descriptions. See docs/reference/findings.md."""
