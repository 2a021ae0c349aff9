"""Check API extensions: CRDs, conversion webhooks, aggregated APIs and admission webhooks.

The API server calls these extensions while it handles requests. A broken extension makes requests
for other objects fail, which can disrupt an upgrade.
"""

from collections.abc import Iterator

from msgspec import UNSET

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.references import unmatched_resources
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import (
    AdmissionWebhookFact,
    ApiServiceFact,
    Backend,
    CrdFact,
    StoredObjectCount,
)
from pawl.core.model.findings import Severity
from pawl.core.model.plural import counted
from pawl.core.release_data.rows import minor_sort_key

CERTIFICATE_DAYS = 30.0
"""A CA bundle that expires within this many days is reported. This is the default for
`policy.limits.certificate_days`; the command passes in the configured value."""

_CRD = ("apiextensions.k8s.io/v1", "CustomResourceDefinition")


def check_crd(fact: CrdFact, now: float, warning_days: float) -> Iterator[LintFinding]:
    """Yield findings for a CRD's old storage versions, conversion webhook and CA bundle."""
    versions = {v.name: v for v in fact.versions}
    for stored in fact.stored:
        version = versions.get(stored)
        if version is not None and version.storage:
            continue
        if version is None or not version.served:
            why, severity = "is no longer served", Severity.WARNING
        elif version.deprecated:
            why, severity = "is deprecated", Severity.WARNING
        else:
            why, severity = "is not the storage version", Severity.INFO
        yield _finding(
            "crd-stored-version",
            severity,
            *_CRD,
            fact.name,
            f"{fact.kind} objects may still be stored as {stored}, which {why}: the version "
            "cannot be removed from the CRD until they are migrated",
            fact.owner,
        )
    # With a single version, the API server never calls the conversion webhook.
    converts = len({*fact.stored, *(v.name for v in fact.versions if v.served or v.storage)}) > 1
    if fact.webhook and fact.backend and (problem := _backend_problem(fact.backend)):
        yield _finding(
            "crd-conversion-unavailable",
            Severity.BLOCKER if converts else Severity.WARNING,
            *_CRD,
            fact.name,
            f"its conversion webhook {fact.webhook} {problem}: {fact.kind} objects stored in "
            "another version cannot be read or written, and namespace deletion stalls",
            fact.owner,
            backend=fact.backend.service,
        )
    subject = *_CRD, fact.name
    yield from _check_ca_expiry(
        fact.ca_expires, now, warning_days, *subject, "conversion webhook", converts
    )


def check_api_service(
    fact: ApiServiceFact, now: float, warning_days: float
) -> Iterator[LintFinding]:
    """Yield findings for an aggregated API that is unavailable or whose CA bundle is expiring."""
    subject = "apiregistration.k8s.io/v1", "APIService", fact.name
    if not fact.available:
        yield _finding(
            "apiservice-unavailable",
            Severity.WARNING,
            *subject,
            f"its backend {fact.service} is unavailable ({fact.why or 'no reason given'}), so its "
            "resources were not scanned and namespace deletion can stall",
            backend=fact.service,
        )
    yield from _check_ca_expiry(fact.ca_expires, now, warning_days, *subject, "backend", False)


def check_admission_webhook(
    fact: AdmissionWebhookFact, verdicts: ApiVerdicts, now: float, warning_days: float
) -> Iterator[LintFinding]:
    """Yield findings for an admission webhook's rules on removed APIs and its CA bundle expiry."""
    subject = "admissionregistration.k8s.io/v1", fact.kind, fact.configuration
    stale_rules = unmatched_resources(
        [(r.groups, r.versions, r.resources) for r in fact.rules], verdicts.checker.versions
    )
    rows = stale_rules.rows if stale_rules else ()
    removed = [row for row in rows if verdicts.is_removed_by_upgrade(row.api_version, row.resource)]
    if stale_rules and removed:
        message = stale_rules.describe(f"webhook {fact.name}", verdicts.target)
        is_bypassed = any(row in stale_rules.bypassed for row in removed)
        severity = Severity.BLOCKER if is_bypassed else Severity.WARNING
        yield _finding("webhook-rule-removed", severity, *subject, message, fact.owner)
    yield from _check_ca_expiry(
        fact.ca_expires, now, warning_days, *subject, f"webhook {fact.name}", fact.fails_closed
    )


def check_removed_kind(fact: StoredObjectCount, verdicts: ApiVerdicts) -> Iterator[LintFinding]:
    """Yield a blocking finding if the cluster has objects of a kind that the target Kubernetes
    release does not serve in any API version."""
    rows = [
        r
        for r in verdicts.checker.release_data.apis
        if r.group == fact.group and r.resource == fact.resource and r.what == "object"
    ]
    if (
        not fact.count
        or not rows
        or not any(verdicts.is_served(r.api_version, r.kind) for r in rows)
    ):
        return
    target_key = minor_sort_key(verdicts.target)
    if any(not r.removed or minor_sort_key(r.removed) > target_key for r in rows):
        return
    last = max(rows, key=lambda r: minor_sort_key(r.removed))
    if any(
        minor_sort_key(c.from_) <= target_key < minor_sort_key(c.until) for c in last.candidates
    ):
        return
    yield _finding(
        "kind-dropped",
        Severity.BLOCKER,
        last.api_version,
        last.kind,
        "",
        f"{fact.count} {fact.resource} objects exist, but {verdicts.target} does not serve "
        f"{last.kind} in any version (removed in {last.removed}): they will stop having any "
        "effect, and can only be deleted before the upgrade",
        path=f"live/{last.kind}",
        minor=last.removed,
    )


def _backend_problem(backend: Backend) -> str | None:
    if not backend.exists:
        return f"has no Service {backend.service}"
    return None if backend.ready else f"has no ready pod behind {backend.service}"


def _check_ca_expiry(
    expires: float | None,
    now: float,
    warning_days: float,
    api: str,
    kind: str,
    name: str,
    backend_name: str,
    required: bool,
) -> Iterator[LintFinding]:
    """Yield a finding for a CA bundle that expires soon or has expired.

    An expired bundle is a blocker if the backend is `required` for other requests: existing
    connections hide the expiry until the API server restarts.
    """
    if expires is None or expires - now > warning_days * 86400:
        return
    days_left = (expires - now) / 86400
    when = f"expires in {counted(round(days_left), 'day')}"
    if days_left < 0:
        when = f"expired {counted(round(-days_left), 'day')} ago"
    yield _finding(
        "certificate-expiring",
        Severity.BLOCKER if days_left < 0 and required else Severity.WARNING,
        api,
        kind,
        name,
        f"the CA bundle of its {backend_name} {when}",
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
    backend: str = "",
) -> LintFinding:
    return LintFinding(
        code=rule,
        severity=severity,
        path=path or f"live/{kind}/{name}",
        line=0,
        api_version=api_version,
        kind=kind,
        name=name,
        owner=owner,
        message=message,
        minor=minor,
        backend=backend or UNSET,
        grade="proven",
    )
