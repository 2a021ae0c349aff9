"""Reads the versions, flags and status of static pods from their mirror pods.

The kubelet creates a mirror pod for each static pod. Installers label them differently, so a
component is recognized by its command line or its container name. All functions can raise
`Unreachable` or `KubeRefused`.
"""

import re
from collections.abc import Sequence

from msgspec import field

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.formats.host_config.units import component_of, flags_of
from pawl.core.model.commands import command
from pawl.core.model.facts.add_ons import from_instances
from pawl.core.model.facts.cluster import Installed
from pawl.core.model.facts.images import digest_of, version_of
from pawl.core.model.facts.workloads import AddOn
from pawl.core.model.kube.api_pods import ContainerPart, ContainerStatusPart, PodPart, PodStatusPart
from pawl.core.model.settings.layout import STATIC_PODS
from pawl.core.model.text import single_line

_REFERENCE = re.compile(r"\$\((\w+)\)")


class _ContainerStatus(ContainerStatusPart, frozen=True, kw_only=True):
    name: str = ""
    ready: bool = False
    image_id: str = field(name="imageID", default="")


class _Status(PodStatusPart, frozen=True, kw_only=True):
    host_ip: str = field(name="hostIP", default="")
    containers: tuple[_ContainerStatus, ...] = field(name="containerStatuses", default=())


class _Pod(PodPart, frozen=True, kw_only=True):
    status: _Status = _Status()


async def static_pods_on(client: KubeClient, node: str) -> tuple[Installed, ...]:
    """Return the etcd and control plane components that run as static pods on a node."""
    # Resource version 0 selects the API server's watch cache, which has an index by node.
    query = {"fieldSelector": f"spec.nodeName={node}", "resourceVersion": "0"}
    found = await _components(client, query)
    return tuple(_installed(c, *found[node, c]) for c in STATIC_PODS if (node, c) in found)


async def read_static_add_ons(client: KubeClient, workloads: Sequence[str]) -> list[AddOn]:
    """Return an add-on for each "NAMESPACE/Pod/NAME" in `workloads` that has a mirror pod.

    The kubelet names a mirror pod NAME-NODE, and makes the Node its owner.
    """
    found = []
    for workload in workloads:
        namespace, kind, name = workload.split("/")
        if kind != "Pod":
            continue
        instances = [
            (tuple((c.name, c.image) for c in pod.spec.containers or ()), pod.status.ready)
            for pod in await _mirror_pods(client, namespace, {})
            if (owner := pod.metadata.controller)
            and (owner.kind, pod.metadata.name) == ("Node", f"{name}-{owner.name}")
        ]
        if instances:
            found.append(from_instances(workload, instances))
    return found


async def _mirror_pods(client: KubeClient, namespace: str, query: dict[str, str]) -> list[_Pod]:
    pages = client.pages(f"/api/v1/namespaces/{namespace}/pods", _Pod, query)
    return [pod async for page in pages for pod in page if pod.metadata.is_mirror_pod]


async def _components(
    client: KubeClient, query: dict[str, str]
) -> dict[tuple[str, str], tuple[_Pod, ContainerPart]]:
    """Return the mirror pod and the container of each component, by node and component name."""
    found = {}
    for pod in await _mirror_pods(client, "kube-system", query):
        for container in pod.spec.containers or ():
            is_named = container.name in STATIC_PODS
            name = container.name if is_named else component_of(container.command_line)
            if name in STATIC_PODS and (is_named or (pod.spec.node_name, name) not in found):
                found[pod.spec.node_name, name] = pod, container
    return found


def _installed(component: str, pod: _Pod, container: ContainerPart) -> Installed:
    statuses = (s for s in pod.status.containers if s.name == container.name)
    status, version = next(statuses, _ContainerStatus()), version_of(container.image)
    flags = _flags(component, container, pod.status.host_ip)
    words = " ".join(container.command_line)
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
        grace=pod.spec.grace,
        logs=command(t"kubectl -n kube-system logs {pod.metadata.name}"),
    )


def _flags(component: str, container: ContainerPart, address: str) -> tuple[str, ...]:
    """Return a container's flags with the node's address filled in. Other environment variables
    stay unexpanded, because their values are unknown or may be secret."""
    values = {
        variable.name: address
        for variable in container.env or ()
        if address
        and variable.value_from
        and variable.value_from.field_ref.field_path in ("status.hostIP", "status.podIP")
    }
    words = [((word, 0), "") for word in container.command_line]
    return tuple(
        _REFERENCE.sub(lambda found: values.get(found[1], found[0]), use.flag)
        for use in flags_of(component, words)
    )
