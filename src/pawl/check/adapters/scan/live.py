"""The `ScanSource` for a live cluster. If one data source fails, the others are still read."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any

from pawl.check.adapters.scan import extensions, full_objects, helm, metadata, metrics
from pawl.check.adapters.scan.audit import NO_LOGS, AuditLogReader
from pawl.check.adapters.scan.discovery import (
    Resource,
    discover,
    select_versions_to_list,
    to_served_facts,
)
from pawl.check.ports.scan import FactSink
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.auditlog import search_patterns
from pawl.check.scan.facts import (
    RunningVersion,
    ScanFact,
    ScannedCount,
    ScanNote,
    UnavailableSource,
)
from pawl.check.scan.storage_versions import AtRiskResource, at_risk_resources
from pawl.core.adapters.kube.apiserver import advertised_api_servers
from pawl.core.adapters.kube.client import KubeClient, KubeRefused
from pawl.core.adapters.kube.objects import VersionInfo
from pawl.core.model.endpoints import with_port
from pawl.core.model.errors import PawlError
from pawl.core.model.version import minor_of, parse_reported_version
from pawl.core.release_data.rows import Api, minor_sort_key

MAX_CONCURRENT_LISTS = 4
"""The number of concurrent list requests. It is low because each uses API server memory."""

SILENTLY_SKIPPED = ("endpoints",)
"""API resources that the cluster scan skips without mentioning them in its report. Endpoints are
deprecated with no planned removal, and EndpointSlices mirror them."""

StorageVersionReader = Callable[[Sequence[AtRiskResource]], Awaitable[tuple[ScanFact, ...]]]


class LiveScan:
    """Reads all data for a compatibility scan from a live cluster.

    Args:
        verdicts: The collector's cache of API version verdicts.
        servers: The (host, direct URL) of each API server to read metrics from. If None, they are
            discovered through the API.
        stored: Reads storage versions directly from etcd. If None, etcd is not checked.
    """

    def __init__(
        self,
        client: KubeClient,
        verdicts: ApiVerdicts,
        *,
        servers: Sequence[tuple[str, str]] | None = None,
        logs: AuditLogReader = NO_LOGS,
        stored: StorageVersionReader | None = None,
    ) -> None:
        self._client, self._verdicts = client, verdicts
        self._servers, self._logs, self._read_storage_versions = servers, logs, stored

    async def read(self, take: FactSink) -> None:
        running = ""
        resources: tuple[Resource, ...] = ()
        try:
            running = _effective_minor(await self._client.get("/version", VersionInfo))
            take([RunningVersion(minor=running)])
            resources, missed = await discover(self._client)
            take(to_served_facts(resources))
            take(missed)
        except PawlError as error:
            take([UnavailableSource(where="live", why=str(error))])
        api_services = extensions.read_api_services(self._client)
        webhooks = extensions.read_admission_webhooks(self._client)
        parts = (
            self._read_objects(resources, running, take),
            _forward_batches(helm.read(self._client, self._verdicts.checker), take),
            _forward_batches(full_objects.read(self._client, self._verdicts.checker), take),
            self._read_metrics(take),
            _forward_batches(self._logs.read(search_patterns(self._verdicts, running)), take),
            _forward("live/apiservices.apiregistration.k8s.io", api_services, take),
            _forward("live/webhookconfigurations", webhooks, take),
            self._check_storage_versions(resources, take),
        )
        async with asyncio.TaskGroup() as group:
            for part in parts:
                group.create_task(part)

    async def _check_storage_versions(
        self, resources: tuple[Resource, ...], take: FactSink
    ) -> None:
        checker = self._verdicts.checker
        served = {(r.group, r.resource) for r in resources}
        candidates = at_risk_resources(checker.release_data, checker.target, served)
        if not candidates:
            return
        if self._read_storage_versions is None:
            names = ", ".join(s.name for s in candidates)
            text = (
                "etcd was not checked, because that needs the etcd certificates from pawl.yaml; "
                f"these resources may be stored in a version that {checker.target} cannot read: "
                f"{names}"
            )
            take([ScanNote(text=text)])
            return
        take(await self._read_storage_versions(candidates))

    async def _read_objects(
        self, resources: tuple[Resource, ...], running: str, take: FactSink
    ) -> None:
        deprecated_crds: frozenset[tuple[str, str]] = frozenset()
        try:
            facts, deprecated_crds = await extensions.read_crds(self._client)
            take(facts)
        except PawlError as error:
            take([UnavailableSource(where="live/customresourcedefinitions", why=str(error))])
        known = self._verdicts.checker.release_data.by_api

        def is_deprecated(r: Resource) -> bool:
            if (r.api_version, r.kind) in deprecated_crds:
                return True
            row = known.get((r.api_version, r.kind))
            if row is None or not row.deprecated:
                return False
            return not running or minor_sort_key(row.deprecated) <= minor_sort_key(running)

        chosen, skipped = select_versions_to_list(resources, is_deprecated)
        names = sorted(r.name for r in skipped if r.name not in SILENTLY_SKIPPED)
        if names:
            take(
                [
                    ScanNote(
                        text="skipped resources that are only served in deprecated versions, "
                        f"which the scan must not call: {', '.join(names)}"
                    )
                ]
            )
        semaphore = asyncio.Semaphore(MAX_CONCURRENT_LISTS)

        async def list_resource(resource: Resource) -> None:
            async with semaphore:
                await self._list(resource, take)

        policies = full_objects.policy_rules(chosen)
        batches = full_objects.read(self._client, self._verdicts.checker, policies)
        async with asyncio.TaskGroup() as group:
            group.create_task(_forward_batches(batches, take))
            for resource in chosen:
                group.create_task(list_resource(resource))

    async def _list(self, resource: Resource, take: FactSink) -> None:
        try:
            async for count, objects in metadata.list_pages(self._client, resource, self._verdicts):
                take([ScannedCount(what="objects", objects=count), *objects])
        except PawlError as error:
            if isinstance(error, KubeRefused) and error.code in (404, 405):
                return  # removed since discovery, or not listable
            take([UnavailableSource(where=f"live/{resource.name}", why=str(error))])

    async def _read_metrics(self, take: FactSink) -> None:
        servers = self._servers
        if servers is None:
            try:
                servers = [
                    (address, f"https://{with_port(address, port)}")
                    for address, port in await advertised_api_servers(self._client)
                ]
            except PawlError as error:
                why = f"cannot determine the API server addresses: {error}"
                take([UnavailableSource(where="requests", why=why)])
                return
        for facts in await asyncio.gather(
            *(metrics.read(self._client, host, url) for host, url in servers)
        ):
            take(facts)


class LiveObjects:
    """The `ObjectSource` of a live cluster. `base` is the URL of the API server to query."""

    def __init__(self, client: KubeClient, base: str, stored: StorageVersionReader | None) -> None:
        self._client, self._base, self._stored = client, base, stored

    async def objects(self, versions: Sequence[Api]) -> AsyncIterator[tuple[Api, dict[str, Any]]]:
        for api in versions:
            path = f"/{'apis' if api.group else 'api'}/{api.api_version}/{api.resource}"
            pages = self._client.paginate(path, dict[str, Any], scan=True, base=self._base)
            try:
                async for page, _ in pages:
                    for item in page.items or ():
                        yield api, item
                return
            except KubeRefused as error:
                if error.code != 404 or not api.group:  # The core group is always served.
                    raise

    async def storage_versions(self, resources: Sequence[AtRiskResource]) -> tuple[ScanFact, ...]:
        if self._stored is None:
            why = "pawl.yaml has no `etcd` section"
            return tuple(UnavailableSource(where=f"etcd/{r.name}", why=why) for r in resources)
        return await self._stored(resources)


async def _forward(where: str, read: Awaitable[tuple[ScanFact, ...]], take: FactSink) -> None:
    try:
        take(await read)
    except PawlError as error:
        take([UnavailableSource(where=where, why=str(error))])


async def _forward_batches(batches: AsyncIterator[tuple[ScanFact, ...]], take: FactSink) -> None:
    async for facts in batches:
        take(facts)


def _effective_minor(version: VersionInfo) -> str:
    """Return the API server's emulated minor version, else its binary's, or "" if unknown."""
    emulated = f"{version.emulation_major}.{version.emulation_minor}"
    return str(
        minor_of(emulated) or minor_of(parse_reported_version(version.git_version) or "") or ""
    )
