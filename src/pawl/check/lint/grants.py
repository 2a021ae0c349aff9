"""Detect RBAC roles that grant a resource only in an API group that no longer contains it.

For example, Ingresses were removed from `extensions` in 1.22. A controller that now uses
`networking.k8s.io` is denied access unless its role lists that group.
"""

from collections import defaultdict
from collections.abc import Iterator

from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import ObjectInfo
from pawl.check.lint.versions import Versions
from pawl.core.formats.yaml_node import Node, nodes_at
from pawl.core.model.findings import Severity

_ROLES = ("Role", "ClusterRole")


class Grants:
    def __init__(self, versions: Versions) -> None:
        self._moved = versions.moved
        self._groups = tuple({group.encode() for group, _ in self._moved})

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        del api_version
        return kind in _ROLES and any(group in text for group in self._groups)

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        if info.kind not in _ROLES:
            return
        granted: dict[str, dict[str, Node]] = defaultdict(dict)
        for rule in nodes_at(info.node, "rules[]"):
            for group in nodes_at(rule, "apiGroups[]"):
                for resource in nodes_at(rule, "resources[]"):
                    name = str(resource.value).partition("/")[0]
                    granted[name].setdefault(str(group.value or ""), resource)
        wildcard_groups = granted.get("*", {})
        for name, groups in granted.items():
            gone = [self._moved.get((group, name)) for group in (*groups, *wildcard_groups)]
            if gone[0] and all(gone):
                minor, new_group = gone[0]
                first, node = next(iter(groups.items()))
                yield info.finding(
                    "reference-removed",
                    Severity.WARNING,
                    f"the role grants {name} only in the API group {first}, from which they were "
                    f"removed in {minor}; they are now in {new_group}",
                    minor=minor,
                    line=node.line,
                )
