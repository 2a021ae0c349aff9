"""Check whether the target version serves an object's apiVersion and kind.

An API can be served, deprecated, removed, too new or unknown. Findings suggest a replacement if one
exists.
"""

import functools
import re
from collections.abc import Iterator

from msgspec.structs import replace

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.check.lint.version_change import changes
from pawl.core.model.findings import Severity
from pawl.core.release_data.queries import replacement
from pawl.core.release_data.rows import Api, ReplacementApi, minor_sort_key
from pawl.core.release_data.store import ReleaseData

_NO_RESOURCE = (("v1", "Config"), ("v1", "List"), ("v1", "Status"), ("v1", "DeleteOptions"))
"""Built-in kinds that are not API resources: the kubeconfig, and request and response wrappers."""

_VERSION = re.compile(r"v[0-9]+((alpha|beta)[0-9]+)?", re.IGNORECASE)
_SERVED_RULES = ("api-deprecated",)
"""Lint rules that report an API that the target version still serves."""


class Versions:
    """Determines whether each built-in API is served, deprecated or removed in one Kubernetes minor
    version, and which lint rule reports it."""

    def __init__(self, release_data: ReleaseData, target: str) -> None:
        self._release_data, self.target, self._target_key = (
            release_data,
            target,
            minor_sort_key(target),
        )
        self._rows = dict(release_data.by_api)
        if self._target_key > minor_sort_key(release_data.newest):
            # Without data for the target, assume that the announced removals have happened.
            for name, row in release_data.by_api.items():
                if row.announced and not row.removed:
                    self._rows[name] = replace(row, removed=row.announced)
        self._problems = {
            name: problem for name, row in self._rows.items() if (problem := self._classify(row))
        }

    def _classify(self, row: Api) -> tuple[Severity, str] | None:
        at = self._target_key
        if row.removed and minor_sort_key(row.removed) <= at:
            return Severity.BLOCKER, "api-removed"
        if row.introduced and minor_sort_key(row.introduced) > at:
            return Severity.BLOCKER, "api-too-new"
        if not row.default_served or (row.served_from and minor_sort_key(row.served_from) > at):
            return Severity.WARNING, "api-off-by-default"
        if row.deprecated and minor_sort_key(row.deprecated) <= at:
            return Severity.WARNING, "api-deprecated"
        return None

    @functools.cached_property
    def served(self) -> tuple[str, ...]:
        """The APIs that the target Kubernetes version serves by default, in the format of Helm's
        `Capabilities.APIVersions`.

        Examples are "apps/v1" and "apps/v1/Deployment".
        """
        rows = [
            r
            for n, r in self._rows.items()
            if n not in self._problems or self._problems[n][1] in _SERVED_RULES
        ]
        kinds = {f"{r.api_version}/{r.kind}" for r in rows if r.what == "object"}
        return tuple(sorted({r.api_version for r in rows} | kinds))

    @functools.cached_property
    def gone(self) -> frozenset[str]:
        """The apiVersions that have at least one kind that the target version no longer serves."""
        rows = self._rows
        return frozenset(
            name[0]
            for name, (_, rule) in self._problems.items()
            if rule == "api-removed" and rows[name].what == "object"
        )

    def removed(self, api_version: str, kind: str) -> str:
        """Return the Kubernetes minor version that removed an API, or "" if the upgrade's target
        version is older than that."""
        problem = self._problems.get((api_version, kind))
        return (
            self._rows[api_version, kind].removed if problem and problem[1] == "api-removed" else ""
        )

    @functools.cached_property
    def resources(self) -> tuple[Api, ...]:
        """Return every built-in resource in every API version that any known release has served."""
        return tuple(r for r in self._rows.values() if r.resource and r.what != "subresource")

    def last_served(self, group: str, kind: str) -> str:
        """Return the minor version that removed a kind from its API group entirely, or ""."""
        rows = self._by_group.get((group, kind), ())
        if not rows or any(minor_sort_key(row.removed) > self._target_key for row in rows):
            return ""
        return max((row.removed for row in rows), key=minor_sort_key)

    @functools.cached_property
    def _by_group(self) -> dict[tuple[str, str], list[Api]]:
        """The entries in the table of built-in Kubernetes APIs, indexed by both (group, kind) and
        (group, resource)."""
        found: dict[tuple[str, str], list[Api]] = {}
        for row in self._rows.values():
            if row.what == "object":
                for name in {row.kind, row.resource}:
                    found.setdefault((row.group, name), []).append(row)
        return found

    @functools.cached_property
    def _by_lowercase_kind(self) -> dict[str, Api]:
        """The newest API that the target Kubernetes version serves for each kind, keyed by the
        lowercase kind."""
        rows = [r for r in self._rows.values() if r.what == "object" and self._classify(r) is None]
        return {
            r.kind.lower(): r
            for r in sorted(rows, key=lambda r: minor_sort_key(r.introduced or "0.0"))
        }

    @functools.cached_property
    def moved(self) -> dict[tuple[str, str], tuple[str, str]]:
        """The resources that have moved to another API group.

        Maps the old (group, resource) to the minor version that removed it and to its new group.
        """
        current_groups = {r.resource: r.group for r in self._rows.values() if self._is_served(r)}
        return {
            (row.group, row.resource): (
                self.last_served(row.group, row.kind),
                current_groups[row.resource],
            )
            for row in self._rows.values()
            if row.resource in current_groups and self.last_served(row.group, row.kind)
        }

    def _is_served(self, row: Api) -> bool:
        problem = self._classify(row)
        return row.what == "object" and (problem is None or problem[1] in _SERVED_RULES)

    def kind(self, api_version: str, resource: str) -> str:
        """Return the kind of a resource, or the resource's own name if it is unknown."""
        return self._kinds.get((api_version, resource), resource)

    @functools.cached_property
    def _kinds(self) -> dict[tuple[str, str], str]:
        rows = self._rows.values()
        return {(r.api_version, r.resource): r.kind for r in rows if r.what != "subresource"}

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        """Return whether this apiVersion and kind may cause a finding, regardless of content."""
        del text
        name = api_version, kind
        return name in self._problems or (
            name not in self._rows and self._looks_built_in(api_version)
        )

    def _looks_built_in(self, api_version: str) -> bool:
        group = api_version.rpartition("/")[0]
        return "." not in group or group in self._release_data.built_in_groups

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        name = info.api_version, info.kind
        if problem := self._problems.get(name):
            yield self._finding(info, self._rows[name], *problem)
        elif name not in self._rows and (found := self._unknown(info)):
            yield found

    def _unknown(self, info: ObjectInfo) -> LintFinding | None:
        """Return a finding for a kind that no Kubernetes release has served, or None.

        The API server always rejects such an object if its group has no dot, because CRD groups
        require one (apiextensions, validation.go). Other tools also use apiVersion in their files
        (skaffold/v1, openslo/v1), so an unknown group or version is reported only if the kind is
        known to belong to an API group.
        """
        if (info.api_version, info.kind) in _NO_RESOURCE or not self._looks_built_in(
            info.api_version
        ):
            return None
        group, _, version = info.api_version.rpartition("/")
        if version in self._release_data.built_in_groups and not info.is_patch:
            group = version  # "apps", without a version
        similar = self._by_lowercase_kind.get(info.kind.lower())
        is_built_in = group in self._release_data.built_in_groups
        if not (is_built_in and group) and not (
            _VERSION.fullmatch(version) and (similar or version == "v1")
        ):
            return None
        if not is_built_in and group != "core" and not (similar and similar.group):
            return None
        hint = f"; did you mean {similar.name}?" if similar else ""
        if ("." not in group and (group or similar)) or (similar and similar.group == group):
            severity, why = Severity.BLOCKER, "the API server rejects it"
        else:
            severity, why = Severity.WARNING, "this is either a typo or a custom resource"
        return info.finding(
            "api-unknown",
            severity,
            f"no Kubernetes version from {self._release_data.oldest} to "
            f"{self._release_data.newest} serves {info.api_version} {info.kind}: {why}{hint}",
            replacement=similar.api_version if similar else "",
        )

    def _finding(self, info: ObjectInfo, row: Api, severity: Severity, rule: str) -> LintFinding:
        best = replacement(row, self.target)
        match rule:
            case "api-removed":
                message = f"{row.name} is removed in {row.removed}"
                minor = row.removed
            case "api-too-new":
                message = f"{row.name} exists only in {row.introduced} and later"
                minor, best = row.introduced, None
            case "api-off-by-default":
                message = f"{row.name} is {row.stage} and off by default in {self.target}"
                if best is None:
                    message += f": the API server needs --runtime-config={row.api_version}=true"
                minor = self.target
            case _:
                message = f"{row.name} is deprecated since {row.deprecated}"
                minor = row.announced
                if row.announced:
                    message += f" and will be removed in {row.announced}"
        if best is None:
            suffix = " and has no replacement" if rule == "api-removed" else ""
            return info.finding(
                rule, severity, message + suffix, minor=minor, change="none", note=row.behavior
            )
        field_changes = self._changes(info, row, best)
        is_equivalent = field_changes == () and not row.needs_manual_migration
        if is_equivalent:
            message += f"; use {best.api}, only the apiVersion changes"
        elif field_changes:
            message += f"; use {best.api}, fields change too"
        elif row.needs_manual_migration:
            message += f"; use {best.api}, which has additional requirements"
        else:
            message += f"; use {best.api}, and compare the fields manually"
        return info.finding(
            rule,
            severity,
            message,
            minor=minor,
            replacement=best.api,
            change="version" if is_equivalent else "fields",
            fields=field_changes or (),
            note="" if is_equivalent else row.behavior,
            fixable=is_equivalent and not info.embedded_in,
        )

    def _changes(self, info: ObjectInfo, row: Api, best: ReplacementApi) -> tuple[str, ...] | None:
        """Describe the fields of an object that are affected by moving it to the replacement API
        version, or return None if the two API versions cannot be compared."""
        if " " in best.api or (info.is_patch and len(info.node.children()) == 2):
            return None  # a different kind, or only a template's apiVersion and kind
        name = f"{row.group}/{row.version}/{row.kind}"
        differences = self._release_data.conversions.get((name, best.api))
        if differences is not None:
            return changes(info.node, differences, row.api_version, best.api, info.is_patch)
        return () if best.compatible and not row.candidates else None  # a user-defined row
