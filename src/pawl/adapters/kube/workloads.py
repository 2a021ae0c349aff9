"""All facts of the workloads, read page by page through the common endpoint, or from the watches
of a run that moves pods.

Each kind fails for itself and is then named as not read. Kinds of Argo and Flux that the cluster
does not serve are simply not there.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from typing import Any

import msgspec

from pawl.adapters.kube.client import KubeClient, KubeRefused
from pawl.adapters.kube.followed import Named
from pawl.model.errors import PawlError
from pawl.workloads.facts import Workloads
from pawl.workloads.gather import PARTS, Gatherer
from pawl.workloads.kinds import OPTIONAL, PATHS

LARGE = ("ReplicaSet", "Pod", "ConfigMap")
"""Kinds that are never held whole: their pages become facts one by one."""
TOGETHER = 6
"""Lists read at the same time; an API server in mid-upgrade is not flooded."""


class ApiWorkloads:
    """`WorkloadReader` over the API."""

    def __init__(self, client: KubeClient) -> None:
        self._client = client

    async def read(self) -> Workloads:
        return (await gather_workloads(self._client)).facts()


async def gather_workloads(client: KubeClient) -> Gatherer:
    """Everything of `PARTS`, in the gatherer's order: small kinds together, large ones page by
    page."""
    gatherer = Gatherer()
    small = [k for k in PARTS if k not in LARGE]
    limit = asyncio.Semaphore(TOGETHER)

    async def one(kind: str) -> list[Any] | PawlError:
        part = msgspec.Raw if kind in OPTIONAL else PARTS[kind]
        async with limit:
            try:
                return await client.every(PATHS[kind], part, followed=True)
            except PawlError as error:
                return error

    read = dict(zip(small, await asyncio.gather(*(one(k) for k in small)), strict=True))
    for kind in PARTS:
        if kind in LARGE:
            try:
                async for page in client.pages(PATHS[kind], PARTS[kind], followed=True):
                    gatherer.add(kind, page)
            except PawlError as error:
                _unread(gatherer, kind, error)
            continue
        found = read.pop(kind)
        if isinstance(found, PawlError):
            _unread(gatherer, kind, found)
        else:
            gatherer.add(kind, _decoded(gatherer, kind, found) if kind in OPTIONAL else found)
    return gatherer


def _decoded(gatherer: Gatherer, kind: str, items: Iterable[msgspec.Raw]) -> Iterator[Any]:
    """Yield custom resources, and note those that cannot be read: where a schema leaves a field
    open, it holds whatever a tenant likes."""
    for item in items:
        try:
            yield msgspec.json.decode(item, type=PARTS[kind])
        except msgspec.ValidationError as error:
            named = msgspec.json.decode(item, type=Named)
            gatherer.unread(f"{kind} {named.key}", str(error), named.metadata.namespace)


def _unread(gatherer: Gatherer, kind: str, error: PawlError) -> None:
    if kind in OPTIONAL and isinstance(error, KubeRefused) and error.code == 404:
        return
    gatherer.unread(kind, str(error))
