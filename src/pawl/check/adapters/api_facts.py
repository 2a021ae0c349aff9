"""Reads the cluster facts that are needed to evaluate specific Kubernetes release notes.

The facts are the RBAC subjects that can read kubelet logs, whether Dynamic Resource Allocation is
in use, the kube-proxy configuration, and the users of legacy features. A fact is None if it could
not be read.
"""

import asyncio

import msgspec

from pawl.check.adapters.inventory.objects import BindingObject, RoleObject
from pawl.check.adapters.kube_proxy import proxies
from pawl.check.adapters.legacy_features import legacy_features
from pawl.check.adapters.manifests.streams import documents_in
from pawl.check.changelog.facts import ApiFacts
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import ApiGroup, ScanPage
from pawl.core.adapters.kube.paths import object_path
from pawl.core.formats.host_config.documents import document
from pawl.core.formats.yaml_node import Node, size_limit_error
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.facts.host_config import HostUse
from pawl.core.model.kube.api_objects import ConfigMapPart
from pawl.core.model.kube.kinds import PATHS

_DEVICES = "/apis/resource.k8s.io"
_LOGS = ("nodes/log", "nodes/*", "*/log", "*")


def _is_controller_binding(binding: BindingObject) -> bool:
    """Return whether a role binding is a built-in default for a kube-controller-manager
    controller."""
    label = (binding.metadata.labels or {}).get("kubernetes.io/bootstrapping", "")
    return label == "rbac-defaults" and binding.metadata.name.startswith("system:controller:")


async def api_facts(client: KubeClient) -> ApiFacts:
    """Read the kubelet log permissions, Dynamic Resource Allocation use and kube-proxy settings."""
    readers, devices, daemons = await asyncio.gather(
        _log_readers(client), _uses_dynamic_resources(client), proxies(client)
    )
    return ApiFacts(
        log_readers=readers,
        dynamic_resources=devices,
        proxies=daemons,
        legacy_features=await legacy_features(client),
        kubelet_config=await _kubelet_config(client),
    )


async def _kubelet_config(client: KubeClient) -> HostUse:
    path = object_path("kube-system", "ConfigMap", "kubelet-config")
    where = "ConfigMap kube-system/kubelet-config"
    try:
        data = (await client.find(path, ConfigMapPart) or ConfigMapPart()).data or {}
    except PawlError as error:
        return HostUse(host=where, unread=(Unread(source="kubelet settings", why=str(error)),))
    nodes = (n for n in documents_in(Node(data.get("kubelet", ""), 1)) if not size_limit_error(n))
    documents = tuple(document(node, "kubelet", "config", "kubelet") for node in nodes)
    return HostUse(host=where, documents=documents)


async def _log_readers(client: KubeClient) -> tuple[str, ...] | None:
    try:
        roles, bindings = await asyncio.gather(
            client.list_all(PATHS["ClusterRole"], RoleObject),
            client.list_all(PATHS["ClusterRoleBinding"], BindingObject),
        )
    except PawlError:
        return None
    granting_roles = {
        role.metadata.name
        for role in roles
        for rule in role.rules or ()
        if {"get", "*"} & set(rule.verbs)
        and {"", "*"} & set(rule.groups)
        and set(_LOGS) & set(rule.resources)
    }
    found = {
        f"{s.kind} {s.namespace}/{s.name}" if s.namespace else f"{s.kind} {s.name}"
        for binding in bindings
        if binding.role_ref.name in granting_roles and not _is_controller_binding(binding)
        for s in binding.subjects or ()
    }
    return tuple(sorted(found))


async def _uses_dynamic_resources(client: KubeClient) -> bool | None:
    try:
        group = await client.get(_DEVICES, ApiGroup)
        for resource in ("deviceclasses", "resourceslices"):
            path = f"{_DEVICES}/{group.preferred_version.version}/{resource}"
            if (await client.get(path, ScanPage[msgspec.Raw], {"limit": "1"})).items:
                return True
        return False
    except KubeRefused as refused:
        return False if refused.code == 404 else None
    except PawlError:
        return None
