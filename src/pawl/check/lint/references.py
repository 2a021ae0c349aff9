"""Detect valid objects that refer to APIs that the target version no longer serves.

The API server accepts such an object, but the object has no effect. Controllers look up a target by
group and kind. An old version of a group that still exists is therefore harmless, but a reference
to an extensions/v1beta1 Deployment cannot be resolved (podautoscaler/horizontal.go).
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.check.lint.versions import Versions
from pawl.core.formats.yaml_node import Node, nodes_at
from pawl.core.model.findings import Severity
from pawl.core.release_data.rows import Api, minor_sort_key

_TARGETS: dict[str, tuple[tuple[str, str], ...]] = {
    "HorizontalPodAutoscaler": (
        ("spec.scaleTargetRef", "nothing is scaled"),
        ("spec.metrics[].object.describedObject", "the metric cannot be read"),
        ("spec.metrics[].object.target", "the metric cannot be read"),
    ),
    "VerticalPodAutoscaler": (("spec.targetRef", "nothing is scaled"),),
    "ScaledObject": (("spec.scaleTargetRef", "nothing is scaled"),),
}
"""For each kind, the fields that reference other objects and the effect of a broken reference."""

_RULES = {
    "ValidatingWebhookConfiguration": "webhooks[]",
    "MutatingWebhookConfiguration": "webhooks[]",
    "ValidatingAdmissionPolicy": "spec.matchConstraints",
    "MutatingAdmissionPolicy": "spec.matchConstraints",
    "ValidatingAdmissionPolicyBinding": "spec.matchResources",
    "MutatingAdmissionPolicyBinding": "spec.matchResources",
}
"""For each admission kind, the field that contains its `rules` or `resourceRules`."""

_PARAMETERS = ("ValidatingAdmissionPolicy", "MutatingAdmissionPolicy")
"""Kinds with a `paramKind`, which the API server resolves in exactly the specified version.

Source: k8s.io/apiserver, admission/plugin/policy/generic/policy_source.go.
"""

REFERRING_KINDS = frozenset((*_TARGETS, *_RULES))
"""The kinds whose objects refer to other APIs."""

Rule = tuple[Sequence[str], Sequence[str], Sequence[str]]
"""The (API groups, versions, resources) of an admission rule. The rule matches every combination of
them, and "*" matches any value."""


def referenced_apis(node: Node, versions: Versions) -> Iterator[tuple[str, str, int]]:
    """Yield the (apiVersion, kind, line) of each API that an object refers to."""
    kind = node.text("kind")
    paths = [path for path, _ in _TARGETS.get(kind, ())]
    for path in paths + ["spec.paramKind"] * (kind in _PARAMETERS):
        for found in nodes_at(node, path):
            if (api := found.get("apiVersion")) and api.text() and found.text("kind"):
                yield api.text(), found.text("kind"), api.line
    for parent in nodes_at(node, _RULES[kind]) if kind in _RULES else ():
        for rule in _rules(parent):
            for row in _matched(_rule(rule), versions):
                if row.version in _rule(rule)[1]:
                    yield row.api_version, row.kind, rule.line


def _matched(rule: Rule, versions: Versions) -> list[Api]:
    """Return the built-in resources that an admission rule matches, including removed ones."""
    groups, rule_versions, resources = set(rule[0]), set(rule[1]), _resources(rule)
    return [
        row
        for row in versions.resources
        if ("*" in groups or row.group in groups)
        and ("*" in rule_versions or row.version in rule_versions)
        and ("*" in resources or row.resource in resources)
    ]


def _resources(rule: Rule) -> set[str]:
    return {resource.partition("/")[0] for resource in rule[2]}


def _served(rows: Sequence[Api], versions: Versions) -> set[str]:
    return {row.resource for row in rows if not versions.removed(row.api_version, row.kind)}


class UnmatchedResources(NamedTuple):
    """The resources that an admission webhook or policy will no longer intercept, because its rules
    name only API versions that have been removed.

    Attributes:
        first: The index of the first affected rule.
        matches_nothing: Whether the rules match nothing else, so that the webhook or policy is
            never invoked.
        bypassed: The `rows` whose resource is still served in another version.
    """

    rows: tuple[Api, ...]
    first: int
    matches_nothing: bool
    bypassed: tuple[Api, ...]

    def describe(self, subject: str, target: str) -> str:
        """Return the message that explains which resources the admission webhook or policy named
        `subject` will no longer intercept."""
        names = ", ".join(f"{row.api_version} {row.resource}" for row in self.rows)
        if self.matches_nothing:
            return (
                f"{subject} matches only {names}, which {target} does not serve: the API server "
                "silently stops calling it"
            )
        return (
            f"{subject} matches {names}, which {target} serves only in other versions or groups: "
            "the "
            "API server silently stops calling it for these resources"
        )


def unmatched_resources(rules: Sequence[Rule], versions: Versions) -> UnmatchedResources | None:
    """Return the resources that an admission webhook or policy will no longer intercept because its
    rules name only removed API versions, or None if there are none.

    `matchPolicy: Equivalent` does not help, because it only considers served versions
    (k8s.io/apiserver, admission/plugin/webhook/generic/webhook.go). If other rules still work, a
    resource is reported only if it is listed explicitly and is still served in another version.
    Otherwise no request can bypass admission.
    """
    matches_per_rule = [_matched(rule, versions) for rule in rules]
    rows = list({row.name: row for matched in matches_per_rule for row in matched}.values())
    still_matched = _served(rows, versions)
    groups = {row.group for row in versions.resources}
    matches_nothing = not still_matched and all(
        m and {*r[0]} <= groups for r, m in zip(rules, matches_per_rule, strict=True)
    )
    served = _served(versions.resources, versions)
    if not matches_nothing:
        lost = {resource for rule in rules for resource in _resources(rule)} & (
            served - still_matched
        )
        rows = [row for row in rows if row.resource in lost]
    if not rows:
        return None
    return UnmatchedResources(
        tuple(rows),
        next(n for n, m in enumerate(matches_per_rule) if rows[0] in m),
        matches_nothing,
        tuple(row for row in rows if row.resource in served),
    )


class References:
    def __init__(self, versions: Versions, target: str) -> None:
        self._versions, self._target = versions, target
        self._words = tuple(api.encode() for api in versions.gone)

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        del api_version
        if kind == "ResourceQuota":
            return b"count/" in text
        return kind in _RULES or (kind in _TARGETS and any(word in text for word in self._words))

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        for path, consequence in _TARGETS.get(info.kind, ()):
            for node in nodes_at(info.node, path):
                yield from self._check_target(info, node, path, consequence)
        for parent in nodes_at(info.node, _RULES[info.kind]) if info.kind in _RULES else ():
            yield from self._check_admission_rules(info, parent)
        if info.kind in _PARAMETERS and (parameters := info.node.get("spec", "paramKind")):
            yield from self._parameters(info, parameters)
        if info.kind == "ResourceQuota" and (hard := info.node.get("spec", "hard")):
            yield from self._quota(info, hard)

    def _check_target(
        self, info: ObjectInfo, node: Node, path: str, consequence: str
    ) -> Iterator[LintFinding]:
        group = node.text("apiVersion").rpartition("/")[0]
        kind = node.text("kind")
        if minor := self._versions.last_served(group, kind):
            yield info.finding(
                "reference-removed",
                Severity.BLOCKER,
                f"{path} refers to {node.text('apiVersion')} {kind}, but {kind} was removed from "
                f"{group} in {minor}: {consequence}",
                minor=minor,
                line=(node.get("apiVersion") or node).line,
            )

    def _parameters(self, info: ObjectInfo, node: Node) -> Iterator[LintFinding]:
        api_version, kind = node.text("apiVersion"), node.text("kind")
        if minor := self._versions.removed(api_version, kind):
            yield info.finding(
                "reference-removed",
                Severity.BLOCKER,
                f"spec.paramKind refers to {api_version} {kind}, which is removed in {minor}: the "
                "policy fails and rejects all matching requests unless its failurePolicy is Ignore",
                minor=minor,
                line=(node.get("apiVersion") or node).line,
            )

    def _check_admission_rules(self, info: ObjectInfo, parent: Node) -> Iterator[LintFinding]:
        rules = _rules(parent)
        if found := unmatched_resources([_rule(rule) for rule in rules], self._versions):
            what = f"webhook {parent.text('name')}" if parent.text("name") else "the policy"
            message, line = found.describe(what, self._target), rules[found.first].line
            # From this version on, the requests for a resource bypass the rules.
            minor = max((row.removed for row in found.bypassed), key=minor_sort_key, default="")
            yield info.finding(
                "webhook-rule-removed", Severity.WARNING, message, minor=minor, line=line
            )

    def _quota(self, info: ObjectInfo, hard: Node) -> Iterator[LintFinding]:
        for name, node in hard.value.items() if isinstance(hard.value, dict) else ():
            resource, _, group = name.removeprefix("count/").partition(".")
            if name.startswith("count/") and (m := self._versions.last_served(group, resource)):
                yield info.finding(
                    "reference-removed",
                    Severity.WARNING,
                    f"the quota limits {resource}.{group}, which was removed from {group} in {m}: "
                    "the limit has no effect",
                    minor=m,
                    line=node.line,
                )


def _rules(parent: Node) -> list[Node]:
    return [*nodes_at(parent, "rules[]"), *nodes_at(parent, "resourceRules[]")]


def _rule(node: Node) -> Rule:
    def words(name: str) -> list[str]:
        found = node.get(name)
        return [n.value for n in found.items() if isinstance(n.value, str)] if found else []

    return words("apiGroups"), words("apiVersions"), words("resources")
