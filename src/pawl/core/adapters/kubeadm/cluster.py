"""Read the configuration that kubeadm needs from the Kubernetes API, and restore the add-on
settings that kubeadm overwrites."""

from __future__ import annotations

from typing import Any

import msgspec

from pawl.core.adapters.kube import kubeadm_config
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import IgnoredResponse
from pawl.core.adapters.kube.paths import namespaced_path, object_path
from pawl.core.adapters.kube.port import node_path
from pawl.core.adapters.kubeadm.commands import PATCHES, takes_patches
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts.add_ons import KUBE_PROXY, KUBEADM_ADD_ONS, KubeadmName
from pawl.core.model.kube.api_objects import ConfigMapPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.version import Minor
from pawl.core.ports.hosts import KubeadmPart

NAMESPACE = "kube-system"
CLUSTER_ADMINS = "kubeadm:cluster-admins"
MIN_READY_SECONDS = 10
"""The minReadySeconds that pawl sets for kube-proxy's rolling update. kube-proxy has no readiness
probe. Without this delay, the next pod would be replaced before a load balancer that checks port
10256 has found the previous node healthy again."""
_POD_FIELDS = ("affinity", "nodeSelector", "tolerations", "topologySpreadConstraints")
_CRI_SOCKET = "kubeadm.alpha.kubernetes.io/cri-socket"
_RESOURCES = "containers/0/resources"
_KUBECONFIG = "kubeconfig.conf"
_PATHS = {name: object_path(*workload.split("/")) for workload, name in KUBEADM_ADD_ONS.items()}
_UNBALANCED_NODES = (
    "node-role.kubernetes.io/control-plane,node.kubernetes.io/exclude-from-external-load-balancers"
)
Json = dict[str, Any]


class AddOnSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of an add-on that kubeadm resets (kubernetes/kubeadm#3033).

    Attributes:
        pod: Values by their path below the pod spec. None means that the field is not set.
        min_ready_seconds: The workload's minReadySeconds.
        kubeconfig: kube-proxy's kubeconfig, which kubespray points at a node-local proxy.
    """

    pod: dict[str, Any]
    min_ready_seconds: int = 0
    kubeconfig: str = ""


async def read_settings(client: KubeClient, add_on: KubeadmName) -> AddOnSettings:
    """Return the current settings of CoreDNS or kube-proxy that a kubeadm upgrade would reset."""
    spec = (await client.get(_PATHS[add_on], Json))["spec"]
    pod = spec["template"]["spec"]
    fields = {name: pod.get(name) for name in _POD_FIELDS}
    return AddOnSettings(
        pod={**fields, _RESOURCES: pod["containers"][0].get("resources")},
        min_ready_seconds=spec.get("minReadySeconds", 0),
        kubeconfig=await _config_map(client, add_on, _KUBECONFIG),
    )


async def restore_settings(client: KubeClient, add_on: KubeadmName, saved: AddOnSettings) -> None:
    """Restore the CoreDNS or kube-proxy settings that kubeadm has reset. For kube-proxy, also raise
    minReadySeconds to slow down its rolling update."""
    if saved.kubeconfig:
        path, body = object_path(NAMESPACE, "ConfigMap", add_on), {_KUBECONFIG: saved.kubeconfig}
        await client.send("PATCH", path, {"data": body}, IgnoredResponse, patch=True)
    workload = await client.get(_PATHS[add_on], Json)
    pod = workload["spec"]["template"]["spec"]
    pod.update({name: saved.pod[name] for name in _POD_FIELDS})
    pod["containers"][0]["resources"] = saved.pod[_RESOURCES]
    minimum = MIN_READY_SECONDS if add_on == KUBEADM_ADD_ONS[KUBE_PROXY] else 0
    workload["spec"]["minReadySeconds"] = max(saved.min_ready_seconds, minimum)
    # Update unconditionally, as kubeadm does: the rollout changes the status all the time.
    del workload["metadata"]["resourceVersion"]
    await client.send("PUT", _PATHS[add_on], workload, IgnoredResponse)


async def replace_control_plane_proxies(client: KubeClient) -> None:
    """Delete the old kube-proxy pods of control plane nodes that serve no load balancer traffic.

    The DaemonSet replaces them all at once, and then continues with one node at a time.
    """
    annotations = (await client.get(_PATHS["kube-proxy"], Json))["metadata"].get("annotations", {})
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


async def config_file(
    client: KubeClient, part: KubeadmPart, version: str, node: str, endpoint: Json
) -> str:
    """Return the `--config` file for a phase of `kubeadm init`, from the cluster's ConfigMaps.

    Args:
        client: The Kubernetes API.
        part: What kubeadm will write.
        version: The version of kubeadm.
        node: The name of the node on which kubeadm runs.
        endpoint: The `localAPIEndpoint` of that node.

    Raises:
        StepFailed: The ConfigMap that kubeadm will overwrite is missing. kubeadm would replace the
            settings with its defaults.
    """
    cluster = await _config_map(client, "kubeadm-config", "ClusterConfiguration")
    proxy = await _config_map(client, "kube-proxy", "config.conf")
    kubelet = await _config_map(client, "kubelet-config", "kubelet") or await _config_map(
        client, f"kubelet-config-{Minor.parse(version)}", "kubelet"
    )
    if (part == "apply" and not kubelet) or (part == "kube-proxy" and not proxy):
        name = "kubelet-config" if part == "apply" else part
        raise StepFailed(
            f"the ConfigMap {NAMESPACE}/{name} is missing or empty, so kubeadm would reset its "
            "settings. Restore it, then run `pawl run`."
        )
    annotations = (await client.get(node_path(node), Json))["metadata"].get("annotations", {})
    socket = annotations.get(_CRI_SOCKET, "")
    fields: Json = {
        "localAPIEndpoint": endpoint,
        "nodeRegistration": {"name": node, "criSocket": socket},
    }
    if part == "coredns" and takes_patches(part, version):
        fields["patches"] = {"directory": PATCHES}
    own = kubeadm_config.with_init_configuration(
        kubeadm_config.for_version(cluster, version), **fields
    )
    documents = (text.strip().removeprefix("---") for text in (own, kubelet, proxy) if text)
    return "\n---\n".join(documents) + "\n"


async def annotate_cri_socket(client: KubeClient, node: str, socket: str) -> None:
    body = {"metadata": {"annotations": {_CRI_SOCKET: socket}}}
    await client.send("PATCH", node_path(node), body, IgnoredResponse, patch=True)


async def bind_cluster_admins(client: KubeClient) -> None:
    """Create the ClusterRoleBinding that `kubeadm upgrade apply` 1.29 creates, if it is missing."""
    rbac = "rbac.authorization.k8s.io"
    binding = {
        "metadata": {"name": CLUSTER_ADMINS},
        "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"apiGroup": rbac, "kind": "Group", "name": CLUSTER_ADMINS}],
    }
    await client.done("POST", PATHS["ClusterRoleBinding"], binding, 409)


async def _config_map(client: KubeClient, name: str, key: str) -> str:
    found = await client.find(object_path(NAMESPACE, "ConfigMap", name), ConfigMapPart)
    return (found.data or {}).get(key, "") if found else ""
