"""Finds the cluster's CoreDNS Service, pods, image and domain."""

import re
from ipaddress import ip_address
from typing import NamedTuple

from msgspec import field

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import StepFailed
from pawl.core.model.kube.api_common import ApiObject, ApiStruct, NameRef
from pawl.core.model.kube.api_objects import ConfigMapPart
from pawl.core.model.kube.api_pods import PodSpecPart, ReadyPart

NAMESPACE = "kube-system"
DNS_PORT = 53
_LABELS = {"labelSelector": "k8s-app in (kube-dns,coredns)"}
"""Selects the DNS Service of kubeadm, Kubespray and the CoreDNS Helm chart."""
_DOMAIN = re.compile(r"^[ \t]*kubernetes[ \t]+([a-z0-9][a-z0-9.-]{0,200})\s", re.MULTILINE)


class _Port(ApiStruct, frozen=True, kw_only=True):
    port: int = 0
    target_port: int | str = DNS_PORT


class _ServiceSpec(ApiStruct, frozen=True, kw_only=True):
    address: str = field(name="clusterIP", default="None")
    selector: dict[str, str] | None = None
    ports: tuple[_Port, ...] = ()


class Service(ApiStruct, frozen=True, kw_only=True):
    spec: _ServiceSpec = _ServiceSpec()


class _PodSpec(PodSpecPart, frozen=True, kw_only=True):
    image_pull_secrets: tuple[NameRef, ...] = ()


class _PodStatus(ReadyPart, frozen=True, kw_only=True):
    address: str = field(name="podIP", default="")


class _Pod(ApiObject, frozen=True, kw_only=True):
    spec: _PodSpec = _PodSpec()
    status: _PodStatus = _PodStatus()


class ClusterDns(NamedTuple):
    """The cluster's DNS. `service` is an "IP:port", and `pods` has the "IP:port" of one Ready pod
    by node name. `selector` and `target_port` are those of the Service."""

    service: str
    selector: dict[str, str]
    target_port: int | str
    pods: dict[str, str]
    image: str
    pull_secrets: tuple[str, ...]
    domain: str


async def find_cluster_dns(client: KubeClient) -> ClusterDns:
    """Return the cluster's DNS. Raises `StepFailed` if no CoreDNS pod is Ready."""
    for service in await client.list_all(namespaced_path(NAMESPACE, "Service"), Service, _LABELS):
        spec = service.spec
        target = next((p.target_port for p in spec.ports if p.port == DNS_PORT), None)
        if not target or not spec.selector or spec.address == "None":
            continue
        selector = {"labelSelector": ",".join(f"{k}={v}" for k, v in spec.selector.items())}
        pods = await client.list_all(namespaced_path(NAMESPACE, "Pod"), _Pod, selector)
        ready = [p for p in pods if p.status.ready and not p.metadata.deleted and _image(p)]
        if not ready:
            continue
        port = target if isinstance(target, int) else DNS_PORT
        return ClusterDns(
            service=socket_address(spec.address),
            selector=spec.selector,
            target_port=target,
            pods={p.spec.node_name: socket_address(p.status.address, port) for p in ready},
            image=_image(ready[0]),
            pull_secrets=tuple(secret.name for secret in ready[0].spec.image_pull_secrets),
            domain=await _read_domain(client, ready[0]),
        )
    raise StepFailed(f"{NAMESPACE} has no DNS Service with a Ready CoreDNS pod")


def socket_address(address: str, port: int = DNS_PORT) -> str:
    """Return "IP:port". Raises `StepFailed` if `address` is not an IP address."""
    try:
        return with_port(str(ip_address(address.partition("%")[0])), port)
    except ValueError as error:
        raise StepFailed("a DNS pod or Service has no valid IP address") from error


def _image(pod: _Pod) -> str:
    """Return the pod's CoreDNS image, or "". A kubelet can create mirror pods with any labels, so
    their images must not run on other nodes."""
    if pod.metadata.is_mirror_pod:
        return ""
    return next((c.image for c in pod.spec.containers or () if "coredns" in c.name + c.image), "")


async def _read_domain(client: KubeClient, pod: _Pod) -> str:
    """Return the first zone of the `kubernetes` plugin in the pod's Corefile, or the default."""
    for name in (v.config_map.name for v in pod.spec.volumes or () if v.config_map):
        found = await client.find(object_path(NAMESPACE, "ConfigMap", name), ConfigMapPart, 403)
        if found and (zone := _DOMAIN.search((found.data or {}).get("Corefile", ""))):
            return zone[1]
    return "cluster.local"
