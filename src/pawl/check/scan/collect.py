"""Convert the stream of records from a cluster scan to findings. Memory use grows only with the
number of findings."""

from collections import Counter
from collections.abc import Iterable

import msgspec

from pawl.check.lint.finding import LintFinding, NotRead, Report
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan import extensions, objects, releases, requests, storage_versions
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import (
    AdmissionWebhookFact,
    ApiServiceFact,
    AuditLogFile,
    ClientCalls,
    CrdFact,
    DeprecatedApiMetric,
    LintedObjects,
    RunningVersion,
    ScanFact,
    ScannedCount,
    ScannedHelmRelease,
    ScannedObject,
    ScanNote,
    ServedResource,
    StoredObjectCount,
    UnavailableSource,
    UnreadableObjects,
)
from pawl.core.model.findings import Code, Severity

MAX_LISTED_OBJECTS = 100
"""The number of objects that a scan report lists individually for each combination of rule, API,
confidence level and type of evidence. A Kubernetes operator can create thousands of similar
objects, so the rest are only counted."""

_GRADES = {"proven": 0, "": 0, "likely": 1, "stale": 2}


class Collector:
    """Builds a scan report. Call `add` with all records that were read from the cluster, then call
    `report`.

    `now` is the time of the scan, in seconds since the epoch.
    """

    def __init__(
        self,
        checker: ManifestChecker,
        *,
        now: float,
        audit_days: float = requests.AUDIT_DAYS,
        certificate_days: float = extensions.CERTIFICATE_DAYS,
    ) -> None:
        self.verdicts = ApiVerdicts(checker)
        self._checker, self._now, self._certificate_days = checker, now, certificate_days
        self._requests = requests.RequestCorrelator(self.verdicts, now, audit_days)
        self._findings: dict[tuple[str, ...], LintFinding] = {}
        self._groups: Counter[tuple[str, ...]] = Counter()
        self._last_unlisted: dict[tuple[str, ...], LintFinding] = {}
        self._unavailable: dict[tuple[str, str], NotRead] = {}
        self._unavailable_backends: set[str] = set()
        self._notes: list[str] = []
        self._counts: Counter[str] = Counter()
        self._requests_merged = False

    def add(self, facts: Iterable[ScanFact]) -> None:
        for fact in facts:
            self._add(fact)

    def _add(self, fact: ScanFact) -> None:
        match fact:
            case ScannedObject():
                self.keep(objects.findings(fact, self.verdicts, self._now))
            case ScannedCount():
                self._counts[fact.what] += fact.objects
            case ServedResource():
                self.verdicts.add_served(fact)
            case ScannedHelmRelease():
                self._counts["Helm releases"] += 1
                self.keep(releases.findings(fact, self.verdicts))
            case DeprecatedApiMetric():
                self._requests.add_metric(fact)
            case ClientCalls():
                self._requests.add_call(fact)
            case AuditLogFile():
                self._counts["audit logs"] += 1
                self._requests.add_audit_log(fact)
            case CrdFact():
                self.keep(extensions.check_crd(fact, self._now, self._certificate_days))
            case ApiServiceFact():
                if not fact.available:
                    self._unavailable_backends.add(fact.service)
                self.keep(extensions.check_api_service(fact, self._now, self._certificate_days))
            case AdmissionWebhookFact():
                self.keep(
                    extensions.check_admission_webhook(
                        fact, self.verdicts, self._now, self._certificate_days
                    )
                )
            case StoredObjectCount():
                self.keep(extensions.check_removed_kind(fact, self.verdicts))
            case UnreadableObjects():
                self.keep(storage_versions.findings(fact, self.verdicts))
            case LintedObjects():
                self.keep(
                    objects.grade_full_object_finding(f, self.verdicts) for f in fact.findings
                )
            case RunningVersion():
                self.verdicts.running = fact.minor
            case UnavailableSource():
                self._unavailable[fact.where, fact.why] = NotRead(path=fact.where, why=fact.why)
            case ScanNote():
                self._notes.append(fact.text)
            case _:
                raise TypeError(f"unknown scan fact type: {type(fact).__name__}")

    def keep(self, findings: Iterable[LintFinding]) -> None:
        """Add findings from the scan or from preflight checks, ignoring duplicates."""
        for finding in findings:
            group = (
                finding.code,
                finding.api_version,
                finding.kind,
                finding.grade,
                _source_type(finding.path),
            )
            identity = (*group, finding.path, str(finding.line), finding.name, finding.message)
            if identity in self._findings:
                continue
            self._groups[group] += 1
            if self._groups[group] <= MAX_LISTED_OBJECTS:
                self._findings[identity] = finding
            else:
                self._last_unlisted[group] = finding

    def findings(self) -> tuple[LintFinding, ...]:
        """Return all findings, sorted by severity and then by the strength of the evidence."""
        if not self._requests_merged:
            self._requests_merged = True
            self.keep(self._requests.findings())
        summaries = [
            msgspec.structs.replace(
                finding,
                path=_source_type(finding.path),
                namespace="",
                name="",
                owner="",
                message=(
                    f"{finding.message} ({self._groups[group] - MAX_LISTED_OBJECTS} more objects)"
                ),
                evidence=(f"last object: {finding.subject}", *finding.evidence),
                objects=self._groups[group] - MAX_LISTED_OBJECTS,
            )
            for group, finding in self._last_unlisted.items()
        ]
        # A workload with the name of an unavailable APIService's Service is its backend, so the
        # two findings have one cause.
        distinct = [
            f
            for f in self._findings.values()
            if f.code != Code.WORKLOAD_DEGRADED
            or f"{f.namespace}/{f.name}" not in self._unavailable_backends
        ]
        return tuple(
            sorted(
                (*distinct, *summaries),
                key=lambda f: (f.severity.rank, _GRADES[f.grade], f.path, f.line, f.code),
            )
        )

    def report(self) -> Report:
        """Return the scan report.

        A data source is not listed as unreadable if a finding already explains the failure.
        """
        release_data = self._checker.release_data
        objects_read = self._counts.pop("objects", 0)
        scope = [f"{objects_read:,} live objects"]
        scope += [f"{n} {what}" for what, n in sorted(self._counts.items())]
        findings = self.findings()
        explained = set(filter(None, map(_unreadable_path, findings)))
        return Report(
            tool="pawl check scan",
            target=self._checker.target,
            release_data_as_of=release_data.as_of,
            findings=findings,
            not_read=tuple(n for n in self._unavailable.values() if n.path not in explained),
            notes=tuple(dict.fromkeys(self._notes)),
            objects=objects_read,
            scope=", ".join(scope),
        )


def _unreadable_path(finding: LintFinding) -> str | None:
    """Return the API or custom resource that the scan cannot read because of the problem in this
    finding, such as an unavailable aggregated API. Return None if there is none."""
    if finding.code == "apiservice-unavailable":
        version, _, group = finding.name.partition(".")
        return f"live/{group}/{version}"
    if finding.code == "crd-conversion-unavailable" and finding.severity is Severity.BLOCKER:
        return f"live/{finding.name}"
    return None


def _source_type(path: str) -> str:
    return path.partition("/")[0]
