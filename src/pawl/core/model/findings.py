"""Findings: the problems that block an upgrade or that the operator should know about.

Finding codes are stable, and a test requires each to be documented in docs/reference/findings.md.
Every finding includes a remedy.
"""

from __future__ import annotations

import enum

import msgspec
from msgspec.structs import force_setattr

from pawl.core.model.text import single_line


class Severity(enum.StrEnum):
    """The severity of a finding. A blocker prevents pawl from creating a plan. A warning is
    displayed, and the operator accepts it by approving the plan."""

    INFO = "info"
    WARNING = "warning"
    BLOCKER = "blocker"

    @property
    def rank(self) -> int:
        """Return a sort key that puts the most severe findings first."""
        return ("blocker", "warning", "info").index(self)

    @property
    def lowered(self) -> Severity:
        """Return the next lower severity. It is used for findings that are waived or based on
        outdated data."""
        return Severity.WARNING if self is Severity.BLOCKER else Severity.INFO


class Finding(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """One problem found by a check.

    Attributes:
        subject: The affected object, such as "etcd member etcd-1".
        message: The problem, including the observed value.
        remedy: How to fix it.
        minor: The minor version at which it breaks, such as "1.37", or "" if it applies now.
        where: Its location, such as "cp-1:/etc/kubernetes/x.env:1".
        waived: The description of the matching waiver. A waived finding keeps its severity and is
            still displayed, but does not block the plan.
        uid: The object's UID, if a waiver must not extend to another object with the same name.
    """

    code: str
    severity: Severity
    subject: str
    message: str
    remedy: str
    minor: str = ""
    where: str = ""
    waived: str = ""
    uid: str = ""

    def __post_init__(self) -> None:
        """Escape control characters in the finding's text fields, because they contain untrusted
        names and text from cluster objects."""
        for name in ("subject", "message", "remedy", "where"):
            force_setattr(self, name, single_line(getattr(self, name)))

    @property
    def is_blocking(self) -> bool:
        return self.severity is Severity.BLOCKER and not self.waived

    @property
    def effective_severity(self) -> Severity:
        """Return the finding's severity, lowered by one level if the finding is waived. This
        severity determines the command's exit code."""
        return self.severity.lowered if self.waived else self.severity

    def sentence(self) -> str:
        place = f" ({self.where})" if self.where and self.where not in self.subject else ""
        stop = "" if self.message.endswith((".", "?", "!")) else "."
        return f"{self.code} {self.subject}{place}: {self.message}{stop} {self.remedy}"


def finding(
    code: str,
    subject: str,
    message: str,
    remedy: str,
    *,
    warn: bool = False,
    minor: str = "",
    where: str = "",
) -> Finding:
    """Create a finding that blocks the upgrade, or only a warning if `warn` is set. `code` is the
    finding code without the "PAWL-" prefix."""
    return Finding(
        code=f"PAWL-{code}",
        severity=Severity.WARNING if warn else Severity.BLOCKER,
        subject=subject,
        message=message,
        remedy=remedy,
        minor=minor,
        where=where,
    )
