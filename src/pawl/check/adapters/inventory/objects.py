"""Partial Kubernetes object schemas with only the fields that the inventory needs."""

from __future__ import annotations

from msgspec import field

from pawl.check.inventory.facts import Rule, Subject
from pawl.core.model.kube.api_common import ApiStruct, MetaPart, NameRef, SelectorPart
from pawl.core.model.kube.api_pods import NodeNamePart, PhasePart


class ContainerPart(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    image: str = ""


class TokenSource(ApiStruct, frozen=True, kw_only=True):
    path: str = ""


class ProjectedSource(ApiStruct, frozen=True, kw_only=True):
    service_account_token: TokenSource | None = None


class Projected(ApiStruct, frozen=True, kw_only=True):
    sources: tuple[ProjectedSource, ...] | None = None


class VolumePart(ApiStruct, frozen=True, kw_only=True):
    config_map: NameRef | None = None
    projected: Projected | None = None


class PodSpecPart(NodeNamePart, frozen=True, kw_only=True):
    service_account: str = field(name="serviceAccountName", default="")
    automount: bool | None = field(name="automountServiceAccountToken", default=None)
    containers: tuple[ContainerPart, ...] = ()
    init_containers: tuple[ContainerPart, ...] | None = None
    volumes: tuple[VolumePart, ...] | None = None

    @property
    def token(self) -> bool | None:
        """Whether the pod gets a service account token, or None if the pod spec leaves it unset.

        A projected token counts regardless of `automountServiceAccountToken`. The kube-api-access
        volume that admission adds to each pod does not appear in pod templates.
        """
        for volume in self.volumes or ():
            sources = (volume.projected.sources if volume.projected else None) or ()
            if any(s.service_account_token for s in sources):
                return True
        return self.automount


class TemplateMeta(ApiStruct, frozen=True, kw_only=True):
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None


class Template(ApiStruct, frozen=True, kw_only=True):
    metadata: TemplateMeta = TemplateMeta()
    spec: PodSpecPart = PodSpecPart()


class JobSpec(ApiStruct, frozen=True, kw_only=True):
    template: Template = Template()


class JobTemplate(ApiStruct, frozen=True, kw_only=True):
    spec: JobSpec = JobSpec()


class ControllerSpec(ApiStruct, frozen=True, kw_only=True):
    template: Template = Template()
    job_template: JobTemplate | None = None

    @property
    def pods(self) -> Template:
        return self.job_template.spec.template if self.job_template else self.template


class Controller(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    spec: ControllerSpec = ControllerSpec()


class PodPart(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    spec: PodSpecPart = PodSpecPart()
    status: PhasePart = PhasePart()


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
