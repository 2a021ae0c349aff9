"""Discovers the nodes, API servers and control plane endpoint of a cluster without a pawl.yaml."""

from pawl.core.adapters.kube.apiserver import advertised_api_servers
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.documents.trees import Unparsable
from pawl.core.documents.values import first_mapping
from pawl.core.model.endpoints import with_port
from pawl.core.model.facts.survey import ApiSurvey, SurveyedNode
from pawl.core.model.kube.api_objects import NodePart


async def survey(client: KubeClient) -> ApiSurvey:
    """Return the cluster's nodes, API servers and control plane endpoint.

    Raises `Unreachable` or `KubeRefused`.
    """
    nodes = await client.list_all("/api/v1/nodes", NodePart)
    servers = await advertised_api_servers(client)
    return ApiSurvey(
        nodes=tuple(surveyed_node(n) for n in nodes if not n.special_type),
        servers=tuple(with_port(*server) for server in servers),
        control_plane_endpoint=control_plane_endpoint(await ApiKube(client).kubeadm_config()),
    )


def control_plane_endpoint(kubeadm: str) -> str:
    """Return the controlPlaneEndpoint of a kubeadm ClusterConfiguration, or "" if it is not set."""
    try:
        return str(first_mapping(kubeadm.encode()).get("controlPlaneEndpoint") or "")
    except Unparsable:
        return ""


def surveyed_node(node: NodePart) -> SurveyedNode:
    labels, annotations = node.metadata.labels or {}, node.metadata.annotations or {}
    return SurveyedNode(
        name=node.metadata.name,
        address=node.address,
        control_plane=node.control_plane,
        kubelet=node.status.node_info.kubelet,
        os_image=node.status.node_info.os_image,
        marks={**annotations, **labels},
    )
