"""Reads the versions, flags and status of a node's static pods from their mirror pods.

The kubelet creates a mirror pod for each static pod. Installers label them differently, so a
component is recognized by its command line or its container name.
"""

from __future__ import annotations

import re

from msgspec import field

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.formats.host_config.units import component_of, flags_of
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.facts.images import digest_of, version_of
from pawl.core.model.kube.api_common import ApiStruct, MetaPart
from pawl.core.model.settings.layout import STATIC_PODS
from pawl.core.model.text import single_line

PODS = "/api/v1/namespaces/kube-system/pods"
MIRROR = "kubernetes.io/config.mirror"
_REFERENCE = re.compile(r"\$\((\w+)\)")


class _FieldRef(ApiStruct, frozen=True):
    field_path: str = ""


class _ValueSource(ApiStruct, frozen=True):
    field_ref: _FieldRef = _FieldRef()


class _Variable(ApiStruct, frozen=True):
    name: str = ""
    value_from: _ValueSource = _ValueSource()


class _Container(ApiStruct, frozen=True):
    name: str = ""
    image: str = ""
    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    env: tuple[_Variable, ...] = ()


class _Spec(ApiStruct, frozen=True):
    node_name: str = ""
    containers: tuple[_Container, ...] = ()
    termination_grace_period_seconds: float | None = None


class _ContainerStatus(ApiStruct, frozen=True):
    name: str = ""
    ready: bool = False
    restart_count: int = 0
    image_id: str = field(name="imageID", default="")


class _Status(ApiStruct, frozen=True):
    host_ip: str = field(name="hostIP", default="")
    container_statuses: tuple[_ContainerStatus, ...] = ()


class _Pod(ApiStruct, frozen=True):
    metadata: MetaPart = MetaPart()
    spec: _Spec = _Spec()
    status: _Status = _Status()


class _PodList(ApiStruct, frozen=True):
    items: tuple[_Pod, ...] | None = None


async def static_pods_on(client: KubeClient, node: str) -> tuple[Installed, ...]:
    """Return the etcd and control plane components that run as static pods on a node.

    Raises `Unreachable` or `KubeRefused`.
    """
    # Resource version 0 selects the API server's watch cache, which has an index by node.
    query = {"fieldSelector": f"spec.nodeName={node}", "resourceVersion": "0"}
    found: dict[str, Installed] = {}
    for pod in (await client.get(PODS, _PodList, query)).items or ():
        if pod.spec.node_name != node or MIRROR not in (pod.metadata.annotations or {}):
            continue
        for container in pod.spec.containers:
            name = container.name
            if name not in STATIC_PODS:
                name = component_of((*container.command, *container.args))
            if name in STATIC_PODS and (name not in found or name == container.name):
                found[name] = _installed(name, pod, container)
    return tuple(found[name] for name in STATIC_PODS if name in found)


def _installed(component: str, pod: _Pod, container: _Container) -> Installed:
    statuses = (s for s in pod.status.container_statuses if s.name == container.name)
    status, version = next(statuses, _ContainerStatus()), version_of(container.image)
    flags = _flags(component, container, pod.status.host_ip)
    words = " ".join((*container.command, *container.args))
    return Installed(
        component=component,
        running_version=version,
        selected_version=version,
        flags=tuple(flag for flag in flags if not _REFERENCE.search(flag)),
        has_unknown_flags=" $" in words or any("$" in flag for flag in flags),
        image_id="" if digest_of(container.image) else single_line(status.image_id),
        state="up" if status.ready else "starting",
        restarts=status.restart_count,
        pod=True,
        grace=pod.spec.termination_grace_period_seconds,
        logs=f"kubectl -n kube-system logs {pod.metadata.name}",
    )


def _flags(component: str, container: _Container, address: str) -> tuple[str, ...]:
    """Return a container's flags with the node's address filled in. Other environment variables
    stay unexpanded, because their values are unknown or may be secret."""
    values = {
        variable.name: address
        for variable in container.env
        if address and variable.value_from.field_ref.field_path in ("status.hostIP", "status.podIP")
    }
    words = [((word, 0), "") for word in (*container.command, *container.args)]
    return tuple(
        _REFERENCE.sub(lambda found: values.get(found[1], found[0]), use.flag)
        for use in flags_of(component, words)
    )
