"""Reads the destinations in the cluster's objects, the kubeconfig and DNS."""

import asyncio
from collections.abc import Collection
from typing import Any

import anyio

from pawl.core.adapters.deadlines import CONNECT_SECONDS
from pawl.core.adapters.etcd.endpoints import resolve_name
from pawl.core.adapters.kube.applications import ENDPOINT_SLICES
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.model.endpoints import is_ip
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.destinations import Destinations, hosts_in, hosts_in_object
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.kube.kinds import PATHS

_KINDS = (
    "ConfigMap",
    "Deployment",
    "DaemonSet",
    "StatefulSet",
    "CronJob",
    "Service",
    "PersistentVolume",
    "StorageClass",
    "ValidatingWebhookConfiguration",
    "MutatingWebhookConfiguration",
)
_PATHS = {kind: PATHS[kind] for kind in _KINDS} | {"EndpointSlice": ENDPOINT_SLICES}
_WITH_API_NAMES = (
    "the kubeconfig",
    "ConfigMap kube-system/kubeadm-config",
    "ConfigMap kube-public/cluster-info",
)
REUSE_FACTOR = 20
"""A result is reused for this multiple of the time that it took to read. Each deletion in a small
cluster thus reads again, while a large cluster spends at most 5% of a run on these lists."""


class DestinationReader:
    def __init__(self, client: KubeClient) -> None:
        self._client, self._lock = client, asyncio.Lock()
        self._objects, self._expires = Destinations(), float("-inf")

    async def read(self, names: Collection[str], *, has_api: bool) -> Destinations:
        """Implement `Kube.destinations`."""
        objects = await self._recent_objects() if has_api else Destinations()
        uses = {"the kubeconfig": hosts_in(self._client.login.context.cluster.server)}
        uses |= objects.uses
        wanted = {*names, *(name for key in _WITH_API_NAMES for name in uses.get(key, ()))}

        async def resolve(name: str) -> None:
            with anyio.move_on_after(CONNECT_SECONDS):  # Only a proxy may know the name.
                uses[f"DNS name {name}"] = frozenset(await resolve_name(name))

        await asyncio.gather(*(resolve(name) for name in wanted if not is_ip(name)))
        return Destinations(uses=uses, node_addresses=objects.node_addresses, unread=objects.unread)

    async def _recent_objects(self) -> Destinations:
        async with self._lock:
            if (began := anyio.current_time()) >= self._expires:
                self._objects = await self._read_objects()
                now = anyio.current_time()
                self._expires = now + (0 if self._objects.unread else REUSE_FACTOR * (now - began))
            return self._objects

    async def _read_objects(self) -> Destinations:
        uses: dict[str, frozenset[str]] = {}
        addresses: dict[str, tuple[str, ...]] = {}
        errors = []
        for kind, path in _PATHS.items():
            try:
                async for page, _ in self._client.paginate(path, dict[str, Any], scan=True):
                    for item in page.items or ():
                        uses.update(hosts_in_object(kind, item))
                        await anyio.lowlevel.checkpoint()  # The Lease must be renewed meanwhile.
            except PawlError as error:
                errors.append(str(error))
        try:
            for node in await self._client.list_all(PATHS["Node"], NodePart, followed=True):
                addresses[node.metadata.name] = tuple(
                    a.address for a in node.status.addresses or ()
                )
        except PawlError as error:
            errors.append(str(error))
        return Destinations(uses=uses, node_addresses=addresses, unread=next(iter(errors), ""))
