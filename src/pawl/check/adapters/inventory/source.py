"""The `InventorySource` adapter for a live cluster.

If one source fails, it is reported as unavailable and the others are still read. Requests use
pawl's own user agent, and only API versions that every supported API server serves by default.
Taking an inventory therefore never adds to the deprecated API usage that `pawl check scan` reports.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from pawl.check.adapters.definitions import CRD_PAGE_QUERY, CrdObject
from pawl.check.adapters.inventory import callers, helm, workloads
from pawl.check.adapters.inventory.objects import Account, BindingObject, RoleObject
from pawl.check.adapters.scan.audit import NO_LOGS, AuditLogReader
from pawl.check.inventory.facts import (
    Binding,
    CorefileText,
    Crd,
    InventoryFacts,
    Role,
    ServiceAccountFact,
    WorkloadFact,
)
from pawl.check.ownership import owner_of
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.objects import VersionInfo
from pawl.core.adapters.kube.paths import object_path
from pawl.core.adapters.kube.reader import source_reader
from pawl.core.model.errors import PawlError
from pawl.core.model.facts.cluster import Unread
from pawl.core.model.kube.api_common import ApiObject
from pawl.core.model.kube.api_objects import ConfigMapPart
from pawl.core.model.kube.kinds import PATHS
from pawl.core.model.version import Version
lazy from pawl.check.adapters.inventory import processes

DEFAULT_RBAC_LABEL = ("kubernetes.io/bootstrapping", "rbac-defaults")


class LiveInventory:
    """Reads the data for the inventory of API clients and add-ons from a live cluster.

    Args:
        servers: The URL of each API server. If empty, the version is read from the shared endpoint.
        logs: The cluster's audit logs.
        binaries: A function that inspects the workloads' binaries, if the nodes are accessible.
        metrics_servers: The (host, URL) of each API server whose deprecated API metric is read.
    """

    def __init__(
        self,
        client: KubeClient,
        *,
        servers: Sequence[str] = (),
        logs: AuditLogReader = NO_LOGS,
        binaries: Callable[[Sequence[WorkloadFact]], Awaitable[processes.BinariesResult]]
        | None = None,
        metrics_servers: Sequence[tuple[str, str]] = (),
    ) -> None:
        self._client = client
        self._servers = servers
        self._logs, self._binaries, self._metrics_servers = logs, binaries, metrics_servers

    async def read(self) -> InventoryFacts:
        unread: list[Unread] = []
        part = source_reader(unread)
        server = await self._version(unread)
        kinds = [
            part(kind, workloads.controllers(self._client, kind), ([], []))
            for kind in workloads.CONTROLLERS
        ]
        list_all = self._client.list_all
        accounts, namespaces, crds = await asyncio.gather(
            part("service accounts", list_all(PATHS["ServiceAccount"], Account), []),
            part("namespaces", list_all(PATHS["Namespace"], ApiObject), []),
            part(
                "custom resource definitions",
                list_all(PATHS["CustomResourceDefinition"], CrdObject, CRD_PAGE_QUERY),
                [],
            ),
        )
        roles = await part("roles", self._roles(), ())
        bindings = await part("role bindings", self._bindings(), ())
        found: list[WorkloadFact] = []
        corefile_refs: list[tuple[str, str]] = []
        for facts, maps in await asyncio.gather(*kinds):
            found += facts
            corefile_refs += maps
        running, others = await part("pods", workloads.pods(self._client), ({}, []))
        every_workload = workloads.with_pods([*found, *others], running)
        releases, helm_unread = await helm.read(self._client)
        caller_summary = await callers.read(self._client, self._logs, self._metrics_servers)
        binaries, binaries_unread = (
            await self._binaries(every_workload) if self._binaries else ((), ())
        )
        unread += [*helm_unread, *caller_summary.unread, *binaries_unread]
        return InventoryFacts(
            server=server,
            workloads=every_workload,
            accounts=tuple(
                ServiceAccountFact(
                    namespace=a.metadata.namespace, name=a.metadata.name, token=a.automount
                )
                for a in accounts
                if a.automount is not None
            ),
            roles=roles,
            bindings=bindings,
            namespace_owners={
                n.metadata.name: owner
                for n in namespaces
                if (owner := owner_of(n.metadata.annotations, n.metadata.labels))
            },
            releases=releases,
            crds=tuple(_crd(c) for c in crds),
            calls=caller_summary.calls,
            calls_read=caller_summary.logged,
            requested=caller_summary.requested,
            binaries=binaries,
            corefiles=await self._corefiles(sorted(set(corefile_refs)), unread),
            unread=tuple(unread),
        )

    async def _version(self, unread: list[Unread]) -> str:
        """Return the version of the oldest API server, which is where the upgrade starts."""
        found: list[str] = []
        for base in self._servers or ("",):
            try:
                info = await self._client.get("/version", VersionInfo, base=base)
            except PawlError as error:
                if not self._servers:
                    raise
                unread.append(Unread(source=f"the API server at {base}", why=str(error)))
                continue
            try:
                Version.parse(info.git_version)
            except ValueError as error:
                source = f"the API server at {base or self._client.addresses[0]}"
                unread.append(Unread(source=source, why=f"returned an invalid version: {error}"))
                continue
            found.append(info.git_version.removeprefix("v"))
        return min(found, key=Version.parse, default="")

    async def _roles(self) -> tuple[Role, ...]:
        cluster, namespaced = await asyncio.gather(
            self._client.list_all(PATHS["ClusterRole"], RoleObject),
            self._client.list_all(PATHS["Role"], RoleObject),
        )
        return tuple(_role(r) for r in (*cluster, *namespaced))

    async def _bindings(self) -> tuple[Binding, ...]:
        cluster, namespaced = await asyncio.gather(
            self._client.list_all(PATHS["ClusterRoleBinding"], BindingObject),
            self._client.list_all(PATHS["RoleBinding"], BindingObject),
        )
        return tuple(_binding(b) for b in (*cluster, *namespaced))

    async def _corefiles(
        self, config_maps: Sequence[tuple[str, str]], unread: list[Unread]
    ) -> tuple[CorefileText, ...]:
        found = []
        for namespace, name in config_maps:
            try:
                path = object_path(namespace, "ConfigMap", name)
                config_map = await self._client.get(path, ConfigMapPart)
            except PawlError as error:
                unread.append(Unread(source=f"ConfigMap {namespace}/{name}", why=str(error)))
                continue
            if text := (config_map.data or {}).get("Corefile", ""):
                found.append(CorefileText(namespace=namespace, name=name, text=text))
        return tuple(found)


def _role(role: RoleObject) -> Role:
    selectors = (role.aggregation_rule.selectors if role.aggregation_rule else None) or ()
    return Role(
        namespace=role.metadata.namespace,
        name=role.metadata.name,
        rules=role.rules or (),
        labels=role.metadata.labels or {},
        aggregates=tuple(s.match_labels for s in selectors if s.match_labels),
    )


def _binding(binding: BindingObject) -> Binding:
    key, value = DEFAULT_RBAC_LABEL
    return Binding(
        namespace=binding.metadata.namespace,
        name=binding.metadata.name,
        role_kind=binding.role_ref.kind,
        role=binding.role_ref.name,
        subjects=binding.subjects or (),
        default=(binding.metadata.labels or {}).get(key) == value,
    )


def _crd(crd: CrdObject) -> Crd:
    return Crd(
        name=crd.metadata.name,
        managers=tuple(dict.fromkeys(m.manager for m in crd.metadata.managed or () if m.manager)),
        release=crd.metadata.helm_release,
        app=(crd.metadata.labels or {}).get("app.kubernetes.io/name", ""),
    )
