"""What extends the API: CRDs and their conversion, aggregated APIs, admission webhooks.

All of them are calls that the API server makes. One that fails turns requests for other objects
into errors, which an upgrade meets at the worst moment.
"""

from __future__ import annotations

from collections.abc import Iterator

from pawl.compat.knowledge.rows import key
from pawl.compat.lint.finding import LintFinding
from pawl.compat.lint.references import missed
from pawl.compat.scan.api_verdicts import ApiVerdicts
from pawl.compat.scan.facts import ApiServiceFact, Backend, Definition, Hook, Stored
from pawl.model.findings import Severity
from pawl.model.plural import counted

CERTIFICATE_DAYS = 30.0
"""As policy.limits.certificate_days, which the command passes in."""

_CRD = ("apiextensions.k8s.io/v1", "CustomResourceDefinition")


def definition(fact: Definition, now: float, days: float) -> Iterator[LintFinding]:
    versions = {v.name: v for v in fact.versions}
    for stored in fact.stored:
        version = versions.get(stored)
        if version is not None and version.storage:
            continue
        if version is None or not version.served:
            why, severity = "is not served any more", Severity.WARNING
        elif version.deprecated:
            why, severity = "is deprecated", Severity.WARNING
        else:
            why, severity = "is not the storage version", Severity.INFO
        yield _finding(
            "crd-stored-version",
            severity,
            *_CRD,
            fact.name,
            f"objects of {fact.kind} may still be stored as {stored}, which {why}: a release of "
            "the CRD without it is refused until they are rewritten",
            fact.owner,
        )
    # With a single version, the API server never calls the conversion webhook.
    converts = len({*fact.stored, *(v.name for v in fact.versions if v.served or v.storage)}) > 1
    if fact.webhook and fact.backend and (why := _dead(fact.backend)):
        yield _finding(
            "crd-conversion-dead",
            Severity.BLOCKER if converts else Severity.WARNING,
            *_CRD,
            fact.name,
            f"its conversion webhook {fact.webhook} {why}: no {fact.kind} stored in another "
            "version can be read or written, and clean-up of namespaces stalls",
            fact.owner,
        )
    about = *_CRD, fact.name
    yield from _certificate(fact.ca_expires, now, days, *about, "conversion webhook", converts)


def api_service(fact: ApiServiceFact, now: float, days: float) -> Iterator[LintFinding]:
    about = "apiregistration.k8s.io/v1", "APIService", fact.name
    if not fact.available:
        yield _finding(
            "apiservice-dead",
            Severity.WARNING,
            *about,
            f"its backend {fact.service} is unavailable ({fact.why or 'no reason given'}), so its "
            "resources were not scanned and namespace deletion can stall",
        )
    yield from _certificate(fact.ca_expires, now, days, *about, "backend", False)


def hook(fact: Hook, verdicts: ApiVerdicts, now: float, days: float) -> Iterator[LintFinding]:
    about = "admissionregistration.k8s.io/v1", fact.kind, fact.configuration
    found = missed(
        [(r.groups, r.versions, r.resources) for r in fact.rules], verdicts.judge.versions
    )
    if found and any(verdicts.goes(row.api_version, row.resource) for row in found.rows):
        message = found.told(f"webhook {fact.name}", verdicts.target)
        yield _finding("webhook-rule-gone", Severity.WARNING, *about, message, fact.owner)
    yield from _certificate(
        fact.ca_expires, now, days, *about, f"webhook {fact.name}", fact.fails_closed
    )


def stored(fact: Stored, verdicts: ApiVerdicts) -> Iterator[LintFinding]:
    """Objects whose resource the target serves in no version."""
    rows = [
        r
        for r in verdicts.judge.knowledge.apis
        if r.group == fact.group and r.resource == fact.resource and r.what == "object"
    ]
    if not fact.count or not rows or not any(verdicts.served(r.api_version, r.kind) for r in rows):
        return
    at = key(verdicts.target)
    if any(not r.removed or key(r.removed) > at for r in rows):
        return
    last = max(rows, key=lambda r: key(r.removed))
    if any(key(c.from_) <= at < key(c.until) for c in last.candidates):
        return
    yield _finding(
        "kind-dropped",
        Severity.BLOCKER,
        last.api_version,
        last.kind,
        "",
        f"{fact.count} objects of {fact.resource} are stored, and {verdicts.target} does not serve "
        f"{last.kind} in any version (removed in {last.removed}): what they do ends, and they can "
        "only be deleted before",
        path=f"live/{last.kind}",
        minor=last.removed,
    )


def _dead(backend: Backend) -> str:
    if not backend.exists:
        return f"has no Service {backend.service}"
    return "" if backend.ready else f"has no ready pod behind {backend.service}"


def _certificate(
    expires: float | None,
    now: float,
    days: float,
    api: str,
    kind: str,
    name: str,
    what: str,
    required: bool,
) -> Iterator[LintFinding]:
    """Yield a finding for a CA bundle that expires soon or has expired.

    An expired bundle is a blocker if the backend is `required` for other requests: existing
    connections hide the expiry until the API server restarts.
    """
    if expires is None or expires - now > days * 86400:
        return
    left = (expires - now) / 86400
    when = f"ends in {counted(round(left), 'day')}"
    if left < 0:
        when = f"ended {counted(round(-left), 'day')} ago"
    yield _finding(
        "certificate-expiring",
        Severity.BLOCKER if left < 0 and required else Severity.WARNING,
        api,
        kind,
        name,
        f"the CA bundle of its {what} {when}",
    )


def _finding(
    rule: str,
    severity: Severity,
    api_version: str,
    kind: str,
    name: str,
    message: str,
    owner: str = "",
    *,
    path: str = "",
    minor: str = "",
) -> LintFinding:
    return LintFinding(
        rule=rule,
        severity=severity,
        path=path or f"live/{kind}/{name}",
        line=0,
        api_version=api_version,
        kind=kind,
        name=name,
        owner=owner,
        message=message,
        minor=minor,
        grade="proven",
    )
