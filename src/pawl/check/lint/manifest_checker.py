"""Check the apiVersion, kind and fields of manifests against a target minor version.

Create one `ManifestChecker` per target version. Call `needs_parsing` for every document first: it
uses a few fast lookups on the apiVersion, kind and bytes to decide whether the document must be
parsed.
"""

from collections.abc import Iterator
from typing import Protocol

from pawl.check.lint import embedded
from pawl.check.lint.addons import Addons
from pawl.check.lint.annotations import Annotations
from pawl.check.lint.components import Components
from pawl.check.lint.config_formats import ConfigFormats
from pawl.check.lint.fields import Fields
from pawl.check.lint.finding import LintFinding
from pawl.check.lint.grants import Grants
from pawl.check.lint.object_info import ObjectInfo
from pawl.check.lint.references import References
from pawl.check.lint.versions import Versions
from pawl.check.lint.volumes import Volumes
from pawl.core.formats.yaml_node import Node
from pawl.core.release_data.store import ReleaseData

_TOP_LEVEL_ONLY_RULES = ("api-deprecated", "api-off-by-default", "api-unknown")
"""Lint rules that are skipped for Kubernetes objects embedded in other objects, because it is
unknown when and how those objects are used."""


class Rule(Protocol):
    """A lint rule that detects one class of problem in Kubernetes objects."""

    def may_match(self, api_version: str, kind: str, text: bytes) -> bool:
        """Return whether a manifest's raw text may violate this lint rule, so that the manifest
        must be parsed."""

    def findings(self, info: ObjectInfo) -> Iterator[LintFinding]: ...


class ManifestChecker:
    """Runs all lint rules for one target minor version, such as "1.37".

    The rules are based on the release data, including any user overrides.
    """

    def __init__(self, release_data: ReleaseData, target: str) -> None:
        self.release_data, self.target = release_data, target
        self.versions = Versions(release_data, target)
        components = Components(release_data, target)
        addons = Addons(release_data)
        self._rules: tuple[Rule, ...] = (
            self.versions,
            components,
            ConfigFormats(release_data, target),
            Fields(release_data, target),
            Volumes(release_data, target),
            References(self.versions, target),
            Grants(self.versions),
            Annotations(target),
            addons,
        )
        self._embedded_api_versions = frozenset(
            a.encode() for a in self.versions.gone | components.relevant_api_versions | addons.gone
        )

    def needs_parsing(self, api_version: str, kind: str, text: bytes) -> bool:
        """Return whether any rule may match a document, so that the document must be parsed."""
        return (
            kind.endswith("List")
            or any(rule.may_match(api_version, kind, text) for rule in self._rules)
            or not self._embedded_api_versions.isdisjoint(embedded.api_versions_in(kind, text))
            or (kind == "Secret" and b"data" in text)
        )

    def check(
        self,
        node: Node,
        path: str,
        owner: str = "",
        *,
        part: bool = False,
        read: embedded.Read | None = None,
    ) -> Iterator[LintFinding]:
        """Yield the findings for an object, or for every item of a List.

        Args:
            part: Whether the object is a patch rather than a complete object.
            read: A parser for embedded YAML. If set, embedded objects are also checked.
        """
        for item in flatten_list(node):
            api_version, kind = item.text("apiVersion"), item.text("kind")
            if api_version and kind:
                info = ObjectInfo(item, path, api_version, kind, owner, is_patch=part)
                for rule in self._rules:
                    yield from rule.findings(info)
            for found in embedded.objects(item, read) if read else ():
                yield from self._check_embedded(found, item, path, owner)

    def _check_embedded(
        self, found: embedded.EmbeddedObject, outer: Node, path: str, owner: str
    ) -> Iterator[LintFinding]:
        node = found.node
        holder = f"{outer.text('kind')} {outer.text('metadata', 'name')}".strip()
        info = ObjectInfo(
            node,
            path,
            node.text("apiVersion"),
            node.text("kind"),
            owner,
            embedded_in=f"{found.path} of {holder}" if holder else found.path,
            at=found.at,
        )
        for rule in self._rules:
            yield from (f for f in rule.findings(info) if f.code not in _TOP_LEVEL_ONLY_RULES)


def flatten_list(node: Node) -> Iterator[Node]:
    """Yield the items of a Kubernetes List, or the object itself if it is not a List.

    The items of a typed List such as PodList get their missing apiVersion and kind from the List.
    """
    todo = [node]
    while todo:
        here = todo.pop()
        items = here.get("items")
        if not here.text("kind").endswith("List") or items is None:
            yield here
            continue
        kind, api_version = here.text("kind").removesuffix("List"), here.text("apiVersion")
        for item in reversed(items.items()):
            if isinstance(item.value, dict) and not item.text("kind"):
                type_fields = {
                    "apiVersion": Node(api_version, item.line),
                    "kind": Node(kind, item.line),
                }
                item = Node({**item.value, **type_fields}, item.line)
            todo.append(item)
