"""The events from Kubernetes watches, which a run uses to follow the cluster instead of
polling.

A watch starts with a full list of each kind and continues with individual changes. If it cannot
resume (410 Gone), it sends a new list that replaces all previous objects of that kind.
"""

from typing import Literal

import msgspec

from pawl.core.model.facts.workloads import ApiService
from pawl.core.model.kube.external_traffic import Exclusion
from pawl.core.ports.pod import Pod

WatchKind = Literal[
    "pods", "nodes", "budgets", "volumes", "deployments", "statefulsets", "daemonsets", "endpoints",
    "api_services", "services",
]  # fmt: skip
CONTROLLER_KINDS: dict[str, WatchKind] = {
    "Deployment": "deployments",
    "StatefulSet": "statefulsets",
    "DaemonSet": "daemonsets",
}
DRAIN_KINDS: tuple[WatchKind, ...] = ("nodes", "budgets", "volumes", "pods")
APPLICATION_KINDS: tuple[WatchKind, ...] = (
    "nodes", "pods", *CONTROLLER_KINDS.values(), "endpoints", "api_services", "services",
)  # fmt: skip
"""The kinds that the application health check watches for the whole run."""


class WatchedNode(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of a node that a drain needs.

    `cpu` (millicores), `memory` (bytes) and `pods`
    are the allocatable resources, or 0 if the node does not report them.
    """

    name: str
    ready: bool = True
    unschedulable: bool = False
    deleting: bool = False
    """Whether the node has the taint that removes it from Service load balancers."""
    exclusion: Exclusion = ""
    cpu: int = 0
    memory: int = 0
    pods: int = 0


class WatchedBudget(msgspec.Struct, frozen=True, kw_only=True):
    """The number of disruptions that a PodDisruptionBudget currently allows."""

    namespace: str
    name: str
    allowed: int


class WatchedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """A VolumeAttachment and its node."""

    name: str
    node: str


class WatchedController(msgspec.Struct, frozen=True, kw_only=True):
    """A Deployment, StatefulSet or DaemonSet, named "namespace/Kind/name".

    `is_updating` is true until its status shows that all pods match the current spec.
    """

    name: str
    desired: int
    template: int = 0
    """A checksum of the pod template."""
    is_updating: bool = False
    max_unavailable: int | None = None
    """The number of pods that a rollout may take down, or None if there is no limit."""
    ignores_exclusion: bool = False
    """See `external_traffic.ignores_exclusion`."""


class WatchedService(msgspec.Struct, frozen=True, kw_only=True):
    """A Service, named "namespace/Service/name". See `external_traffic.needs_local_endpoint`."""

    name: str
    needs_local_endpoint: bool = False


class WatchedEndpoints(msgspec.Struct, frozen=True, kw_only=True):
    """An EndpointSlice of the Service "namespace/Service/name". `ready` has the pod UID of each
    ready endpoint, or "" for an endpoint that is not a pod. `nodes` has their nodes."""

    name: str
    service: str
    ready: tuple[str, ...] = ()
    nodes: tuple[str, ...] = ()


WatchedObject = (
    Pod
    | WatchedNode
    | WatchedBudget
    | WatchedVolume
    | WatchedController
    | WatchedService
    | WatchedEndpoints
    | ApiService
)


class Listed(msgspec.Struct, frozen=True, kw_only=True):
    """A watch event with the complete list of Kubernetes objects of one kind, which replaces all
    previously known objects of that kind."""

    what: WatchKind
    items: tuple[WatchedObject, ...]


class Upserted(msgspec.Struct, frozen=True, kw_only=True):
    """A watch event that reports that a Kubernetes object was created or updated."""

    what: WatchKind
    item: WatchedObject


class Deleted(msgspec.Struct, frozen=True, kw_only=True):
    """A watch event that reports that a Kubernetes object was deleted. `item` is its last known
    state."""

    what: WatchKind
    item: WatchedObject


class WatchLost(msgspec.Struct, frozen=True, kw_only=True):
    """An event that reports that the watch of one Kubernetes resource kind was interrupted. The
    watch reconnects automatically."""

    what: WatchKind
    why: str


class WatchResumed(msgspec.Struct, frozen=True, kw_only=True):
    """An event that reports that an interrupted watch has reconnected without missing a change."""

    what: WatchKind


WatchEvent = Listed | Upserted | Deleted | WatchLost | WatchResumed
