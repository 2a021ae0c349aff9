"""Reads the flags and configuration of kube-proxy DaemonSets.

kubeadm deploys kube-proxy as a DaemonSet with its configuration in a ConfigMap
(cmd/kubeadm/app/phases/addons/proxy/manifests.go). Only kube-system is searched, because otherwise
any tenant could block an upgrade with a binary named kube-proxy.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from pawl.check.adapters.manifests.streams import documents_in
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.paths import object_path
from pawl.core.formats.host_config.documents import document
from pawl.core.formats.host_config.static_pod import components
from pawl.core.formats.yaml_node import Node, from_python, nodes_at, size_limit_error
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import Document, HostUse
from pawl.core.model.kube.api_common import BriefMeta
from pawl.core.model.kube.api_objects import ConfigMapPart
from pawl.core.model.kube.kinds import PATHS

PROXY, NAMESPACE = "kube-proxy", "kube-system"
_NAME = re.compile(r"[a-z0-9][a-z0-9.-]{0,252}")
"""A valid ConfigMap name. Volumes can reference any string, which becomes part of an API path."""


class _Spec(msgspec.Struct):
    template: dict[str, Any] = {}


class _DaemonSet(msgspec.Struct):
    metadata: BriefMeta
    spec: _Spec = msgspec.field(default_factory=_Spec)


async def proxies(client: KubeClient) -> tuple[HostUse, ...] | None:
    """Return the flags and configuration of each kube-proxy DaemonSet, or None on an API error."""
    try:
        pods = {
            each.metadata.name: from_python(each.spec.template, 0)
            for each in await client.list_all(PATHS["DaemonSet"], _DaemonSet)
            if each.metadata.namespace == NAMESPACE
        }
        pods = {
            name: pod
            for name, pod in pods.items()
            if name == PROXY or any(c.name == PROXY for c in components(pod, ""))
        }
        texts = {}
        for name in {name for pod in pods.values() for name in _config_maps(pod)}:
            path = object_path(NAMESPACE, "ConfigMap", name)
            texts[name] = (await client.find(path, ConfigMapPart) or ConfigMapPart()).data or {}
    except PawlError:
        return None
    return tuple(_use(name, pod, texts) for name, pod in pods.items())


def _use(name: str, pod: Node, texts: Mapping[str, Mapping[str, str]]) -> HostUse:
    where = f"DaemonSet {NAMESPACE}/{name}"
    found = [c for c in components(pod, "spec.template") if c.name == PROXY]
    flags = tuple(flag for c in found for flag in c.flags)
    documents = tuple(_configurations(pod, texts))
    known = found and (documents or all(flag.name != "config" for flag in flags))
    return HostUse(
        host=where,
        flags=flags,
        documents=documents,
        variables=tuple(variable for c in found for variable in c.variables),
        unread=() if known else (Unread(source=where, why="its configuration was not found"),),
    )


def _config_maps(pod: Node) -> list[str]:
    names = (node.text() for node in nodes_at(pod, "spec.volumes[].configMap.name"))
    return [name for name in names if _NAME.fullmatch(name)]


def _configurations(pod: Node, texts: Mapping[str, Mapping[str, str]]) -> Iterator[Document]:
    for name in _config_maps(pod):
        for key, text in texts[name].items():
            for node in documents_in(Node(text, 1)):
                if node.text("kind") == "KubeProxyConfiguration" and not size_limit_error(node):
                    yield document(node, PROXY, "config", f"{name}/{key}")
