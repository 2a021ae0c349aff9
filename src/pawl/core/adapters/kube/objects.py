"""Structs for data that only the live Kubernetes API returns: lists, errors, Leases and status.

Pods, nodes, PDBs and webhooks also appear in manifests, so their structs are in
`pawl.core.model.kube` (`api_pods`, `api_objects`), together with the common fields
(`api_common`).
"""

from datetime import UTC, datetime

import msgspec
from msgspec import field
from msgspec.structs import force_setattr

from pawl.core.model.kube.api_common import (
    ApiObject,
    ApiStruct,
    BriefMeta,
    Condition,
    MetaPart,
    SelectorPart,
)
from pawl.core.model.kube.api_objects import ObjectRef, StrategyPart
from pawl.core.model.kube.quantity import parse
from pawl.core.model.text import single_line


class Cause(ApiStruct, frozen=True, kw_only=True):
    reason: str = ""
    message: str = ""

    def __post_init__(self) -> None:
        force_setattr(self, "message", single_line(self.message))


class EventPart(ApiStruct, frozen=True, kw_only=True):
    """An event. Depending on the API that has created it, one of its times is null."""

    reason: str = ""
    message: str = ""
    last_timestamp: str | None = None
    event_time: str | None = None


class Details(ApiStruct, frozen=True, kw_only=True):
    causes: tuple[Cause, ...] | None = None


METADATA_LIST = (
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json;q=0.5"
)
"""The Accept header that requests only the metadata of a list.

An aggregated API may return full objects instead, which decode to the same result.
"""


class ListMeta(ApiStruct, frozen=True, kw_only=True):
    more: str = field(name="continue", default="")
    resource_version: str = ""


class Chart(ApiStruct, frozen=True, kw_only=True):
    """The metadata of a Helm chart. `crds` lists the CRD names in the chart's `crds/` directory."""

    name: str = ""
    version: str = ""
    app_version: str = ""
    kube_version: str = ""
    crds: tuple[str, ...] = ()


class Failure(ApiStruct, frozen=True, kw_only=True):
    """A Kubernetes Status object that describes a failed request.

    If a list's continue token has expired, `metadata` contains a token to continue with.
    """

    message: str = ""
    reason: str = ""
    code: int = 0
    details: Details | None = None
    metadata: ListMeta = ListMeta()

    def __post_init__(self) -> None:
        """Escape the message, because it may contain untrusted text from a webhook."""
        force_setattr(self, "message", single_line(self.message))


class Page[T](msgspec.Struct, frozen=True, kw_only=True):
    """One page of a Kubernetes list. An empty metadata-only list has `items: null`."""

    items: tuple[T, ...] | None
    metadata: ListMeta = ListMeta()


class ScanPage[T](Page[T], frozen=True, kw_only=True):
    """One page of a list from any API. An aggregated API may omit `items` from an empty list."""

    items: tuple[T, ...] | None = None


class Usage(ApiStruct, frozen=True, kw_only=True):
    usage: dict[str, str] | None = None


class PodMetrics(ApiStruct, frozen=True, kw_only=True):
    """The resource usage of a pod, from the metrics.k8s.io API."""

    metadata: BriefMeta
    containers: tuple[Usage, ...] | None = None

    @property
    def cpu(self) -> int:
        """Return the total CPU usage of the pod's containers, in millicores."""
        return sum(parse((c.usage or {}).get("cpu", "0"), 1e-3) for c in self.containers or ())


class ContainerImage(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    image: str = ""


class PodImages(ApiStruct, frozen=True, kw_only=True):
    node_name: str = ""
    containers: tuple[ContainerImage, ...] | None = None


class TemplateImages(ApiStruct, frozen=True, kw_only=True):
    spec: PodImages = PodImages()


class WorkloadSpec(ApiStruct, frozen=True, kw_only=True):
    replicas: int | None = None
    selector: SelectorPart | None = None
    template: TemplateImages = TemplateImages()
    strategy: StrategyPart = StrategyPart()
    update_strategy: StrategyPart = StrategyPart()

    @property
    def desired_replicas(self) -> int:
        """Return the desired number of replicas, which defaults to 1."""
        return 1 if self.replicas is None else self.replicas


class WorkloadStatus(ApiStruct, frozen=True, kw_only=True):
    observed_generation: int = 0
    replicas: int = 0
    updated_replicas: int = 0
    available_replicas: int = 0
    ready_replicas: int = 0
    desired_scheduled: int = field(name="desiredNumberScheduled", default=0)
    updated_scheduled: int = field(name="updatedNumberScheduled", default=0)
    number_ready: int = 0
    number_available: int = 0


class WorkloadObject(ApiStruct, frozen=True, kw_only=True):
    """The replica counts and container images of a workload, such as a Deployment."""

    metadata: MetaPart
    spec: WorkloadSpec = WorkloadSpec()
    status: WorkloadStatus = WorkloadStatus()


class EndpointConditions(ApiStruct, frozen=True, kw_only=True):
    ready: bool | None = None


class EndpointTarget(ApiStruct, frozen=True, kw_only=True):
    kind: str = ""
    uid: str = ""


class Endpoint(ApiStruct, frozen=True, kw_only=True):
    addresses: tuple[str, ...] = ()
    conditions: EndpointConditions = EndpointConditions()
    node_name: str | None = None
    target_ref: EndpointTarget | None = None


class EndpointPort(ApiStruct, frozen=True, kw_only=True):
    port: int | None = None


class EndpointSlice(ApiStruct, frozen=True, kw_only=True):
    metadata: BriefMeta = BriefMeta()
    endpoints: tuple[Endpoint, ...] | None = None
    ports: tuple[EndpointPort, ...] | None = None


class ApiServiceSpec(ApiStruct, frozen=True, kw_only=True):
    service: ObjectRef | None = None
    ca: str | None = field(name="caBundle", default="")


class ApiServiceStatus(ApiStruct, frozen=True, kw_only=True):
    conditions: tuple[Condition, ...] | None = None


class ApiServiceObject(ApiStruct, frozen=True, kw_only=True):
    metadata: BriefMeta
    spec: ApiServiceSpec = ApiServiceSpec()
    status: ApiServiceStatus = ApiServiceStatus()

    @property
    def available(self) -> Condition:
        return next((c for c in self.status.conditions or () if c.type == "Available"), Condition())


class LeaseSpec(ApiStruct, frozen=True, kw_only=True, omit_defaults=True):
    holder: str | None = field(name="holderIdentity", default=None)
    duration: int | None = field(name="leaseDurationSeconds", default=None)
    transitions: int | None = field(name="leaseTransitions", default=None)


def micro_time(at: float) -> str:
    """Format a Unix timestamp as a Kubernetes MicroTime."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


class LeaseObject(ApiStruct, frozen=True, kw_only=True):
    metadata: MetaPart
    spec: LeaseSpec = LeaseSpec()


class AttachmentSpec(ApiStruct, frozen=True, kw_only=True):
    node_name: str = ""


class Attachment(ApiObject, frozen=True, kw_only=True):
    spec: AttachmentSpec = AttachmentSpec()


class GroupVersion(ApiStruct, frozen=True, kw_only=True):
    version: str = ""


class ApiGroup(ApiStruct, frozen=True, kw_only=True):
    """An API group in a response of unaggregated discovery."""

    name: str = ""
    versions: tuple[GroupVersion, ...] | None = None
    preferred_version: GroupVersion = GroupVersion()


class VersionInfo(ApiStruct, frozen=True, kw_only=True):
    """The API server's /version response, with the emulated version since 1.33 (KEP-4330)."""

    git_version: str = ""
    emulation_major: str = ""
    emulation_minor: str = ""
    min_compatibility_major: str = ""
    min_compatibility_minor: str = ""


class IgnoredResponse(msgspec.Struct, frozen=True, kw_only=True):
    """An API response whose content is ignored."""
