"""Findings: the problems that block an upgrade or that the operator should know about.

`catalog` defines each kind of finding. Code refers to it by name, as in `Code.DISK_FULL`.
"""

import msgspec
from msgspec.structs import force_setattr, replace

from pawl.core.model.findings.catalog import Code
from pawl.core.model.findings.entry import Severity, Trait
from pawl.core.model.text import single_line

__all__ = ["Code", "Finding", "Location", "Severity", "Subject", "Trait", "finding"]


class Subject(msgspec.Struct, frozen=True, order=True, omit_defaults=True):
    """The object that a finding is about. Code reads these fields, never the finding's text.

    Attributes:
        kind: The type of object, such as "node", "kubelet" or "Deployment".
        name: The object's name, ID or file path.
        host: The host on which the object is stored or runs.
        part: Distinguishes several findings with the same code about one object, such as the
            certificates in one file or the workloads of one PDB. It is not displayed.
    """

    kind: str = ""
    name: str = ""
    namespace: str = ""
    host: str = ""
    part: str = ""

    @classmethod
    def of(cls, kind: str, key: str) -> Subject:
        """Return the subject for an object's "namespace/name" key."""
        namespace, _, name = key.rpartition("/")
        return cls(kind, name, namespace)

    @classmethod
    def of_workload(cls, key: str) -> Subject:
        """Return the subject for a workload's "namespace/Kind/name" key."""
        namespace, _, rest = key.partition("/")
        kind, _, name = rest.partition("/")
        return cls(kind, name, namespace)

    @property
    def workload(self) -> Subject | None:
        """The workload that the object belongs to, if `part` is a "namespace/Kind/name" key."""
        is_key = self.part.count("/") == 2 and not self.host and " " not in self.part
        return Subject.of_workload(self.part) if is_key else None

    def __str__(self) -> str:
        name = f"{self.namespace}/{self.name}" if self.namespace else self.name
        return " ".join(filter(None, (self.kind, name, self.host and f"on {self.host}")))


class Location(msgspec.Struct, frozen=True, order=True, omit_defaults=True):
    """A host, a file on it, or a line of that file. `line` starts at 1, and is 0 if unknown."""

    host: str
    path: str = ""
    line: int = 0

    def __str__(self) -> str:
        return ":".join(str(part) for part in (self.host, self.path, self.line) if part)


class Finding(msgspec.Struct, frozen=True, kw_only=True, order=True):
    """One problem found by a check.

    `Obstacle` adds the details of a drain, and `LintFinding` those of a manifest.

    Attributes:
        subject: The affected object, such as "etcd member etcd-1".
        message: The problem, including the observed value.
        remedy: How to fix it.
        minor: The minor version at which it breaks, such as "1.37", or "" if it applies now.
        where: Its location, such as "cp-1:/etc/kubernetes/x.env:1".
        waived: The description of the matching waiver. A waived finding keeps its severity and is
            still displayed, but does not block the plan.
        uid: The object's UID, if a waiver must not extend to another object with the same name.
        about: The fields of `subject`, for findings that pawl merges, locates or tracks.
        location: The fields of `where`, for findings about the configuration of a host.
        brief: A shorter message for the summary of a plan, if `message` has long quotations.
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
    about: Subject = Subject()
    location: Location | msgspec.UnsetType = msgspec.UNSET
    brief: str | msgspec.UnsetType = msgspec.UNSET

    def __post_init__(self) -> None:
        """Escape control characters in the finding's text fields, because they contain untrusted
        names and text from cluster objects. Keep a loss from being reported as a mere warning."""
        # A copy or a stored finding has a plain string, and keeps its severity.
        is_lowered = self.severity is not Severity.BLOCKER
        if is_lowered and isinstance(self.code, Code) and not self.code.may_be_lowered:
            force_setattr(self, "severity", Severity.BLOCKER)
        for name in ("subject", "message", "remedy", "where"):
            force_setattr(self, name, single_line(getattr(self, name)))
        if self.brief:
            force_setattr(self, "brief", single_line(self.brief))
        force_setattr(self, "code", str(self.code))  # The same type as in a stored plan.

    def has(self, trait: Trait) -> bool:
        return self.code in Code.having(trait)

    @property
    def is_blocking(self) -> bool:
        return self.severity is Severity.BLOCKER and not self.waived

    @property
    def needs_attention(self) -> bool:
        """Whether the operator has to act or decide. A waived blocker is an accepted risk."""
        return self.severity is not Severity.INFO

    @property
    def effective_severity(self) -> Severity:
        """Return the finding's severity, lowered by one level if the finding is waived. This
        severity determines the command's exit code."""
        return self.severity.lowered if self.waived else self.severity

    def as_warning(self, *, is_incident: bool = False) -> Finding:
        """Return a blocker as a warning, if the catalog allows that.

        A rollback or a repair may end an outage, so with `is_incident`, any blocker is lowered.
        """
        if not self.is_blocking:
            return self
        code = self.code if is_incident else Code(self.code)  # type: ignore[call-arg]
        return replace(self, code=code, severity=Severity.WARNING)

    def without_details(self) -> Finding:
        """Return the finding as a plan stores it, without the fields that a subclass adds."""
        return Finding(**{name: getattr(self, name) for name in Finding.__struct_fields__})

    def sentence(self) -> str:
        if not self.subject:  # The planner's findings concern the whole plan.
            return f"{self.code} {self.message} {self.remedy}".rstrip()
        location = f" ({self.where})" if self.where and self.where not in self.subject else ""
        stop = "" if self.message.endswith((".", "?", "!")) else "."
        return f"{self.code} {self.subject}{location}: {self.message}{stop} {self.remedy}"


def finding(
    code: Code,
    subject: Subject | str,
    message: str,
    remedy: str | None = None,
    *,
    warn: bool = False,
    resolved: bool = False,
    minor: str = "",
    where: Location | str = "",
) -> Finding:
    """Create a finding with the severity and, by default, the remedy from the catalog. `warn`
    lowers a blocker to a warning. `resolved` lowers it to info, because the plan fixes it. Both
    need a `warning_cost` in the catalog."""
    severity = Severity.WARNING if warn else code.severity
    return Finding(
        code=code,
        severity=Severity.INFO if resolved else severity,
        subject=str(subject),
        about=subject if isinstance(subject, Subject) else Subject(),
        message=message,
        remedy=code.remedy if remedy is None else remedy,
        minor=minor,
        where=str(where),
        location=where if isinstance(where, Location) else msgspec.UNSET,
    )
