"""The complete cluster session, which adds the adapters that need both SSH and API access."""

from functools import cached_property

from pawl.app.session.apis import ApiSession
from pawl.core.model.plan import Plan
lazy from pawl.app.check.references import local_findings
lazy from pawl.app.check.remote_references import host_findings, metrics_findings
lazy from pawl.app.check.waivers import load as load_waivers
lazy from pawl.app.factories import sources
lazy from pawl.app.factories.balancer import create_load_balancer
lazy from pawl.app.factories.measuring import MetricsWiring
lazy from pawl.app.rollbacks.readiness import check_again
lazy from pawl.check.ports.inventory import InventorySource
lazy from pawl.check.ports.scan import AuditLogs, ObjectSource, ScanSource
lazy from pawl.check.scan.api_verdicts import ApiVerdicts
lazy from pawl.core.adapters.config.kubespray import InventoryFiles
lazy from pawl.core.adapters.etcd import EtcdReader
lazy from pawl.core.adapters.hosts import HostReader
lazy from pawl.core.adapters.hosts.inuse import UseReader
lazy from pawl.core.adapters.observer import LiveObserver
lazy from pawl.core.adapters.observer.host_usage import read_host_usage
lazy from pawl.core.model.facts.cluster import ClusterState
lazy from pawl.core.model.facts.host_config import HostUse
lazy from pawl.core.model.findings import Finding
lazy from pawl.core.model.waivers import Waiver
lazy from pawl.core.ports.balancer import Balancer
lazy from pawl.core.ports.inuse import HostConfigSnapshot
lazy from pawl.core.ports.kubespray import KubesprayInventory
lazy from pawl.core.ports.observer import Observer
lazy from pawl.core.verify.checks.monitor import MetricCheckSetup
lazy from pawl.core.verify.checks.silencing import SilenceSetup
lazy from pawl.rehearsal.launcher import sandbox_blocker


class Session(ApiSession):
    """Provides all clients for one cluster, including those that need both SSH access to hosts and
    API access."""

    @cached_property
    def balancer(self) -> Balancer | None:
        """Return the load balancer adapter, or None if pawl does not control a load balancer."""
        return create_load_balancer(self)

    @property
    def waivers(self) -> tuple[Waiver, ...]:
        return load_waivers(self.config.findings.waivers, skip_invalid=True).by_code

    @property
    def kubespray(self) -> KubesprayInventory | None:
        config = self.config.kubespray
        return InventoryFiles(config) if config and config.inventory else None

    @cached_property
    def measuring(self) -> MetricsWiring:
        return MetricsWiring(self.config, self._stack)

    @property
    def health_checks(self) -> MetricCheckSetup | None:
        return self.measuring.gating

    @property
    def silencing(self) -> SilenceSetup | None:
        return self.measuring.silencing

    @cached_property
    def observer(self) -> Observer:
        config, seconds = self.config, self.config.policy.timeouts.ssh
        data, now = config.etcd_data_dir, self.clock.now
        return LiveObserver(
            config,
            inventory=self.inventory,
            hosts=HostReader(self.connections, config.layout, data, seconds, clock=now),
            etcd=EtcdReader(self.gateway, config.etcd_port) if config.etcd else None,
            kube=self.kube_client,
            balancer=self.balancer,
            clock=self.clock,
        )

    async def observe(self) -> ClusterState:
        return await self.observer.observe()

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        """Return the flags and features in use on each host, together with the configuration files
        that are needed to test new binaries against them."""
        seconds = self.config.policy.timeouts.ssh
        reader = UseReader(self.connections, self.config.layout, seconds)
        over_ssh = reader.read if self.config.ssh else None
        return await read_host_usage(self.inventory.all(), self.kube_client, over_ssh)

    async def uses(self) -> tuple[HostUse, ...]:
        """Return the flags and features that are in use on each host."""
        return tuple(r.use for r in await self.read_host_usage())

    def scan_source(
        self, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
    ) -> ScanSource:
        return sources.scan_source(self, verdicts, state, logs)

    def object_source(self, state: ClusterState, host: str) -> ObjectSource:
        return sources.object_source(self, state, host)

    async def rollback_findings(
        self, state: ClusterState, plan: Plan, *, rehearse: bool
    ) -> tuple[list[Finding], str]:
        return await check_again(self, plan, state, rehearse=rehearse)

    async def unmatched_names(self, state: ClusterState, plan: Plan) -> tuple[Finding, ...]:
        found = list(local_findings(self.config, self.path, state.hosts))
        if plan.hooks:
            found += await host_findings(self.config, plan, state, self.hosts)
        if self.config.metrics and (server := self.measuring.metrics):
            found += await metrics_findings(self.config.metrics, server, self.clock.now())
        return tuple(dict.fromkeys(found))

    def sandbox_blocker(self) -> str | None:
        return sandbox_blocker()

    def inventory_source(
        self, state: ClusterState | None, logs: AuditLogs, *, clients: bool = True
    ) -> InventorySource:
        return sources.inventory_source(self, state, logs, clients=clients)
