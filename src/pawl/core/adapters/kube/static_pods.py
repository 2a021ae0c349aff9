"""Reads the control plane components of a kubeadm cluster from their mirror pods in the API."""

from __future__ import annotations

import msgspec

from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller, EtcdMember
from pawl.core.model.facts.images import version_of
from pawl.core.model.kube.api_common import BriefMeta
from pawl.core.model.kube.api_pods import ReadyPart

PODS = "/api/v1/namespaces/kube-system/pods"
LABEL = "tier=control-plane"
"""The label of kubeadm's static pods, whose `component` label holds the component name
(cmd/kubeadm/app/util/staticpod)."""


class _Container(msgspec.Struct, frozen=True):
    image: str = ""


class _Spec(msgspec.Struct, frozen=True, rename="camel"):
    node_name: str = ""
    containers: tuple[_Container, ...] = ()


class _Mirror(msgspec.Struct, frozen=True, kw_only=True):
    metadata: BriefMeta
    spec: _Spec = _Spec()
    status: ReadyPart = ReadyPart()


async def with_static_pods(client: KubeClient, state: ClusterState) -> ClusterState:
    """Return `state` with the etcd members, API servers and controllers found as mirror pods.

    The state is unchanged if no API server has a mirror pod. Raises `Unreachable` or `KubeRefused`.
    """
    members: list[EtcdMember] = []
    servers: list[ApiServer] = []
    controllers: list[Controller] = []
    for pod in await client.list_all(PODS, _Mirror, {"labelSelector": LABEL}):
        node, ready = pod.spec.node_name, pod.status.ready
        version = version_of(pod.spec.containers[0].image) if pod.spec.containers else ""
        match (pod.metadata.labels or {}).get("component", ""):
            case "etcd":
                members.append(
                    EtcdMember(
                        name=node,
                        host=node,
                        member_id="",
                        client_url="",
                        version=version or None,
                        healthy=ready,
                    )
                )
            case "kube-apiserver":
                servers.append(ApiServer(host=node, url="", version=version or None, ready=ready))
            case ("kube-controller-manager" | "kube-scheduler") as component:
                controllers.append(
                    Controller(
                        component=component, host=node, version=version or None, healthy=ready
                    )
                )
    if not servers:
        return state
    return msgspec.structs.replace(
        state, members=tuple(members), api_servers=tuple(servers), controllers=tuple(controllers)
    )
