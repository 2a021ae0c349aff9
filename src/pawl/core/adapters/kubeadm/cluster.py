"""Read the configuration that kubeadm needs from the Kubernetes API, and make the changes that
accompany its phases."""

from typing import Any

from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.adapters.kube.port import node_path
from pawl.core.adapters.kubeadm.commands import join_documents
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import KUBE_PROXY
from pawl.core.model.kube.api_objects import ConfigMapPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.version import Minor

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


async def config_file(client: KubeClient, version: str, node: str, endpoint: Json) -> str:
    """Return the `--config` file for `kubeadm init phase upload-config`.

    Args:
        client: The Kubernetes API.
        version: The version of kubeadm.
        node: The name of the node on which kubeadm runs.
        endpoint: The `localAPIEndpoint` of that node.

    Raises:
        StepFailed: The kubelet's ConfigMap is missing. kubeadm would replace the settings with its
            defaults.
    """
    cluster = await _config_map(client, "kubeadm-config", "ClusterConfiguration")
    kubelet = await _config_map(client, "kubelet-config", "kubelet") or await _config_map(
        client, f"kubelet-config-{Minor.parse(version)}", "kubelet"
    )
    if not kubelet:
        raise StepFailed(
            f"the ConfigMap {NAMESPACE}/kubelet-config is missing or empty, so kubeadm would reset "
            "its settings. Restore it, then run `pawl run`."
        )
    annotations = (await client.get(node_path(node), Json))["metadata"].get("annotations", {})
    own = kubeadm_config.with_init_configuration(
        kubeadm_config.for_version(cluster, version),
        localAPIEndpoint=endpoint,
        nodeRegistration={"name": node, "criSocket": annotations.get(_CRI_SOCKET, "")},
    )
    return join_documents(own, kubelet)


async def annotate_cri_socket(client: KubeClient, node: str, socket: str) -> None:
    body = {"metadata": {"annotations": {_CRI_SOCKET: socket}}}
    await client.send("PATCH", node_path(node), body, IgnoredResponse, patch=True)


async def _config_map(client: KubeClient, name: str, key: str) -> str:
    found = await client.find(object_path(NAMESPACE, "ConfigMap", name), ConfigMapPart)
    return (found.data or {}).get(key, "") if found else ""
