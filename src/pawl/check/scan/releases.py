"""Check the stored manifests of Helm releases for removed APIs.

`helm upgrade` builds every object in the stored manifest before it reads the new chart. One removed
API therefore fails the upgrade with "no matches for kind", even if the new chart is fixed. If the
cluster already lacks the API, the Kubernetes upgrade makes nothing worse, so the finding is only a
warning. The hooks of the old revision are only built by a rollback or an uninstall.
"""

from collections.abc import Iterator

import msgspec

from pawl.check.lint.finding import LintFinding
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import ScannedHelmRelease

_HELM_BREAKING_RULES = ("api-removed", "api-too-new")


def findings(release: ScannedHelmRelease, verdicts: ApiVerdicts) -> Iterator[LintFinding]:
    """Yield the findings for a Helm release's stored manifests. The severity is lower for Helm
    hooks and for problems that already exist before the upgrade."""
    revision = f"revision {release.revision} ({release.status})"
    if release.updated:
        revision += f" from {release.updated[:10]}"
    chart = f", chart {release.chart} {release.chart_version}".rstrip() if release.chart else ""
    evidence = f"{revision}{chart}, stored in a {release.storage}"
    for finding, is_hook in (
        *((f, False) for f in release.findings),
        *((f, True) for f in release.hooks),
    ):
        if finding.code == "api-deprecated" and not finding.minor:
            continue
        message = finding.message
        is_unserved = finding.code in _HELM_BREAKING_RULES and not verdicts.is_served(
            finding.api_version, finding.kind
        )
        if is_hook:
            message += "; this is a hook, created by a rollback or uninstall of this revision"
        elif finding.code in _HELM_BREAKING_RULES:
            message += (
                "; this cluster does not serve it either, so helm upgrade already fails"
                if is_unserved
                else "; the next helm upgrade of the release will fail"
            )
        yield msgspec.structs.replace(
            finding,
            severity=finding.severity.lowered if is_hook or is_unserved else finding.severity,
            path=f"helm/{release.namespace}/{release.name}",
            namespace=finding.namespace or release.namespace,
            message=message,
            grade="proven",
            evidence=(evidence,),
            fixable=False,
        )
