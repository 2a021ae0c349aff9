"""Determine which API versions clients use to write a live object, and rate how reliable the
evidence is.

The API server converts objects on read, so the returned apiVersion is not evidence. Two other
sources are: managedFields, which records the version and time of each manager's last write, and the
last-applied annotation. The annotation can be outdated, so it is ignored if the same manager later
wrote the object with a supported version. Evidence for an API that the cluster no longer serves is
always stale, because that API cannot be in use.
"""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

import msgspec

from pawl.check.lint.finding import Grade, LintFinding
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import ManagedFieldsEntry, ScannedObject
from pawl.core.formats.yaml_node import from_python
from pawl.core.model.dates import unix_time
from pawl.core.model.findings import Severity
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
ANNOTATIONS = (LAST_APPLIED, "kapp.k14s.io/original")
"""The annotations in which kubectl and kapp store an object's last applied manifest as JSON."""

KUBERNETES_MANAGERS = (*CONTROL_PLANE, *WORKER)
"""Field managers that are Kubernetes components. They are upgraded along with the cluster, within
the version skew policy."""
APF_MANAGER_PREFIX = "api-priority-and-fairness-config-"

APPLIERS = ("kubectl-client-side-apply", "kapp")
"""Field managers that update their last-applied annotation on every write."""

STUCK_SECONDS = 600.0
"""Seconds after which a deletion is considered stuck. A pod's deletionTimestamp already includes
its grace period, and deleting a namespace with thousands of objects takes a few minutes."""

_DRAIN_BLOCKING_KINDS = ("Pod", "VolumeAttachment")


@dataclass(slots=True)
class _VersionEvidence:
    verdict: LintFinding
    grade: Grade = "stale"
    evidence: list[str] = field(default_factory=list)


def findings(obj: ScannedObject, verdicts: ApiVerdicts, now: float) -> Iterator[LintFinding]:
    """Yield the upgrade problems that a live object's metadata reveals, such as writes through an
    API version that the target release removes."""
    by_version: dict[str, _VersionEvidence] = {}
    for write in obj.writes:
        verdict = verdicts.verdict(write.api_version, obj.kind)
        if (
            verdict is None
            or is_kubernetes_manager(write.manager)
            or _newer_supported_write(obj, write, verdicts)
        ):
            continue
        usage = by_version.setdefault(write.api_version, _VersionEvidence(verdict))
        verb = "applied" if write.operation == "Apply" else "wrote"
        part = f"its {write.subresource}" if write.subresource else "the object"
        usage.grade = "likely"
        usage.evidence.append(
            f"{write.manager} {verb} {part} with {write.api_version}{_date_suffix(write.time)} "
            "(managedFields)"
        )
    yield from _from_annotations(obj, verdicts, by_version)
    for api_version, usage in sorted(by_version.items()):
        if not verdicts.is_served(api_version, obj.kind):
            usage.grade = "stale"
            usage.evidence.append(
                f"this cluster no longer serves {api_version} {obj.kind}, so the entry is obsolete"
            )
        yield _object_finding(obj, usage.verdict, usage.grade, usage.evidence)
    yield from _check_stuck_deletion(obj, now)


def is_kubernetes_manager(manager: str) -> bool:
    return manager in KUBERNETES_MANAGERS or manager.startswith(APF_MANAGER_PREFIX)


def _newer_supported_write(
    obj: ScannedObject, write: ManagedFieldsEntry, verdicts: ApiVerdicts
) -> ManagedFieldsEntry | None:
    """Return a later managedFields entry from the same field manager that uses an API version that
    is still supported, or None."""
    for other in obj.writes:
        if (
            other.manager == write.manager
            and other.time > write.time
            and verdicts.is_unaffected(other.api_version, obj.kind)
        ):
            return other
    return None


def _from_annotations(
    obj: ScannedObject, verdicts: ApiVerdicts, by_version: dict[str, _VersionEvidence]
) -> Iterator[LintFinding]:
    for applied in obj.applied:
        head = _decode_head(applied.text)
        # Controllers copy annotations (a ControllerRevision has its DaemonSet's), so check that the
        # annotation describes this object.
        if head is None or head.kind != obj.kind or head.metadata.name != obj.name:
            continue
        verdict = verdicts.verdict(head.api_version, obj.kind)
        if verdict is None:
            yield from _field_findings(obj, verdicts, head.api_version, applied.text)
            continue
        if _is_annotation_outdated(obj, verdicts):
            continue
        usage = by_version.setdefault(head.api_version, _VersionEvidence(verdict))
        sentence = f"{applied.annotation} specifies {head.api_version}"
        later = max((w for w in obj.writes if w.time), key=lambda w: w.time, default=None)
        if usage.grade == "stale" and later and verdicts.is_unaffected(later.api_version, obj.kind):
            sentence += (
                f"; {later.manager} wrote the object with "
                f"{later.api_version}{_date_suffix(later.time)}"
            )
        usage.evidence.append(sentence)


def _is_annotation_outdated(obj: ScannedObject, verdicts: ApiVerdicts) -> bool:
    """Return whether an object's last-applied annotation is outdated, because the client that wrote
    it has since used a supported API version.

    `kubectl apply` rewrites the annotation every time, so its latest managedFields entry takes
    precedence over an old annotation. Other tools, such as a restore, can copy the annotation. For
    those, only an entry that is newer than the copy counts.
    """
    for applier in APPLIERS:
        applier_writes = [w for w in obj.writes if w.manager == applier]
        last = max(applier_writes, key=lambda w: w.time, default=None)
        if last and verdicts.is_unaffected(last.api_version, obj.kind):
            return True
    return any(
        w.applied
        and not verdicts.is_unaffected(w.api_version, obj.kind)
        and _newer_supported_write(obj, w, verdicts)
        for w in obj.writes
    )


class _Meta(msgspec.Struct):
    name: str = ""


class _Head(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    metadata: _Meta = msgspec.field(default_factory=_Meta)


def _decode_head(text: str) -> _Head | None:
    try:
        return decode_json(text, _Head)
    except msgspec.DecodeError:
        return None


def _field_findings(
    obj: ScannedObject, verdicts: ApiVerdicts, api_version: str, text: str
) -> Iterator[LintFinding]:
    """Yield findings for removed or newly required fields in an object's last applied manifest.

    The manifest is only parsed if a substring search finds a relevant field. Volumes are not
    checked here, because kinds with volumes are read in full and checked in their live state.
    """
    if not verdicts.checker.needs_parsing(api_version, obj.kind, text.encode()):
        return
    try:
        document = decode_json(text)
    except msgspec.DecodeError:  # for example, a number that is out of range
        return
    for finding in verdicts.checker.check(from_python(document, 0), ""):
        if finding.code.startswith("field-"):
            yield _object_finding(obj, finding, "stale", ["found in the last applied manifest"])


def _object_finding(
    obj: ScannedObject, verdict: LintFinding, grade: Grade, evidence: Iterable[str]
) -> LintFinding:
    return msgspec.structs.replace(
        verdict,
        severity=verdict.severity.lowered if grade == "stale" else verdict.severity,
        path=path_of(obj),
        line=0,
        namespace=obj.namespace,
        name=obj.name,
        owner=obj.owner,
        grade=grade,
        evidence=(*evidence, *([f"managed by {obj.source}"] if obj.source else [])),
        fixable=False,
    )


def grade_full_object_finding(finding: LintFinding, verdicts: ApiVerdicts) -> LintFinding:
    """Set the confidence level of a lint finding for a live object whose full content, not only its
    metadata, was read.

    If the removal already affects the cluster, the object is probably unused, so the finding is
    graded as stale.
    """
    if not verdicts.is_already_effective(finding.minor):
        # A manifest does not show whether it still protects anything. A live object does.
        is_protection = finding.code in ("annotation-ignored", "webhook-rule-removed")
        ends_protection = is_protection and finding.minor and verdicts.running
        severity = Severity.BLOCKER if ends_protection else finding.severity
        return msgspec.structs.replace(
            finding, line=0, severity=severity, grade="proven", fixable=False
        )
    return msgspec.structs.replace(
        finding,
        line=0,
        severity=finding.severity.lowered,
        grade="stale",
        evidence=(f"this has applied since {finding.minor}, so this upgrade does not cause it",),
        fixable=False,
    )


def path_of(obj: ScannedObject) -> str:
    return "/".join(p for p in ("live", obj.namespace, obj.kind, obj.name) if p)


def _check_stuck_deletion(obj: ScannedObject, now: float) -> Iterator[LintFinding]:
    if not obj.deleting:
        return
    elapsed = now - epoch_seconds(obj.deleting)
    if elapsed < STUCK_SECONDS:
        return
    status = f"is waiting for {', '.join(obj.finalizers)}" if obj.finalizers else "still exists"
    message = f"has been terminating for {_format_age(elapsed)} and {status}"
    if obj.kind in _DRAIN_BLOCKING_KINDS:
        message += ": this can block the drain of its node"
    elif obj.kind == "PersistentVolumeClaim" and "kubernetes.io/pvc-protection" in obj.finalizers:
        message += ": the claim is deleted once its pod is evicted, so the pod cannot start again"
    yield LintFinding(
        code="finalizer-stuck",
        severity=Severity.WARNING,
        path=path_of(obj),
        line=0,
        api_version=obj.api_version,
        kind=obj.kind,
        namespace=obj.namespace,
        name=obj.name,
        owner=obj.owner,
        message=message,
        grade="proven",
    )


def epoch_seconds(time: str) -> float:
    """Convert an RFC 3339 timestamp to seconds since the epoch. Returns 0 if it is invalid."""
    return unix_time(time) or 0.0


def _date_suffix(time: str) -> str:
    return f" on {time[:10]}" if time else ""


def _format_age(elapsed: float) -> str:
    if elapsed < 2 * 3600:
        return f"{elapsed / 60:.0f} min"
    return f"{elapsed / 3600:.0f} h" if elapsed < 48 * 3600 else f"{elapsed / 86400:.0f} days"
