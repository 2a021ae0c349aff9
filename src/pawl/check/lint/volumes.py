"""Detect volumes that use removed in-tree plugins for which there is no CSI migration."""

from collections.abc import Iterator

from pawl.check.lint.fields import contains_key
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.object_info import DEFINITION, ObjectInfo
from pawl.core.formats.yaml_node import Node, nodes_at
from pawl.core.model.findings import Severity
from pawl.core.release_data.rows import minor_sort_key
from pawl.core.release_data.store import ReleaseData

_KEYS = {
    "kubernetes.io/cephfs": "cephfs",
    "kubernetes.io/flocker": "flocker",
    "kubernetes.io/git-repo": "gitRepo",
    "kubernetes.io/glusterfs": "glusterfs",
    "kubernetes.io/quobyte": "quobyte",
    "kubernetes.io/rbd": "rbd",
    "kubernetes.io/scaleio": "scaleIO",
    "kubernetes.io/storageos": "storageos",
}
"""The volume source key of each in-tree plugin that has no CSI migration.

Volumes of the other plugins (cloud disks, vSphere, Portworx) are migrated to CSI and remain valid.
"""

_REMEDIES = {"gitRepo": "clone the repository into an emptyDir with an init container"}
"""The remedy for volume types that cannot be replaced with a CSI driver."""

_KINDS = ("PersistentVolume", "StorageClass")

TEMPLATES = ("spec", "spec.template.spec", "spec.jobTemplate.spec.template.spec", "template.spec")
"""The paths of the pod spec in pods and in all kinds that create pods."""


class Volumes:
    def __init__(self, release_data: ReleaseData, target: str) -> None:
        self._gone = {
            _KEYS[row.name]: row
            for row in release_data.in_tree
            if row.name in _KEYS
            and row.removed
            and minor_sort_key(row.removed) <= minor_sort_key(target)
        }
        self._words = tuple((k.encode(), r.name.encode()) for k, r in self._gone.items())

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        del api_version
        if kind == DEFINITION or (b"volumes" not in text and kind not in _KINDS):
            return False
        return any(contains_key(word, text) or name in text for word, name in self._words)

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]:
        volumes = [info.node.get("spec")] if info.kind == "PersistentVolume" else []
        for prefix in TEMPLATES:
            volumes += nodes_at(info.node, f"{prefix}.volumes[]")
        for word, row in self._gone.items():
            named_by = [p.get(word) for p in volumes if p]
            if info.node.text("provisioner") == row.name:
                named_by.append(info.node.get("provisioner"))
            for node in named_by:
                if node and node.value is not None:
                    yield self._finding(info, word, row.name, row.removed, node)

    def _finding(
        self, info: ObjectInfo, word: str, name: str, minor: str, node: Node
    ) -> LintFinding:
        how = "is disabled by default since" if word == "gitRepo" else "was removed in"
        return info.finding(
            "volume-removed",
            Severity.BLOCKER,
            f"the in-tree volume plugin {name} {how} {minor}: the "
            f"volume cannot be mounted; {_REMEDIES.get(word, 'move the data to a CSI driver')}",
            minor=minor,
            line=node.line,
        )
