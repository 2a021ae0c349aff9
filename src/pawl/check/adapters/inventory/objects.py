"""Partial Kubernetes object schemas with only the fields that the inventory needs."""

from msgspec import field

from pawl.check.inventory.facts import Rule, Subject
from pawl.core.model.kube.api_common import ApiStruct, MetaPart, SelectorPart
from pawl.core.model.kube.api_objects import JobTemplatePart
from pawl.core.model.kube.api_pods import TemplatePart


class ControllerSpec(ApiStruct, frozen=True, kw_only=True):
    template: TemplatePart = TemplatePart()
    job_template: JobTemplatePart | None = None

    @property
    def pods(self) -> TemplatePart:
        return self.job_template.spec.template if self.job_template else self.template


class Controller(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    spec: ControllerSpec = ControllerSpec()


class Account(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    automount: bool | None = field(name="automountServiceAccountToken", default=None)


class AggregationRule(ApiStruct, frozen=True, kw_only=True):
    selectors: tuple[SelectorPart, ...] | None = field(name="clusterRoleSelectors", default=None)


class RoleObject(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    rules: tuple[Rule, ...] | None = None
    aggregation_rule: AggregationRule | None = None


class RoleRef(ApiStruct, frozen=True, kw_only=True):
    kind: str = ""
    name: str = ""


class BindingObject(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    role_ref: RoleRef = RoleRef()
    subjects: tuple[Subject, ...] | None = None
