"""Check each API version once for compatibility with the target Kubernetes release, and cache the
result.

A cluster has many objects but few kinds. Only the lint rules that depend solely on apiVersion and
kind are applied. Deprecations without a scheduled removal are ignored, because they need no action
and Kubernetes' own controllers still use such APIs (v1 Endpoints).
"""

import msgspec

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.manifest_checker import ManifestChecker
from pawl.check.scan.facts import ServedResource
from pawl.core.formats.yaml_node import from_python
from pawl.core.model.findings import Severity
from pawl.core.release_data.rows import minor_sort_key

_RULES = ("api-removed", "api-too-new", "api-off-by-default", "api-deprecated")


class ApiVerdicts:
    """Caches the lint verdict per apiVersion and kind, and tracks the APIs a cluster serves."""

    def __init__(self, checker: ManifestChecker) -> None:
        self.checker = checker
        self.target = checker.target
        self.running = ""
        self._verdicts: dict[tuple[str, str], LintFinding | None] = {}
        self._served: dict[tuple[str, str], str] = {}
        self._preferred: set[tuple[str, str]] = set()
        self._kinds: dict[tuple[str, str], str] = {}
        """Maps (apiVersion, resource) to the kind, according to the cluster's API discovery."""

    def add_served(self, fact: ServedResource) -> None:
        self._served[fact.api_version, fact.kind] = fact.resource
        self._kinds[fact.api_version, fact.resource] = fact.kind
        if fact.preferred:
            self._preferred.add((fact.api_version, fact.resource))

    def is_already_effective(self, minor: str) -> bool:
        """Return whether a change in version `minor` already affects the cluster before the
        upgrade."""
        return bool(minor and self.running) and minor_sort_key(minor) <= minor_sort_key(
            self.running
        )

    def is_served(self, api_version: str, kind: str) -> bool:
        """Return whether the cluster serves the API. Returns True if discovery data is missing."""
        return not self._served or (api_version, kind) in self._served

    def is_preferred(self, api_version: str, resource: str) -> bool:
        """Return whether Kubernetes' built-in controllers list the resource in this API version."""
        return (api_version, resource) in self._preferred

    def kind(self, api_version: str, resource: str) -> str:
        """Return the kind of a resource, or the resource's own name if it is unknown."""
        discovered = self._kinds.get((api_version, resource))
        return discovered or self.checker.versions.kind(api_version, resource)

    def verdict(self, api_version: str, kind: str) -> LintFinding | None:
        """Return the finding that applies to all objects of this apiVersion and kind, or None."""
        cache_key = api_version, kind
        if cache_key not in self._verdicts:
            self._verdicts[cache_key] = self._evaluate(api_version, kind)
        return self._verdicts[cache_key]

    def is_unaffected(self, api_version: str, kind: str) -> bool:
        """Return whether the upgrade to the target Kubernetes version causes no problem for this
        apiVersion and kind."""
        return self.verdict(api_version, kind) is None

    def is_removed_by_upgrade(self, api_version: str, resource: str) -> bool:
        """Return whether the cluster serves this version of a resource now but the target
        Kubernetes release does not."""
        kind = self.kind(api_version, resource)
        verdict = self.verdict(api_version, kind)
        is_removed = verdict is not None and verdict.code == "api-removed"
        return is_removed and self.is_served(api_version, kind)

    def announced(self, api_version: str, kind: str, removed: str) -> LintFinding | None:
        """Return a finding if the API server reports that the API is removed by the target version.

        This covers APIs that are missing from the release data.
        """
        try:
            is_removed = bool(removed) and minor_sort_key(removed) <= minor_sort_key(self.target)
        except ValueError:
            return None
        if not is_removed:
            return None
        return LintFinding(
            code="api-removed",
            severity=Severity.BLOCKER,
            path="",
            line=0,
            api_version=api_version,
            kind=kind,
            message=f"{api_version} {kind} is removed in {removed}, according to the API server",
            minor=removed,
        )

    def _evaluate(self, api_version: str, kind: str) -> LintFinding | None:
        node = from_python({"apiVersion": api_version, "kind": kind}, 0)
        for finding in self.checker.check(node, ""):
            if finding.code in _RULES and (finding.code != "api-deprecated" or finding.minor):
                return msgspec.structs.replace(finding, line=0, fixable=False)
        return None
