"""Structs for the common parts of Kubernetes API objects: metadata, owners, selectors, conditions.

Field names follow the API. A missing field decodes to its zero value, and lists and mappings that
may be null are optional.
"""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import field

from pawl.core.model.facts.markers import IMAGE_CHECK, NETWORK_CHECK
from pawl.core.model.kube.facts import Requirement, Selector
from pawl.core.model.kube.kinds import qualified_kind
from pawl.core.model.kube.owners import PARENT_POD, is_custom


class ApiStruct(msgspec.Struct, frozen=True, kw_only=True, rename="camel", gc=False):
    """The base of structs that decode a subset of the fields of a Kubernetes API object."""


class OwnerPart(ApiStruct, frozen=True, kw_only=True):
    api_version: str = ""
    named: str = field(name="kind", default="")
    name: str = ""
    controller: bool | None = None

    @property
    def kind(self) -> str:
        kind = qualified_kind(self.named, self.api_version)
        return PARENT_POD if kind == "Pod" else kind


class BriefMeta(ApiStruct, frozen=True, kw_only=True):
    """A minimal subset of Kubernetes object metadata for decoding large lists, where every skipped
    field saves time and memory."""

    name: str = ""
    namespace: str = ""
    labels: dict[str, str] | None = None
    owners: tuple[OwnerPart, ...] | None = field(name="ownerReferences", default=None)

    @property
    def controller(self) -> OwnerPart | None:
        """The owner reference of the object's controller, or None."""
        return next((o for o in self.owners or () if o.controller), None)

    @property
    def is_pawl_test(self) -> bool:
        """Whether the object belongs to pawl's network or image check, so that drains ignore it."""
        if self.name.startswith("pawl-image-check-"):
            return IMAGE_CHECK in (self.labels or ())
        return (
            self.namespace == "kube-system"
            and self.name.startswith("pawl-network-check-")
            and NETWORK_CHECK in (self.labels or ())
        )

    @property
    def custom_owner(self) -> str:
        """The "Kind/name" of a custom resource that owns the object, or ""."""
        return next((f"{o.kind}/{o.name}" for o in self.owners or () if is_custom(o.kind)), "")


class MetaPart(BriefMeta, frozen=True, kw_only=True):
    uid: str = ""
    resource_version: str = ""
    generation: int = 0
    annotations: dict[str, str] | None = None
    deleted: str | None = field(name="deletionTimestamp", default=None)
    """The object's deletion timestamp. It is kept as text, because the API accepts years in a
    template that Python cannot represent."""
    finalizers: tuple[str, ...] | None = None

    @property
    def helm_release(self) -> str:
        """The "namespace/name" of the object's Helm release (Helm 3.2 and newer), or ""."""
        notes = self.annotations or {}
        name = notes.get("meta.helm.sh/release-name")
        return f"{notes.get('meta.helm.sh/release-namespace', '')}/{name}" if name else ""

    @property
    def is_mirror_pod(self) -> bool:
        """Whether a kubelet created this pod object to represent a static pod."""
        return "kubernetes.io/config.mirror" in (self.annotations or ())


class ApiObject(ApiStruct, frozen=True, kw_only=True):
    """Any Kubernetes object. A subclass adds the fields of one kind."""

    metadata: MetaPart = MetaPart()


class RequirementPart(ApiStruct, frozen=True, kw_only=True):
    key: str = ""
    operator: str = ""
    values: tuple[str, ...] | None = None

    def to_requirement(self) -> Requirement:
        return Requirement(key=self.key, operator=self.operator, values=self.values or ())


class SelectorPart(ApiStruct, frozen=True, kw_only=True):
    match_labels: dict[str, str] | None = None
    match_expressions: tuple[RequirementPart, ...] | None = None

    def to_selector(self) -> Selector:
        return Selector(
            labels=tuple((self.match_labels or {}).items()),
            expressions=tuple(e.to_requirement() for e in self.match_expressions or ()),
        )

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether the selector matches these labels. An empty selector matches
        everything."""
        return self.to_selector().matches(labels)


class NodeTermPart(ApiStruct, frozen=True, kw_only=True):
    match_expressions: tuple[RequirementPart, ...] | None = None
    match_fields: tuple[RequirementPart, ...] | None = None


class NodeTermsPart(ApiStruct, frozen=True, kw_only=True):
    terms: tuple[NodeTermPart, ...] | None = field(name="nodeSelectorTerms", default=None)


class NameRef(ApiStruct, frozen=True, kw_only=True):
    name: str = ""


class Condition(ApiStruct, frozen=True, kw_only=True):
    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""


def has_ready_condition(conditions: Iterable[Condition] | None) -> bool:
    """Return whether the conditions of a node or pod include Ready=True."""
    return any(c.type == "Ready" and c.status == "True" for c in conditions or ())


class ConditionPart(Condition, frozen=True, kw_only=True):
    changed: str | None = field(name="lastTransitionTime", default=None)
    """The time of the condition's last transition. It is kept as text, because a kubelet may report
    a year that Python cannot represent."""
