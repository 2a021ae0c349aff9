"""Reads all workload objects from the Kubernetes API, or from the watch cache during a run.

A kind that cannot be read is reported as unavailable and does not affect the other kinds. Argo and
Flux kinds are skipped if the cluster does not serve them.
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
"""Kinds that are processed page by page, so that their full list is never in memory."""
TOGETHER = 6
"""Limits concurrent list requests, to avoid overloading an API server during an upgrade."""


class ApiWorkloads:
    """Implements `WorkloadReader` with the Kubernetes API."""

    def __init__(self, client: KubeClient) -> None:
        self._client = client

    async def read(self) -> Workloads:
        return (await gather_workloads(self._client)).facts()


async def gather_workloads(client: KubeClient) -> Gatherer:
    """Read every kind in `PARTS` into a `Gatherer`, in the order that it expects.

    Small kinds are listed concurrently, and large kinds page by page.
    """
    gatherer = Gatherer()
    small = [k for k in PARTS if k not in LARGE]
    limit = asyncio.Semaphore(TOGETHER)

    async def list_kind(kind: str) -> list[Any] | PawlError:
        part = msgspec.Raw if kind in OPTIONAL else PARTS[kind]
        async with limit:
            try:
                return await client.every(PATHS[kind], part, followed=True)
            except PawlError as error:
                return error

    lists = dict(zip(small, await asyncio.gather(*(list_kind(k) for k in small)), strict=True))
    for kind in PARTS:
        if kind in LARGE:
            try:
                async for page in client.pages(PATHS[kind], PARTS[kind], followed=True):
                    gatherer.add(kind, page)
            except PawlError as error:
                _unread(gatherer, kind, error)
            continue
        found = lists.pop(kind)
        if isinstance(found, PawlError):
            _unread(gatherer, kind, found)
        else:
            gatherer.add(kind, _decoded(gatherer, kind, found) if kind in OPTIONAL else found)
    return gatherer


def _decoded(gatherer: Gatherer, kind: str, items: Iterable[msgspec.Raw]) -> Iterator[Any]:
    """Yield decoded custom resources, and record those that cannot be decoded.

    A field that the CRD schema does not constrain can contain any value that a tenant sets.
    """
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
