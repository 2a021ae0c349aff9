"""What many of the API's objects have in common: metadata, owners, selectors, conditions.

The same shapes decode the API's JSON and manifests in YAML. Names are the API's own; an absent
field has its zero value; lists and mappings that may be null are optional.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import field

from pawl.workloads.facts import Requirement, Selector
from pawl.workloads.kinds import qualified
from pawl.workloads.owners import PARENT_POD, is_custom


class Api(msgspec.Struct, frozen=True, kw_only=True, rename="camel", gc=False):
    pass


class OwnerPart(Api, frozen=True, kw_only=True):
    api_version: str = ""
    named: str = field(name="kind", default="")
    name: str = ""
    controller: bool | None = None

    @property
    def kind(self) -> str:
        kind = qualified(self.named, self.api_version)
        return PARENT_POD if kind == "Pod" else kind


class BriefMeta(Api, frozen=True, kw_only=True):
    """For what is read by the ten thousand: each field that is not decoded counts."""

    name: str = ""
    namespace: str = ""
    labels: dict[str, str] | None = None
    owners: tuple[OwnerPart, ...] | None = field(name="ownerReferences", default=None)

    @property
    def controller(self) -> OwnerPart | None:
        """The owner that makes and ends the object."""
        return next((o for o in self.owners or () if o.controller), None)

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
    """As text: in a template the API takes any year, also one that Python has not."""
    finalizers: tuple[str, ...] | None = None


class RequirementPart(Api, frozen=True, kw_only=True):
    key: str = ""
    operator: str = ""
    values: tuple[str, ...] | None = None

    def fact(self) -> Requirement:
        return Requirement(key=self.key, operator=self.operator, values=self.values or ())


class SelectorPart(Api, frozen=True, kw_only=True):
    match_labels: dict[str, str] | None = None
    match_expressions: tuple[RequirementPart, ...] | None = None

    def fact(self) -> Selector:
        return Selector(
            labels=tuple((self.match_labels or {}).items()),
            expressions=tuple(e.fact() for e in self.match_expressions or ()),
        )

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether it selects an object with these labels; an empty one selects each."""
        return self.fact().matches(labels)


class NodeTermPart(Api, frozen=True, kw_only=True):
    match_expressions: tuple[RequirementPart, ...] | None = None
    match_fields: tuple[RequirementPart, ...] | None = None


class NodeTermsPart(Api, frozen=True, kw_only=True):
    terms: tuple[NodeTermPart, ...] | None = field(name="nodeSelectorTerms", default=None)


class NameRef(Api, frozen=True, kw_only=True):
    name: str = ""


class Condition(Api, frozen=True, kw_only=True):
    type: str = ""
    status: str = ""
    reason: str = ""
    message: str = ""


def ready(conditions: Iterable[Condition] | None) -> bool:
    """Return whether a node or a pod says that it is Ready."""
    return any(c.type == "Ready" and c.status == "True" for c in conditions or ())


class ConditionPart(Condition, frozen=True, kw_only=True):
    changed: str | None = field(name="lastTransitionTime", default=None)
    """As text: a kubelet may report a year that Python has not."""
