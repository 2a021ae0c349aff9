"""The `ScanSource` for a live cluster. If one data source fails, the others are still read."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

import msgspec

from pawl.adapters.kube.apiserver import announced
from pawl.adapters.kube.client import KubeClient, KubeRefused
from pawl.adapters.kube.objects import VersionInfo
from pawl.compat.adapters.scan import extensions, helm, metadata, metrics, whole
from pawl.compat.adapters.scan.audit import NO_LOGS, Logs
from pawl.compat.adapters.scan.discovery import Resource, discover, served, to_list
from pawl.compat.knowledge.rows import key
from pawl.compat.ports.scan import Take
from pawl.compat.scan.api_verdicts import ApiVerdicts
from pawl.compat.scan.auditlog import needles
from pawl.compat.scan.encoded import Suspect, suspects
from pawl.compat.scan.facts import Counted, Missed, Note, Running, ScanFact
from pawl.model.endpoints import with_port
from pawl.model.errors import PawlError
from pawl.model.version import minor_of, reported

AT_ONCE = 4
"""The number of concurrent list requests. It is low because each uses API server memory."""

QUIET = ("endpoints",)
"""Resources that are skipped without a note. Endpoints are deprecated with no planned removal, and
EndpointSlices mirror them."""

InEtcd = Callable[[Sequence[Suspect]], Awaitable[tuple[ScanFact, ...]]]


class Server(msgspec.Struct, frozen=True, kw_only=True):
    """The direct URL of one API server, which bypasses the load balancer."""

    host: str
    url: str


class LiveScan:
    """Reads all scan facts from a live cluster.

    Args:
        verdicts: The collector's cache of API version verdicts.
        servers: The API servers to read metrics from. If None, they are discovered through the API.
        stored: Reads storage versions directly from etcd. If None, etcd is not checked.
    """

    def __init__(
        self,
        client: KubeClient,
        verdicts: ApiVerdicts,
        *,
        servers: Sequence[Server] | None = None,
        logs: Logs = NO_LOGS,
        stored: InEtcd | None = None,
    ) -> None:
        self._client, self._lens = client, verdicts
        self._servers, self._logs, self._stored = servers, logs, stored

    async def read(self, take: Take) -> None:
        running = ""
        resources: tuple[Resource, ...] = ()
        try:
            running = _minor(await self._client.get("/version", VersionInfo))
            take([Running(minor=running)])
            resources, missed = await discover(self._client)
            take(served(resources))
            take(missed)
        except PawlError as error:
            take([Missed(where="live", why=str(error))])
        parts = (
            self._objects(resources, running, take),
            _all(helm.read(self._client, self._lens.judge), take),
            _all(whole.read(self._client, self._lens.judge), take),
            self._metrics(take),
            _all(self._logs.read(needles(self._lens, running)), take),
            self._extensions(take),
            self._encoded(resources, take),
        )
        async with asyncio.TaskGroup() as group:
            for part in parts:
                group.create_task(part)

    async def _extensions(self, take: Take) -> None:
        take(await extensions.read(self._client))

    async def _encoded(self, resources: tuple[Resource, ...], take: Take) -> None:
        judge = self._lens.judge
        served = {(r.group, r.resource) for r in resources}
        candidates = suspects(judge.knowledge, judge.target, served)
        if not candidates:
            return
        if self._stored is None:
            names = ", ".join(s.name for s in candidates)
            text = (
                "etcd was not checked, because that needs the etcd certificates from pawl.yaml; "
                f"these resources may be stored in a version that {judge.target} cannot read: "
                f"{names}"
            )
            take([Note(text=text)])
            return
        take(await self._stored(candidates))

    async def _objects(self, resources: tuple[Resource, ...], running: str, take: Take) -> None:
        deprecated_crds: frozenset[tuple[str, str]] = frozenset()
        try:
            facts, deprecated_crds = await extensions.definitions(self._client)
            take(facts)
        except PawlError as error:
            take([Missed(where="live/customresourcedefinitions", why=str(error))])
        known = self._lens.judge.knowledge.by_api

        def is_deprecated(r: Resource) -> bool:
            if (r.api_version, r.kind) in deprecated_crds:
                return True
            row = known.get((r.api_version, r.kind))
            if row is None or not row.deprecated:
                return False
            return not running or key(row.deprecated) <= key(running)

        chosen, skipped = to_list(resources, is_deprecated)
        names = sorted(r.name for r in skipped if r.name not in QUIET)
        if names:
            take(
                [
                    Note(
                        text="skipped resources that are only served in deprecated versions, "
                        f"which the scan must not call: {', '.join(names)}"
                    )
                ]
            )
        semaphore = asyncio.Semaphore(AT_ONCE)

        async def list_resource(resource: Resource) -> None:
            async with semaphore:
                await self._list(resource, take)

        async with asyncio.TaskGroup() as group:
            for resource in chosen:
                group.create_task(list_resource(resource))

    async def _list(self, resource: Resource, take: Take) -> None:
        try:
            async for count, objects in metadata.pages(self._client, resource, self._lens):
                take([Counted(what="objects", objects=count), *objects])
        except KubeRefused as error:
            if error.code in (404, 405):  # removed since discovery, or not listable
                return
            take([Missed(where=f"live/{resource.name}", why=str(error))])
        except PawlError as error:
            take([Missed(where=f"live/{resource.name}", why=str(error))])

    async def _metrics(self, take: Take) -> None:
        servers = self._servers
        if servers is None:
            try:
                servers = [
                    Server(host=address, url=f"https://{with_port(address, port)}")
                    for address, port in await announced(self._client)
                ]
            except PawlError as error:
                why = f"cannot determine the API server addresses: {error}"
                take([Missed(where="requests", why=why)])
                return
        for facts in await asyncio.gather(
            *(metrics.read(self._client, s.host, s.url) for s in servers)
        ):
            take(facts)


async def _all(found: AsyncIterator[tuple[ScanFact, ...]], take: Take) -> None:
    async for facts in found:
        take(facts)


def _minor(version: VersionInfo) -> str:
    """Return the API server's emulated minor version, else its binary's, or "" if unknown."""
    emulated = f"{version.emulation_major}.{version.emulation_minor}"
    return str(minor_of(emulated) or minor_of(reported(version.git_version) or "") or "")
