"""The rules that a scan can report, including the lint rules, and their finding codes in a plan."""

from collections.abc import Iterable

from msgspec.structs import replace

from pawl.check.lint.finding import RULES as LINT_RULES
from pawl.check.lint.finding import LintFinding, Report
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.findings import Code, Finding, Severity, Subject

SCAN_ONLY_RULES = {
    "kind-dropped": "Objects exist of a kind that the target does not serve in any version.",
    "crd-stored-version": "A custom resource may still be stored in an old version.",
    "crd-conversion-unavailable": "A conversion webhook is down, so objects cannot be read.",
    "apiservice-unavailable": "An aggregated API is down, which stalls discovery and cleanup.",
    "certificate-expiring": "The CA bundle of a webhook or aggregated API is about to expire.",
    "finalizer-stuck": "An object is stuck terminating because its finalizers do not complete.",
    "stored-unreadable": "Objects are stored in etcd in a version that the target cannot read.",
}

RULES = {**LINT_RULES, **SCAN_ONLY_RULES}

_SHARED_CODES = {
    "api-off-by-default": Code.API_DEPRECATED,
    "addon-api-removed": Code.API_DEPRECATED,
    "field-required": Code.FIELD_REMOVED,
}
CODES = {rule: _SHARED_CODES.get(rule) or Code[rule.upper().replace("-", "_")] for rule in RULES}
"""Maps each scan rule to the finding under which a plan reports it. Most have the rule's name."""

KUBEADM_CONFIG = "live/kube-system/ConfigMap/kubeadm-config"
KUBEADM_MIGRATION_REMEDY = (
    "On a control plane node, with a kubeadm older than {minor}, run: `export "
    "KUBECONFIG=/etc/kubernetes/admin.conf; kubectl -n kube-system get configmap kubeadm-config "
    "-o jsonpath='{{.data.ClusterConfiguration}}' >old.yaml && kubeadm config migrate --old-config "
    "old.yaml --new-config new.yaml && kubeadm init phase upload-config kubeadm --config new.yaml`."
)
"""Instructions for migrating the kubeadm-config ConfigMap, which `kubeadm upgrade` reads. Only a
kubeadm release that still supports the old version can convert it."""


def remedy(finding: LintFinding) -> str:
    """Return instructions for fixing a scan finding."""
    if finding.code in SCAN_ONLY_RULES or finding.code == "webhook-rule-removed":
        return CODES[finding.code].remedy
    if (finding.code, finding.path) == ("configuration-removed", KUBEADM_CONFIG):
        return KUBEADM_MIGRATION_REMEDY.format(minor=finding.minor)
    subject = "the Helm release" if finding.path.startswith("helm/") else "the manifest or client"
    match finding.change:
        case "version":
            return f"Update {subject} to {finding.replacement}; only the apiVersion changes."
        case "fields":
            to = finding.replacement or "the fields that the target version supports"
            return f"Update {subject} to {to}; some fields also change."
        case "none":
            return f"There is no replacement; remove this usage from {subject}."
        case _:
            return f"Fix {subject}."


def plan_findings(findings: Iterable[LintFinding]) -> tuple[Finding, ...]:
    """Convert scan findings to plan findings.

    Informational findings are omitted, as are those that the plan's own checks already report.
    """
    return tuple(
        replace(
            f.without_details(),
            code=CODES[f.code],
            about=Subject(f.kind, f.name, f.namespace, part=f.backend or ""),
            message="; ".join([f.message, *f.evidence]) + ".",
            remedy=remedy(f),
        )
        for f in findings
        if f.code in CODES and f.severity is not Severity.INFO
    )


def plan_unread(report: Report) -> tuple[Unread, ...]:
    """Return the sources that the scan could not read, which make the plan incomplete.

    Cluster state sources are omitted, because PAWL-H001 already reports them.
    """
    return tuple(
        Unread(source=n.path, why=n.why)
        for n in report.not_read
        if not n.path.startswith("status/")
    )
