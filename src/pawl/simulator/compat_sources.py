"""Simulated data sources for the upgrade compatibility checks. They never report an
incompatibility."""

from collections.abc import AsyncIterator, Sequence
from typing import Any

from pawl.check.adapters.rollback import check_objects, find_downgrade
from pawl.check.changelog.facts import ApiFacts
from pawl.check.inventory.facts import InventoryFacts
from pawl.check.ports.scan import AuditLogs, FactSink
from pawl.check.rollback.objects import ObjectCheck
from pawl.check.scan.api_verdicts import ApiVerdicts
from pawl.check.scan.facts import RunningVersion, ScanFact
from pawl.check.scan.storage_versions import AtRiskResource
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.host_config import FlagRejection, FlagUse, HostUse
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Plan
from pawl.core.model.settings.layout import CONTROL_PLANE
from pawl.core.model.version import Version
from pawl.core.ports.inuse import GeneratedPod, HostConfigSnapshot
from pawl.core.release_data.rows import Api
from pawl.core.release_data.store import default_release_data
from pawl.simulator.world import World


class EmptyScanSource:
    """A simulated data source for the scan for removed Kubernetes APIs. It reports a cluster that
    uses none of them."""

    def __init__(self, release: str) -> None:
        self._release = release

    async def read(self, take: FactSink) -> None:
        if self._release:
            take((RunningVersion(minor=str(Version.parse(self._release).minor_line)),))


class FixedObjects:
    """A simulated `ObjectSource` that serves the given objects in their own API version."""

    def __init__(self, items: Sequence[dict[str, Any]] = ()) -> None:
        self._items = items

    async def objects(self, versions: Sequence[Api]) -> AsyncIterator[tuple[Api, dict[str, Any]]]:
        for api in versions:
            for item in self._items:
                if (item["apiVersion"], item["kind"]) == (api.api_version, api.kind):
                    yield api, item

    async def storage_versions(self, resources: Sequence[AtRiskResource]) -> tuple[ScanFact, ...]:
        return ()


class EmptyInventorySource:
    def __init__(self, release: str) -> None:
        self._release = release

    async def read(self) -> InventoryFacts:
        return InventoryFacts(server=self._release)


class CompatibleCluster:
    """A simulated cluster in which the upgrade compatibility checks find no problems. It implements
    only the part of `pawl.app.cluster.Cluster` that they use."""

    def __init__(self, world: World) -> None:
        self._world = world

    @property
    def flag_validator(self) -> CompatibleCluster:
        return self

    async def validate(
        self, readings: Sequence[HostConfigSnapshot], component: str, version: str
    ) -> tuple[FlagRejection, ...]:
        return ()

    async def generate_pods(self, config: str, version: str) -> tuple[GeneratedPod, ...]:
        return ()

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        return tuple(
            HostConfigSnapshot(
                use=HostUse(
                    host=host.name,
                    selinux="disabled",
                    flags=tuple(
                        FlagUse(component=c, flag=flag, path=f"/etc/kubernetes/{c}.env", line=line)
                        for c in (*CONTROL_PLANE, "kubelet")
                        if c in host.current
                        for line, flag in enumerate(("--v=2", *host.flags.get(c, ())), 1)
                    ),
                )
            )
            for host in self._world.hosts.values()
        )

    async def api_facts(self) -> ApiFacts:
        return ApiFacts(log_readers=(), dynamic_resources=False, proxies=(), legacy_features={})

    def scan_source(
        self, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
    ) -> EmptyScanSource:
        return EmptyScanSource(_oldest(state))

    def object_source(self, state: ClusterState, host: str) -> FixedObjects:
        return FixedObjects(self._world.manifests)

    async def rollback_findings(
        self, state: ClusterState, plan: Plan, *, rehearse: bool
    ) -> tuple[list[Finding], str]:
        data, old = default_release_data(), Version.parse(plan.target.kubernetes)
        host, _, downgrade = find_downgrade(data, state, await self.read_host_usage(), old)
        found = await check_objects(self.object_source(state, host), ObjectCheck(downgrade))
        return found, (rehearse and self.sandbox_blocker()) or ""

    async def unmatched_names(self, state: ClusterState, plan: Plan) -> tuple[Finding, ...]:
        return ()  # The simulator runs no commands and reads no files.

    def sandbox_blocker(self) -> str | None:
        return "the cluster is simulated"

    def inventory_source(
        self, state: ClusterState | None, logs: AuditLogs, *, clients: bool = True
    ) -> EmptyInventorySource:
        served = [h.current["kube-apiserver"] for h in self._world.hosts.values()
                  if "kube-apiserver" in h.current]  # fmt: skip
        return EmptyInventorySource(min(served, key=Version.parse, default=""))


def _oldest(state: ClusterState) -> str:
    return min((a.version for a in state.api_servers if a.version), key=Version.parse, default="")
