"""Determine which API versions clients use to write a live object, and grade the evidence.

The API server converts objects on read, so the returned apiVersion is not evidence. Two other
sources are: managedFields, which records the version and time of each manager's last write, and the
last-applied annotation. The annotation can be outdated, so it is ignored if the same manager later
wrote the object with a supported version. Evidence for an API that the cluster no longer serves is
always stale, because that API cannot be in use.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

import msgspec

from pawl.compat.lint.finding import Grade, LintFinding
from pawl.compat.lint.node import plain
from pawl.compat.scan.api_verdicts import ApiVerdicts
from pawl.compat.scan.facts import Seen, Write
from pawl.model.findings import Severity
from pawl.model.settings.layout import CONTROL_PLANE, WORKER

LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
ANNOTATIONS = (LAST_APPLIED, "kapp.k14s.io/original")
"""The annotations in which kubectl and kapp store an object's last applied manifest as JSON."""

OWN_MANAGERS = (*CONTROL_PLANE, *WORKER)
"""Field managers that are Kubernetes components. They are upgraded along with the cluster, within
the version skew policy."""
OWN_PREFIX = "api-priority-and-fairness-config-"

APPLIERS = ("kubectl-client-side-apply", "kapp")
"""Field managers that update their last-applied annotation on every write."""

STUCK_SECONDS = 600.0
"""Seconds after which a deletion is considered stuck. A pod's deletionTimestamp already includes
its grace period, and deleting a namespace with thousands of objects takes a few minutes."""

_HOLDS_DRAIN = ("Pod", "VolumeAttachment")


@dataclass(slots=True)
class _Sign:
    verdict: LintFinding
    grade: Grade = "stale"
    evidence: list[str] = field(default_factory=list)


def findings(seen: Seen, verdicts: ApiVerdicts, now: float) -> Iterator[LintFinding]:
    """Yield the findings that an object's metadata indicates for the target version."""
    by_version: dict[str, _Sign] = {}
    for write in seen.writes:
        verdict = verdicts.verdict(write.api_version, seen.kind)
        if verdict is None or own(write.manager) or _newer(seen, write, verdicts):
            continue
        usage = by_version.setdefault(write.api_version, _Sign(verdict))
        verb = "applied" if write.operation == "Apply" else "wrote"
        part = f"its {write.subresource}" if write.subresource else "the object"
        usage.grade = "likely"
        usage.evidence.append(
            f"{write.manager} {verb} {part} with {write.api_version}{_on(write.time)} "
            "(managedFields)"
        )
    yield from _from_annotations(seen, verdicts, by_version)
    for api_version, usage in sorted(by_version.items()):
        if not verdicts.served(api_version, seen.kind):
            usage.grade = "stale"
            usage.evidence.append(
                f"this cluster no longer serves {api_version} {seen.kind}, so the entry is obsolete"
            )
        yield _about(seen, usage.verdict, usage.grade, usage.evidence)
    yield from _stuck(seen, now)


def own(manager: str) -> bool:
    return manager in OWN_MANAGERS or manager.startswith(OWN_PREFIX)


def _newer(seen: Seen, write: Write, verdicts: ApiVerdicts) -> Write | None:
    """Return a later write by the same manager with a still supported API version, or None."""
    for other in seen.writes:
        if (
            other.manager == write.manager
            and other.time > write.time
            and verdicts.dull(other.api_version, seen.kind)
        ):
            return other
    return None


def _from_annotations(
    seen: Seen, verdicts: ApiVerdicts, signs: dict[str, _Sign]
) -> Iterator[LintFinding]:
    for applied in seen.applied:
        head = _head(applied.text)
        # Controllers copy annotations (a ControllerRevision has its DaemonSet's), so check that the
        # annotation describes this object.
        if head is None or head.kind != seen.kind or head.metadata.name != seen.name:
            continue
        verdict = verdicts.verdict(head.api_version, seen.kind)
        if verdict is None:
            yield from _fields(seen, verdicts, head.api_version, applied.text)
            continue
        if _cleared(seen, verdicts):
            continue
        usage = signs.setdefault(head.api_version, _Sign(verdict))
        sentence = f"{applied.annotation} specifies {head.api_version}"
        later = max((w for w in seen.writes if w.time), key=lambda w: w.time, default=None)
        if usage.grade == "stale" and later and verdicts.dull(later.api_version, seen.kind):
            sentence += (
                f"; {later.manager} wrote the object with {later.api_version}{_on(later.time)}"
            )
        usage.evidence.append(sentence)


def _cleared(seen: Seen, verdicts: ApiVerdicts) -> bool:
    """Return whether the last-applied annotation's writer has since used a supported API version.

    `kubectl apply` rewrites the annotation every time, so its latest managedFields entry takes
    precedence over an old annotation. Other tools, such as a restore, can copy the annotation. For
    those, only an entry that is newer than the copy counts.
    """
    for applier in APPLIERS:
        applier_writes = [w for w in seen.writes if w.manager == applier]
        last = max(applier_writes, key=lambda w: w.time, default=None)
        if last and verdicts.dull(last.api_version, seen.kind):
            return True
    return any(
        w.applied and not verdicts.dull(w.api_version, seen.kind) and _newer(seen, w, verdicts)
        for w in seen.writes
    )


class _Meta(msgspec.Struct):
    name: str = ""


class _Head(msgspec.Struct, rename="camel"):
    api_version: str = ""
    kind: str = ""
    metadata: _Meta = msgspec.field(default_factory=_Meta)


def _head(text: str) -> _Head | None:
    try:
        return msgspec.json.decode(text, type=_Head)
    except msgspec.DecodeError:
        return None


def _fields(
    seen: Seen, verdicts: ApiVerdicts, api_version: str, text: str
) -> Iterator[LintFinding]:
    """Yield findings for removed or newly required fields in an object's last applied manifest.

    The manifest is only parsed if a substring search finds a relevant field. Volumes are not
    checked here, because kinds with volumes are read in full and checked in their live state.
    """
    if not verdicts.judge.interest(api_version, seen.kind, text.encode()):
        return
    document: Any = msgspec.json.decode(text)
    for finding in verdicts.judge.judge(plain(document, 0), ""):
        if finding.rule.startswith("field-"):
            yield _about(seen, finding, "stale", ["found in the last applied manifest"])


def _about(seen: Seen, verdict: LintFinding, grade: Grade, evidence: Iterable[str]) -> LintFinding:
    return msgspec.structs.replace(
        verdict,
        severity=verdict.severity.lowered if grade == "stale" else verdict.severity,
        path=path_of(seen),
        line=0,
        namespace=seen.namespace,
        name=seen.name,
        owner=seen.owner,
        grade=grade,
        evidence=(*evidence, *([f"managed by {seen.source}"] if seen.source else [])),
        fixable=False,
    )


def in_full(finding: LintFinding, verdicts: ApiVerdicts) -> LintFinding:
    """Grade a finding for an object that was read in full.

    If the removal already affects the cluster, the object is probably unused, so the finding is
    graded as stale.
    """
    if not verdicts.was_before(finding.minor):
        return msgspec.structs.replace(finding, line=0, grade="proven", fixable=False)
    return msgspec.structs.replace(
        finding,
        line=0,
        severity=finding.severity.lowered,
        grade="stale",
        evidence=(f"this has applied since {finding.minor}, so this upgrade does not cause it",),
        fixable=False,
    )


def path_of(seen: Seen) -> str:
    return "/".join(p for p in ("live", seen.namespace, seen.kind, seen.name) if p)


def _stuck(seen: Seen, now: float) -> Iterator[LintFinding]:
    if not seen.deleting:
        return
    elapsed = now - seconds(seen.deleting)
    if elapsed < STUCK_SECONDS:
        return
    status = f"is waiting for {', '.join(seen.finalizers)}" if seen.finalizers else "still exists"
    message = f"has been terminating for {_age(elapsed)} and {status}"
    if seen.kind in _HOLDS_DRAIN:
        message += ": this can block the drain of its node"
    elif seen.kind == "PersistentVolumeClaim" and "kubernetes.io/pvc-protection" in seen.finalizers:
        message += ": the claim is deleted once its pod is evicted, so the pod cannot start again"
    yield LintFinding(
        rule="finalizer-stuck",
        severity=Severity.WARNING,
        path=path_of(seen),
        line=0,
        api_version=seen.api_version,
        kind=seen.kind,
        namespace=seen.namespace,
        name=seen.name,
        owner=seen.owner,
        message=message,
        grade="proven",
    )


def seconds(time: str) -> float:
    """Convert an RFC 3339 timestamp to seconds since the epoch. Returns 0 if it is invalid."""
    try:
        return datetime.fromisoformat(time).timestamp()
    except ValueError:
        return 0.0


def _on(time: str) -> str:
    return f" on {time[:10]}" if time else ""


def _age(late: float) -> str:
    if late < 2 * 3600:
        return f"{late / 60:.0f} min"
    return f"{late / 3600:.0f} h" if late < 48 * 3600 else f"{late / 86400:.0f} days"
