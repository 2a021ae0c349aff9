"""Findings as `pawl check watch` tracks them, with keys that are stable across scan rounds."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping

import msgspec

from pawl.check.inventory.report import Inventory
from pawl.check.lint.finding import LintFinding
from pawl.check.ownership import Ownership
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Finding, Severity


class TrackedFinding(msgspec.Struct, frozen=True, kw_only=True):
    """A finding from a scan or an inventory, with a stable identity.

    Attributes:
        key: A hash of the finding's type, subject and severity. A warning that becomes a blocker
            gets a new key, so its owner is notified again.
        source: The pawl command that reports this finding.
        minor: The minor version in which the breakage occurs, or "" if unspecified.
    """

    key: str
    source: str
    code: str
    severity: Severity
    subject: str
    message: str
    remedy: str = ""
    owner: str = ""
    minor: str = ""


class RoundResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one periodic cluster scan. If `unread` lists sources that could not be read,
    some findings may be missing."""

    findings: tuple[TrackedFinding, ...] = ()
    unread: tuple[Unread, ...] = ()
    server: str = ""
    target: str = ""


def from_inventory(inventory: Inventory) -> tuple[TrackedFinding, ...]:
    """Convert an inventory's warnings and blockers to tracked findings, omitting info findings."""
    owners: dict[str, str] = {c.ref: c.owner for c in inventory.clients}
    for client in inventory.clients:
        if client.release:
            owners.setdefault(f"Helm release {client.release}", client.owner)
    return tuple(
        _from_finding("pawl check inventory", f, owners)
        for f in inventory.findings
        if f.effective_severity is not Severity.INFO
    )


def from_scan(
    findings: tuple[LintFinding, ...], ownership: Ownership | None = None
) -> tuple[TrackedFinding, ...]:
    """Convert a scan's warnings and blockers to tracked findings, using the severity after waivers.

    The owner comes from the object's annotations or labels, or else from the ownership file.
    """
    owner_rules = ownership or Ownership()
    return tuple(
        TrackedFinding(
            key=_key(f.code, str(f.effective_severity), f.path, f.subject, f.api_version, f.minor),
            source="pawl check scan",
            code=f.code,
            severity=f.effective_severity,
            subject=f"{f.subject} ({f.path})" if f.path else f.subject,
            message=f.message,
            remedy=f"Use {f.replacement}." if f.replacement else "",
            owner=f.owner or owner_rules.find_owner(f.kind, f.namespace, f.name),
            minor=f.minor,
        )
        for f in findings
        if f.effective_severity is not Severity.INFO
    )


def _from_finding(source: str, finding: Finding, owners: Mapping[str, str]) -> TrackedFinding:
    identity = finding.subject, finding.about.part, finding.minor
    return TrackedFinding(
        key=_key(finding.code, str(finding.effective_severity), *identity),
        source=source,
        code=finding.code,
        severity=finding.effective_severity,
        subject=finding.subject,
        message=finding.message,
        remedy=finding.waived or finding.remedy,
        owner=owners.get(finding.subject, ""),
        minor=finding.minor,
    )


def _key(*parts: str) -> str:
    return hashlib.sha256("\0".join(parts).encode()).hexdigest()[:20]
