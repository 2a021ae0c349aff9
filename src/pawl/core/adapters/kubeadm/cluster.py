"""Change the pods and Nodes that an upgrade affects besides kubeadm's own objects."""

from typing import Any

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.adapters.kube.port import node_path
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.facts.kubeadm_flags import SOCKET_ANNOTATION
from pawl.core.model.kube.kinds import PATHS

NAMESPACE = "kube-system"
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

    def change(found: Json) -> Json | None:
        is_done = (SOCKET_ANNOTATION in found["metadata"].get("annotations", {})) == bool(socket)
        return None if is_done else {"metadata": {"annotations": {SOCKET_ANNOTATION: socket}}}

    await client.update(node_path(node), Json, change, f"annotate node {node}", missing_ok=True)
