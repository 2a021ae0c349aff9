"""What the API tells of a cluster that no pawl.yaml describes yet: nodes, API servers, kubeadm."""

from __future__ import annotations

import yaml

from pawl.adapters.kube.apiserver import announced
from pawl.adapters.kube.client import KubeClient
from pawl.adapters.kube.port import ApiKube
from pawl.model.endpoints import is_host, with_port
from pawl.model.facts.survey import ApiSeen, NodeSeen
from pawl.workloads.objects import NodePart


async def survey(client: KubeClient) -> ApiSeen:
    """Return what the API tells. Raises `Unreachable` or `KubeRefused`."""
    nodes = await client.every("/api/v1/nodes", NodePart)
    servers = await announced(client)
    return ApiSeen(
        nodes=tuple(_node(n) for n in nodes if not n.apart),
        servers=tuple(with_port(*server) for server in servers),
        common=common_endpoint(await ApiKube(client).kubeadm_config()),
    )


def common_endpoint(kubeadm: str) -> str:
    """Return controlPlaneEndpoint of a ClusterConfiguration, "" where it has none."""
    try:
        document = yaml.safe_load(kubeadm)
    except (yaml.YAMLError, ValueError, RecursionError):  # no day there is, or too deep
        return ""
    return str(document.get("controlPlaneEndpoint") or "") if isinstance(document, dict) else ""


def _node(node: NodePart) -> NodeSeen:
    told = reversed(node.status.addresses or ())  # by its kubelet; the API takes any text
    by_type = {a.type: a.address for a in told if is_host(a.address)}
    labels, annotations = node.metadata.labels or {}, node.metadata.annotations or {}
    return NodeSeen(
        name=node.metadata.name,
        address=by_type.get("InternalIP") or by_type.get("ExternalIP") or node.metadata.name,
        control_plane=node.control_plane,
        kubelet=node.status.node_info.kubelet,
        os_image=node.status.node_info.os_image,
        marks={**annotations, **labels},
    )
