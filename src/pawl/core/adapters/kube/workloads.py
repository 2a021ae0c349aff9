"""Reads all workload objects from the Kubernetes API, or from the watch cache during a run.

A kind that cannot be read is reported as unavailable and does not affect the other kinds. Argo and
Flux kinds are skipped if the cluster does not serve them.
"""

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec
from msgspec.structs import replace

from pawl.core.adapters.kube.applications import endpoint_slices, endpoints_of
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.paths import segment
from pawl.core.adapters.kube.storage import read_storage
from pawl.core.adapters.kube.watch_cache import ObjectIdentity
from pawl.core.formats.workloads.collector import KIND_SCHEMAS, WorkloadCollector
from pawl.core.formats.workloads.pod_spec import disk_empty_dirs, mounts_of
from pawl.core.model.errors import PawlError
from pawl.core.model.json_input import decode_json
from pawl.core.model.kube.api_common import ApiStruct, MetaPart
from pawl.core.model.kube.api_pods import PodPart
from pawl.core.model.kube.facts import Service, Workloads
from pawl.core.model.kube.kinds import OPTIONAL, PATHS
from pawl.core.model.kube.storage import StorageItem

LARGE_KINDS = ("ReplicaSet", "Pod", "ConfigMap")
"""The Kubernetes resource kinds that are processed page by page, so that their full list is never
in memory."""
MAX_CONCURRENT_LISTS = 6
"""Limits concurrent list requests, to avoid overloading an API server during an upgrade."""


class _VolumeStats(ApiStruct, frozen=True, kw_only=True):
    name: str = ""
    used_bytes: int | None = None


class _PodStats(ApiStruct, frozen=True, kw_only=True):
    pod_ref: MetaPart = MetaPart()
    volume: tuple[_VolumeStats, ...] | None = None


class _Summary(ApiStruct, frozen=True, kw_only=True):
    """The kubelet's Summary API (k8s.io/kubelet/pkg/apis/stats/v1alpha1)."""

    pods: tuple[_PodStats, ...] | None = None


class ApiWorkloads:
    """Reads the cluster's workloads from the Kubernetes API. Implements the `WorkloadReader`
    interface."""

    def __init__(self, client: KubeClient) -> None:
        self._client = client

    async def read(self) -> Workloads:
        gatherer = await gather_workloads(self._client)
        is_draining = self._client.followed.is_watched(PATHS["PersistentVolume"])
        try:
            storage = () if is_draining else await self.read_storage()
        except PawlError as error:
            storage = ()
            gatherer.unread("storage systems", str(error))
        facts = replace(gatherer.facts(), storage=storage)
        backends = {hook.service for hook in facts.hooks if hook.fails_closed}
        services = [
            await self._with_endpoints(s) if s.key in backends else s for s in facts.services
        ]
        return replace(facts, services=tuple(services))

    async def _with_endpoints(self, service: Service) -> Service:
        """Add the ready endpoints to a Service without a selector, if they can be read."""
        if service.selector or service.external_name:
            return service
        try:
            slices = await endpoint_slices(self._client, service.namespace, service.name)
        except PawlError:  # The application health check reports unreadable EndpointSlices.
            return service
        return replace(service, endpoints=tuple(u for s in slices for u in endpoints_of(s).ready))

    async def read_storage(self) -> tuple[StorageItem, ...]:
        return await read_storage(self._client)

    async def read_volumes(self, node: str = "") -> Workloads:
        gatherer = WorkloadCollector()
        for kind in ("Node", "CSIDriver", "PersistentVolume", "PersistentVolumeClaim"):
            gatherer.add(
                kind, await self._client.list_all(PATHS[kind], KIND_SCHEMAS[kind], followed=True)
            )
        gatherer.add("Pod", await self._pods_on(node) if node else ())
        return gatherer.facts()

    async def read_empty_dirs(self, node: str) -> dict[str, int]:
        path = f"{PATHS['Node']}/{segment(node)}/proxy/stats/summary"
        summary = await self._client.get(path, _Summary)
        used = {
            (pod.pod_ref.uid, volume.name): volume.used_bytes
            for pod in summary.pods or ()
            for volume in pod.volume or ()
            if volume.used_bytes is not None
        }
        found = {}
        for pod in await self._pods_on(node):
            declared = disk_empty_dirs(pod.spec)
            # The kubelet neither creates nor reports a volume that no container mounts.
            volumes = [(pod.metadata.uid, name) for name in declared if mounts_of(pod.spec, name)]
            if declared and all(volume in used for volume in volumes):
                found[pod.metadata.uid] = sum(used[volume] for volume in volumes)
        return found

    async def _pods_on(self, node: str) -> list[PodPart]:
        selector = {"fieldSelector": f"spec.nodeName={node}"}
        return await self._client.list_all(PATHS["Pod"], PodPart, selector)


async def gather_workloads(client: KubeClient) -> WorkloadCollector:
    """List all Kubernetes resources that describe workloads (`KIND_SCHEMAS`), and add them to a
    `WorkloadCollector` in the order that it expects.

    Small kinds are listed concurrently, and large kinds page by page.
    """
    gatherer = WorkloadCollector()
    small = [k for k in KIND_SCHEMAS if k not in LARGE_KINDS]
    limit = asyncio.Semaphore(MAX_CONCURRENT_LISTS)

    async def list_kind(kind: str) -> list[Any] | PawlError:
        part = msgspec.Raw if kind in OPTIONAL else KIND_SCHEMAS[kind]
        async with limit:
            try:
                return await client.list_all(PATHS[kind], part, followed=True)
            except PawlError as error:
                return error

    lists = dict(zip(small, await asyncio.gather(*(list_kind(k) for k in small)), strict=True))
    for kind in KIND_SCHEMAS:
        if kind in LARGE_KINDS:
            try:
                async for page in client.pages(PATHS[kind], KIND_SCHEMAS[kind], followed=True):
                    gatherer.add(kind, page)
            except PawlError as error:
                _record_failure(gatherer, kind, error)
            continue
        found = lists.pop(kind)
        if isinstance(found, PawlError):
            _record_failure(gatherer, kind, found)
        else:
            gatherer.add(
                kind, _decode_custom_resources(gatherer, kind, found) if kind in OPTIONAL else found
            )
    return gatherer


def _decode_custom_resources(
    gatherer: WorkloadCollector, kind: str, items: Iterable[msgspec.Raw]
) -> Iterator[Any]:
    """Yield decoded custom resources, and record those that cannot be decoded.

    A field that the CRD schema does not constrain can contain any value that a tenant sets.
    """
    for item in items:
        try:
            yield decode_json(item, KIND_SCHEMAS[kind])
        except msgspec.ValidationError as error:
            named = decode_json(item, ObjectIdentity)
            gatherer.unread(f"{kind} {named.key}", str(error), named.metadata.namespace)


def _record_failure(gatherer: WorkloadCollector, kind: str, error: PawlError) -> None:
    if kind in OPTIONAL and isinstance(error, KubeRefused) and error.code == 404:
        return
    gatherer.unread(kind, str(error))
