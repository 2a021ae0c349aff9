"""The object that is being linted, with the context needed to create findings for it."""

from dataclasses import dataclass

from pawl.check.lint.finding import LintFinding
from pawl.check.ownership import OWNER_KEYS, owner_of
from pawl.core.formats.yaml_node import Node
from pawl.core.model.findings import Severity

DEFINITION = "CustomResourceDefinition"
"""The kind of a CustomResourceDefinition. A CRD's schema can describe pod fields, but a CRD never
contains an actual pod."""


@dataclass(slots=True)
class ObjectInfo:
    """A Kubernetes object that is being linted, and its location.

    Attributes:
        embedded_in: The field and object that contain this object, if it is embedded.
        is_patch: Whether the object is a patch, whose remaining fields are defined elsewhere.
        at: The line to report for all findings if the object has no line numbers of its own.
    """

    node: Node
    path: str
    api_version: str
    kind: str
    owner: str = ""
    embedded_in: str = ""
    is_patch: bool = False
    at: int = 0

    def finding(
        self, rule: str, severity: Severity, message: str, *, line: int = 0, **more: object
    ) -> LintFinding:
        api_version_node = self.node.get("apiVersion")
        owner = owner_of(_strings(self.node, "annotations"), _strings(self.node, "labels"))
        return LintFinding(
            code=rule,
            severity=severity,
            path=self.path,
            line=self.at or line or (api_version_node.line if api_version_node else self.node.line),
            api_version=self.api_version,
            kind=self.kind,
            namespace=self.node.text("metadata", "namespace"),
            name=self.node.text("metadata", "name") or self.node.text("metadata", "generateName"),
            owner=owner or self.owner,
            message=message if not self.embedded_in else f"{message} (in {self.embedded_in})",
            **more,  # type: ignore[arg-type]
        )


def _strings(node: Node, section: str) -> dict[str, str]:
    return {key: node.text("metadata", section, key) for key in OWNER_KEYS}
