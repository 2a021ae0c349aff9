"""What only a reader of the live API meets: answers, errors, Leases, what controllers count.

Pods, nodes, budgets and webhooks are in `pawl.workloads` (`pod_objects`, `objects`), with what all
objects have in common (`object_parts`): manifests have them too.
"""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Generic, TypeVar

import msgspec
from msgspec import field
from msgspec.structs import force_setattr

from pawl.model.text import line
from pawl.workloads.object_parts import Api, BriefMeta, MetaPart, SelectorPart
from pawl.workloads.objects import StrategyPart
from pawl.workloads.quantity import parse

T = TypeVar("T")


class Cause(Api, frozen=True, kw_only=True):
    reason: str = ""
    message: str = ""

    def __post_init__(self) -> None:
        force_setattr(self, "message", line(self.message))


class Details(Api, frozen=True, kw_only=True):
    causes: tuple[Cause, ...] | None = None


METADATA_LIST = (
    "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json;q=0.5"
)
"""What a client accepts that wants the metadata of a list alone. An aggregated API may know full
objects only: decoded, they come to the same."""


class ListMeta(Api, frozen=True, kw_only=True):
    more: str = field(name="continue", default="")
    resource_version: str = ""


class Chart(Api, frozen=True, kw_only=True):
    """What a Helm release is of. `crds` are names of CRDs in the chart's `crds/`."""

    name: str = ""
    version: str = ""
    app_version: str = ""
    kube_version: str = ""
    crds: tuple[str, ...] = ()


class Failure(Api, frozen=True, kw_only=True):
    """A Status object of kind Failure. A list whose token has expired says in `metadata` how it may
    go on."""

    message: str = ""
    reason: str = ""
    code: int = 0
    details: Details | None = None
    metadata: ListMeta = ListMeta()

    def __post_init__(self) -> None:
        """Escape the message, because it may be a webhook's own words."""
        force_setattr(self, "message", line(self.message))


class Page(msgspec.Struct, Generic[T], frozen=True, kw_only=True):
    """An empty list of partial metadata has `items: null`."""

    items: tuple[T, ...] | None
    metadata: ListMeta = ListMeta()


class Usage(Api, frozen=True, kw_only=True):
    usage: dict[str, str] | None = None


class MeasuredPod(Api, frozen=True, kw_only=True):
    """A pod of metrics.k8s.io."""

    metadata: BriefMeta
    containers: tuple[Usage, ...] | None = None

    @property
    def cpu(self) -> int:
        """Thousandths of a core that all its containers use."""
        return sum(parse((c.usage or {}).get("cpu", "0"), 1e-3) for c in self.containers or ())


class ContainerImage(Api, frozen=True, kw_only=True):
    name: str = ""
    image: str = ""


class PodImages(Api, frozen=True, kw_only=True):
    containers: tuple[ContainerImage, ...] | None = None


class TemplateImages(Api, frozen=True, kw_only=True):
    spec: PodImages = PodImages()


class WorkloadSpec(Api, frozen=True, kw_only=True):
    replicas: int | None = None
    selector: SelectorPart | None = None
    template: TemplateImages = TemplateImages()
    strategy: StrategyPart = StrategyPart()

    @property
    def wanted(self) -> int:
        """Pods that it shall have: one where it does not say."""
        return 1 if self.replicas is None else self.replicas


class WorkloadStatus(Api, frozen=True, kw_only=True):
    observed_generation: int = 0
    replicas: int = 0
    updated_replicas: int = 0
    available_replicas: int = 0
    ready_replicas: int = 0
    desired_scheduled: int = field(name="desiredNumberScheduled", default=0)
    updated_scheduled: int = field(name="updatedNumberScheduled", default=0)
    number_ready: int = 0


class WorkloadObject(Api, frozen=True, kw_only=True):
    """A controller of pods, as far as how many it has, and of which images."""

    metadata: MetaPart
    spec: WorkloadSpec = WorkloadSpec()
    status: WorkloadStatus = WorkloadStatus()


class EndpointConditions(Api, frozen=True, kw_only=True):
    ready: bool | None = None


class Endpoint(Api, frozen=True, kw_only=True):
    addresses: tuple[str, ...] = ()
    conditions: EndpointConditions = EndpointConditions()
    node_name: str | None = None


class EndpointPort(Api, frozen=True, kw_only=True):
    port: int | None = None


class Slice(Api, frozen=True, kw_only=True):
    endpoints: tuple[Endpoint, ...] | None = None
    ports: tuple[EndpointPort, ...] | None = None


class LeaseSpec(Api, frozen=True, kw_only=True, omit_defaults=True):
    holder: str | None = field(name="holderIdentity", default=None)
    duration: int | None = field(name="leaseDurationSeconds", default=None)
    transitions: int | None = field(name="leaseTransitions", default=None)


def micro_time(at: float) -> str:
    """Seconds since the epoch as the API's MicroTime."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


class LeaseObject(Api, frozen=True, kw_only=True):
    metadata: MetaPart
    spec: LeaseSpec = LeaseSpec()


class AttachmentSpec(Api, frozen=True, kw_only=True):
    node_name: str = ""


class Attachment(Api, frozen=True, kw_only=True):
    metadata: MetaPart = MetaPart()
    spec: AttachmentSpec = AttachmentSpec()


class VersionInfo(Api, frozen=True, kw_only=True):
    """/version, with the emulated version since 1.33 (KEP-4330)."""

    git_version: str = ""
    emulation_major: str = ""
    emulation_minor: str = ""
    min_compatibility_major: str = ""
    min_compatibility_minor: str = ""


class Anything(msgspec.Struct, frozen=True, kw_only=True):
    """An answer whose content does not matter."""
