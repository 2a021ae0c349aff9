"""Change the pods and Nodes that an upgrade affects besides kubeadm's own objects."""

from typing import Any

from pawl.core.adapters.kube.client import CONFLICT_ATTEMPTS, KubeClient
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.adapters.kube.port import node_path
from pawl.core.model.errors import Temporary
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.kube.kinds import PATHS

NAMESPACE = "kube-system"
_CRI_SOCKET = "kubeadm.alpha.kubernetes.io/cri-socket"
_UNBALANCED_NODES = (
    "node-role.kubernetes.io/control-plane,node.kubernetes.io/exclude-from-external-load-balancers"
)
Json = dict[str, Any]


async def replace_control_plane_proxies(client: KubeClient) -> None:
    """Delete the old kube-proxy pods of control plane nodes that serve no load balancer traffic.

    The DaemonSet replaces them all at once, and then continues with one node at a time.
    """
    owner = await client.get(object_path(*KUBE_PROXY.split("/")), Json)
    annotations = owner["metadata"].get("annotations", {})
    if not (generation := annotations.get("deprecated.daemonset.template.generation")):
        return
    for node in await client.list_all(PATHS["Node"], Json, {"labelSelector": _UNBALANCED_NODES}):
        selectors = {
            "labelSelector": f"k8s-app=kube-proxy,pod-template-generation!={generation}",
            "fieldSelector": f"spec.nodeName={node['metadata']['name']}",
        }
        for pod in await client.list_all(namespaced_path(NAMESPACE, "Pod"), Json, selectors):
            path = object_path(NAMESPACE, "Pod", pod["metadata"]["name"])
            await client.done("DELETE", path, None, 404)


async def annotate_cri_socket(client: KubeClient, node: str, socket: str | None) -> None:
    """Add the CRI socket annotation to a Node that lacks it, or remove it if `socket` is None."""
    for _ in range(CONFLICT_ATTEMPTS):  # The kubelet can update the status in between.
        found = await client.find(node_path(node), Json)
        if not found or (_CRI_SOCKET in found["metadata"].get("annotations", {})) == bool(socket):
            return
        version = found["metadata"]["resourceVersion"]
        body = {"metadata": {"resourceVersion": version, "annotations": {_CRI_SOCKET: socket}}}
        if await client.done("PATCH", node_path(node), body, 409, patch=True):
            return
    raise Temporary(f"node {node} has changed since it was read.", delay=1.0)
