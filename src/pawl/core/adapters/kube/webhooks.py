"""Reads the admission webhooks that fail closed, and the state of their backends."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import EndpointSlice
from pawl.core.adapters.kube.paths import object_path, segment
from pawl.core.drain.inventory import convert
from pawl.core.drain.inventory.api_objects import (
    HookEntryPart,
    HookServicePart,
    HooksPart,
    NamespacePart,
    ServicePart,
    ServiceSpecPart,
)
from pawl.core.drain.inventory.facts import AdmissionWebhook
from pawl.core.drain.inventory.kinds import PATHS
from pawl.core.drain.inventory.webhooks import Labels, blocks_own_backend, selects
from pawl.core.model.facts.workloads import Webhook

if TYPE_CHECKING:
    from pawl.core.adapters.kube.reader import PodFact

NEEDED_TO_MOVE = (
    ("", "pods"),
    ("", "pods/binding"),
    ("", "pods/eviction"),
    ("", "nodes"),
    ("apps", "replicasets"),
    ("coordination.k8s.io", "leases"),
    ("discovery.k8s.io", "endpointslices"),
)
"""The API resources that must be writable so that a pod can be evicted and its replacement can
serve traffic from another node."""


class _Backend(NamedTuple):
    """The nodes that run a Service's ready endpoints. The Service's `spec` is read only if there
    are fewer than two such nodes."""

    nodes: tuple[str, ...] = ()
    spec: ServiceSpecPart = ServiceSpecPart()


async def read_webhooks(
    client: KubeClient, configurations: Iterable[HooksPart], pods: Sequence[PodFact]
) -> tuple[Webhook, ...]:
    """Return the webhooks that fail closed and whose backend runs in this cluster."""
    selected = [
        (hook, entry, service)
        for configuration in configurations
        for hook, entry in zip(
            convert.hooks(configuration), configuration.webhooks or (), strict=True
        )
        if hook.fails_closed and (service := entry.client_config.service)
    ]
    services = list({service for _, _, service in selected})
    found = await asyncio.gather(*(_read_backend(client, s) for s in services))
    backends = dict(zip(services, found, strict=True))
    namespaces: dict[str, Labels] = {}
    if any(not hook.namespaces.empty for hook, _, _ in selected):
        listed = await client.list_all(PATHS["Namespace"], NamespacePart, followed=True)
        namespaces = {n.metadata.name: n.metadata.labels or {} for n in listed}
    running = [p for p in pods if not p.finished]
    return tuple(
        _webhook(hook, entry, backends[service], namespaces, running)
        for hook, entry, service in sorted(selected, key=lambda w: w[0].name)
        if backends[service].spec.type != "ExternalName"
    )


def _webhook(
    hook: AdmissionWebhook,
    entry: HookEntryPart,
    backend: _Backend,
    namespaces: Mapping[str, Labels],
    pods: Sequence[PodFact],
) -> Webhook:
    namespace, selector = hook.service.partition("/")[0], backend.spec.selector
    backend_pods = [
        p
        for p in (pods if selector else ())
        if p.namespace == namespace and (selector or {}).items() <= p.labels.items()
    ]
    holds = tuple(
        resource
        for group, resource in NEEDED_TO_MOVE
        if any(rule.matches(group, resource) for rule in entry.rules or ())
    )
    # A namespaceSelector does not apply to nodes, which are cluster-scoped.
    unrestricted = hook.objects.empty and (hook.namespaces.empty or "nodes" in holds)
    evicted = not any(p.owner[0] in ("DaemonSet", "Node") for p in backend_pods)
    labels = [p.labels for p in backend_pods] or [{}]
    return Webhook(
        name=hook.name,
        service=hook.service,
        nodes=backend.nodes,
        resources=holds,
        blocks_backend=evicted and blocks_own_backend(hook, namespaces.get(namespace, {}), labels),
        in_use=unrestricted
        or any(selects(hook, namespaces.get(p.namespace, {}), p.labels) for p in pods),
    )


async def _read_backend(client: KubeClient, service: HookServicePart) -> _Backend:
    try:
        slices = await client.list_all(
            f"/apis/discovery.k8s.io/v1/namespaces/{segment(service.namespace)}/endpointslices",
            EndpointSlice,
            {"labelSelector": f"kubernetes.io/service-name={service.name}"},
        )
        ready = (e for s in slices for e in s.endpoints or () if e.conditions.ready is not False)
        nodes = tuple(sorted({e.node_name for e in ready if e.node_name}))
        if len(nodes) > 1:
            return _Backend(nodes)
        path = object_path(service.namespace, "Service", service.name)
        return _Backend(nodes, (await client.find(path, ServicePart) or ServicePart()).spec)
    except KubeRefused as error:
        if error.code in (400, 404):  # the API server does not validate the Service reference
            return _Backend()
        raise
