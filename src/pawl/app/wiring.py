"""The composition root: builds the concrete adapters for a cluster from its pawl.yaml.

`open_session(path)` reads pawl.yaml and provides every port that a command may need. Adapters are
imported and connected on first use, so `pawl runs` opens no SSH connection and `pawl run --help`
does not import the SSH library. Leaving the context closes all open connections.
"""

from __future__ import annotations

import contextlib
import resource
from collections.abc import AsyncIterator
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager
from functools import cached_property, partial
from pathlib import Path
from typing import TYPE_CHECKING

from pawl.core.model.errors import ConfigError
from pawl.core.model.settings.config import Config

if TYPE_CHECKING:
    from pawl.app.factories.measuring import MetricsWiring
    from pawl.check.changelog.facts import ApiFacts
    from pawl.check.ports.inventory import InventorySource
    from pawl.check.ports.scan import AuditLogs, ScanSource
    from pawl.check.scan.api_verdicts import ApiVerdicts
    from pawl.core.adapters.config.schedule_files import ScheduleFiles
    from pawl.core.adapters.etcd.gateway import Gateway
    from pawl.core.adapters.hosts import Connections, Inventory, SshHosts
    from pawl.core.adapters.kube import KubeClient
    from pawl.core.adapters.kube.list_cache import ListCache
    from pawl.core.adapters.transports import TransportFactory
    from pawl.core.engine.lease_watch import LeaseWatch
    from pawl.core.model.facts.cluster import ClusterState
    from pawl.core.ports.add_ons import AddOns
    from pawl.core.ports.artifacts import Artifacts
    from pawl.core.ports.balancer import Balancer
    from pawl.core.ports.clock import Clock
    from pawl.core.ports.etcd import Etcd
    from pawl.core.ports.hosts import Kubeadm, Runtime
    from pawl.core.ports.inuse import FlagValidator, HostConfigSnapshot
    from pawl.core.ports.journal import Journal, OwnPlans
    from pawl.core.ports.kube import Kube, LeaderLeases
    from pawl.core.ports.lock import LocalLock
    from pawl.core.ports.machines import Machines
    from pawl.core.ports.observer import Observer
    from pawl.core.ports.prober import Prober
    from pawl.core.ports.temporary_changes import TemporaryChanges
    from pawl.core.ports.workloads import WorkloadReader
    from pawl.core.preflight.host_config.facts import HostUse
    from pawl.core.verify.checks.monitor import MetricCheckSetup
    from pawl.core.verify.checks.pack_runner import PackRunner
    from pawl.core.verify.checks.silencing import SilenceSetup
    from pawl.infra.aws.api import Aws
    from pawl.infra.ports.repository import Repository
    from pawl.infra.terraform_cli.command import Terraform

LIST_TIMEOUT_SECONDS = 30.0
"""Timeout for one list request in a scan. A page of a long list is slow on a busy API server."""


def raise_open_file_limit() -> None:
    """Raise the open file limit to its maximum, since pawl keeps many hosts or journals open."""
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))


class Session:
    """A cluster's configuration and adapters for the duration of one command.

    Relative paths in pawl.yaml have already been made absolute in `config`.
    """

    def __init__(
        self, config: Config, path: Path, stack: AsyncExitStack, files: ScheduleFiles | None = None
    ) -> None:
        self.config = config
        self.path = path
        self._stack, self._files = stack, files

    # -- local state -------------------------------------------------------------------------------

    @property
    def state_dir(self) -> Path:
        """Return the directory with this cluster's journal and evidence."""
        return Path(self.config.state)

    def read_schedule(self) -> None:
        """Reload the maintenance windows and change freezes from disk into `config`."""
        if self._files is not None:
            self.config = self._files.reload(self.config)

    def debug_log(self, run: str) -> AbstractContextManager[Path]:
        """Write the run's debug log during the block, and yield its path."""
        from pawl.output.logs import log_to_file

        return log_to_file(self.state_dir, run)

    @cached_property
    def clock(self) -> Clock:
        from pawl.core.adapters.clock import SystemClock

        return SystemClock()

    @cached_property
    def journal(self) -> Journal:
        from pawl.app.factories.store import open_journal
        from pawl.core.adapters.store import SqliteJournal

        journal = open_journal(self.config)
        if isinstance(journal, SqliteJournal):
            self._stack.callback(journal.close)
        return journal

    @cached_property
    def own_plans(self) -> OwnPlans:
        from pawl.core.adapters.store.own_plans import OwnPlanFiles

        return OwnPlanFiles(self.state_dir / "own-plans")

    @cached_property
    def lock(self) -> LocalLock:
        from pawl.app.factories.store import create_lock

        return create_lock(self.config, self.journal)

    @cached_property
    def prober(self) -> Prober:
        from pawl.app.factories.store import create_prober

        return create_prober(self.config)

    @cached_property
    def repository(self) -> Repository:
        from pawl.infra.git import Git

        return Git(self.path.parent)

    @cached_property
    def artifacts(self) -> Artifacts:
        from pawl.core.adapters.artifacts.factory import artifact_store

        kubelet = self.config.layout.kubelet
        return artifact_store(self.config.artifacts, kubelet=kubelet).artifacts

    @cached_property
    def pack_runners(self) -> tuple[PackRunner, ...]:
        return tuple(self.load_pack_runner(Path(p)) for p in self.config.policy.packs)

    def load_pack_runner(self, path: Path) -> PackRunner:
        from pawl.app.factories.packs import pack_runner

        return pack_runner(path, self.config.machines)

    # -- machines and hosts ------------------------------------------------------------------------

    @cached_property
    def machines(self) -> Machines | None:
        from pawl.app.factories.machines import create_provider

        return create_provider(self)

    @cached_property
    def terraform(self) -> Terraform:
        from pawl.infra.terraform_cli.command import Terraform

        config = self.config.machines.terraform
        if config is None:
            raise ConfigError(
                str(self.path),
                ["machines.terraform: is missing; name the root module in its `directory`"],
            )
        terraform = Terraform(config, self.state_dir / "terraform")
        self._stack.callback(terraform.discard)
        return terraform

    @property
    def infrastructure(self) -> Terraform | None:
        """The Terraform module that declares the machines; None without one."""
        return self.terraform if self.config.machines.provider == "terraform" else None

    @cached_property
    def aws(self) -> Aws:
        from pawl.infra.aws.api import BotoClient

        return BotoClient(self.config.aws.region)

    @cached_property
    def inventory(self) -> Inventory:
        from pawl.core.adapters.hosts import Inventory

        return Inventory(self.config.hosts, self.machines)

    @cached_property
    def connections(self) -> Connections:
        from pawl.core.adapters.hosts import Connections
        from pawl.core.adapters.hosts.login import LOGIN_SECONDS

        raise_open_file_limit()
        seconds = max(LOGIN_SECONDS, self.config.policy.timeouts.read)
        connections = Connections(self.config.ssh, self.inventory, login_timeout=seconds)
        self._stack.push_async_callback(connections.aclose)
        return connections

    async def host_access_errors(self) -> tuple[str, ...]:
        """Return an error message for each configured host where pawl cannot log in as root."""
        names = [h.name for h in self.config.hosts]
        return await self.connections.access_errors(names, self.config.policy.timeouts.read)

    @cached_property
    def hosts(self) -> SshHosts:
        from pawl.core.adapters.hosts import SshHosts

        return SshHosts(self.connections, self.config.layout, self.config.policy.timeouts)

    @cached_property
    def runtime(self) -> Runtime:
        from pawl.core.adapters.hosts import StaticPods, Units

        kind = StaticPods if self.config.layout.kind == "kubeadm" else Units
        return kind(self.hosts, self.config.layout, self.config.policy.timeouts)

    @cached_property
    def kubeadm(self) -> Kubeadm | None:
        from pawl.core.adapters.kubeadm.port import LiveKubeadm

        layout, timeouts = self.config.layout, self.config.policy.timeouts
        if layout.kind != "kubeadm":
            return None
        return LiveKubeadm(self.hosts, self.kube_client, layout, timeouts)

    async def read_host_usage(self) -> tuple[HostConfigSnapshot, ...]:
        """Return the features in use on each host, with the config files for testing new
        binaries."""
        from pawl.core.adapters.hosts.inuse import UseReader

        # Reading systemd units, files and processes takes longer than reading basic host facts.
        seconds = 3 * self.config.policy.timeouts.read
        reader = UseReader(self.connections, self.config.layout, seconds)
        return await reader.read(self.inventory.all())

    async def uses(self) -> tuple[HostUse, ...]:
        """Return the flags and features that are in use on each host."""
        return tuple(r.use for r in await self.read_host_usage())

    @cached_property
    def oracle(self) -> FlagValidator:
        from pawl.core.adapters.hosts.oracle import CachedOracle

        return CachedOracle(self.artifacts, self.inventory.all())

    # -- etcd and Kubernetes -----------------------------------------------------------------------

    @property
    def _transport(self) -> TransportFactory:
        """Return the transport for etcd and Kubernetes API requests: direct or tunneled over
        SSH."""
        from pawl.core.adapters.transports import default_transport

        if not self.config.ssh.forward:
            return default_transport
        from pawl.core.adapters.hosts.forwarded import SshTunnelTransport

        return partial(SshTunnelTransport, self.connections)

    @cached_property
    def gateway(self) -> Gateway:
        from pawl.core.adapters.etcd import Gateway

        gateway = Gateway(self.config.etcd, self.config.policy.timeouts.read, self._transport)
        self._stack.push_async_callback(gateway.aclose)
        return gateway

    @cached_property
    def etcd(self) -> Etcd:
        from pawl.core.adapters.etcd import GatewayEtcd

        port = self.config.etcd.client_port
        return GatewayEtcd(self.gateway, lambda: self.inventory.with_role("etcd"), port)

    @cached_property
    def _list_cache(self) -> ListCache:
        from pawl.core.adapters.kube.list_cache import ListCache

        return ListCache()

    def cached_lists(self) -> AbstractContextManager[None]:
        """Cache Kubernetes API list responses until the block ends."""
        return self._list_cache.gathering()

    @cached_property
    def kube_client(self) -> KubeClient:
        return self._client(self.config.policy.timeouts.read)

    @cached_property
    def list_client(self) -> KubeClient:
        """Return a Kubernetes API client with a longer timeout, for large list requests."""
        return self._client(max(LIST_TIMEOUT_SECONDS, self.config.policy.timeouts.read))

    def _client(self, seconds: float) -> KubeClient:
        """Return a new Kubernetes API client with a per-request timeout of `seconds`."""
        from pawl.core.adapters.kube import KubeClient
        from pawl.core.adapters.observer.live import api_urls

        api = self.config.api
        client = KubeClient(
            Path(api.kubeconfig),
            api.endpoint,
            seconds,
            lambda: api_urls(self.config, self.inventory),
            self._list_cache,
            self._transport,
        )
        self._stack.push_async_callback(client.aclose)
        return client

    @cached_property
    def kube(self) -> Kube:
        from pawl.core.adapters.kube import ApiKube

        return ApiKube(self.kube_client)

    @cached_property
    def add_ons(self) -> AddOns:
        from pawl.core.adapters.add_ons import LiveAddOns

        return LiveAddOns(
            self.kube_client,
            directory=self.path.resolve().parent,
            kubeconfig=Path(self.config.api.kubeconfig),
            log=self.state_dir / "add-on.log",
        )

    @cached_property
    def holders(self) -> LeaderLeases:
        from pawl.core.adapters.kube import ApiHolders

        return ApiHolders(self.kube_client, self.clock)

    @cached_property
    def lease(self) -> LeaseWatch:
        from pawl.core.adapters.kube import ApiLease
        from pawl.core.engine.lease_watch import LeaseWatch

        return LeaseWatch(ApiLease(self.kube_client, self.clock))

    @cached_property
    def temporary_changes(self) -> TemporaryChanges:
        from pawl.core.adapters.kube.temporary_changes import ApiTemporaryChanges

        return ApiTemporaryChanges(self.kube_client, self.clock)

    @cached_property
    def workloads(self) -> WorkloadReader:
        from pawl.core.adapters.kube.workloads import ApiWorkloads

        return ApiWorkloads(self.kube_client)

    async def api_facts(self) -> ApiFacts:
        """Return the facts from the Kubernetes API that determine which release notes apply."""
        from pawl.check.adapters.api_facts import api_facts

        return await api_facts(self.kube_client)

    # -- the cluster as a whole --------------------------------------------------------------------

    @cached_property
    def balancer(self) -> Balancer | None:
        """Return the load balancer adapter, or None if pawl does not control a load balancer."""
        from pawl.app.factories.balancer import create_load_balancer

        return create_load_balancer(self)

    @cached_property
    def measuring(self) -> MetricsWiring:
        from pawl.app.factories.measuring import MetricsWiring

        return MetricsWiring(self.config, self.journal, self.clock, self._stack)

    @property
    def health_checks(self) -> MetricCheckSetup | None:
        return self.measuring.gating

    @property
    def silencing(self) -> SilenceSetup | None:
        return self.measuring.silencing

    @cached_property
    def observer(self) -> Observer:
        from pawl.core.adapters.etcd import EtcdReader
        from pawl.core.adapters.hosts import HostReader
        from pawl.core.adapters.observer import LiveObserver

        config, seconds = self.config, self.config.policy.timeouts.read
        data, now = config.etcd.data_dir, self.clock.now
        return LiveObserver(
            config,
            inventory=self.inventory,
            hosts=HostReader(self.connections, config.layout, data, seconds, clock=now),
            etcd=EtcdReader(self.gateway, config.etcd.client_port),
            kube=self.kube_client,
            balancer=self.balancer,
            clock=self.clock,
        )

    async def observe(self) -> ClusterState:
        return await self.observer.observe()

    def scan_source(
        self, verdicts: ApiVerdicts, state: ClusterState, logs: AuditLogs
    ) -> ScanSource:
        from pawl.app.factories import sources

        return sources.scan_source(self, verdicts, state, logs)

    def inventory_source(
        self, state: ClusterState | None, logs: AuditLogs, *, clients: bool = True
    ) -> InventorySource:
        from pawl.app.factories import sources

        return sources.inventory_source(self, state, logs, clients=clients)


@asynccontextmanager
async def open_session(
    path: Path | str | None = None, *, offline: bool = False, fleet: Path | None = None
) -> AsyncIterator[Session]:
    """Load a pawl.yaml and yield a session for the cluster that it describes.

    Args:
        path: The pawl.yaml to load. Defaults to the file that `find_config` finds.
        offline: Skip the checks of credential files. Use this for commands that need only the
            journal, so that a missing key cannot block `pawl pause`.
        fleet: A fleet.yaml whose maintenance windows and change freezes also apply to this cluster,
            and whose web UI shows its runs.

    Raises:
        ConfigError: The configuration is invalid. The error lists every problem.
    """
    from pawl.core.adapters.config import find_config
    from pawl.core.adapters.config.schedule_files import ScheduleFiles, load_with_fleet

    found = find_config(path)
    config = load_with_fleet(found, fleet, offline=offline)
    async with AsyncExitStack() as stack:
        yield Session(config, found, stack, ScheduleFiles(config, found, fleet))
