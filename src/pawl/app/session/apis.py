"""The part of a session that reaches the etcd and Kubernetes APIs."""

from contextlib import AbstractContextManager
from functools import cached_property, partial
from os import PathLike
from pathlib import Path

from pawl.app.session.hosts import HostSession
from pawl.core.model.errors import ConfigError
lazy from pawl.app.factories.packs import pack_runner
lazy from pawl.check.adapters.api_facts import api_facts
lazy from pawl.check.changelog.facts import ApiFacts
lazy from pawl.core.adapters.add_ons import LiveAddOns
lazy from pawl.core.adapters.etcd import EtcdReader, GatewayEtcd
lazy from pawl.core.adapters.etcd.gateway import Gateway
lazy from pawl.core.adapters.hooks import LiveHooks
lazy from pawl.core.adapters.hosts.forwarded import SshTunnelTransport
lazy from pawl.core.adapters.kube import ApiHolders, ApiKube, ApiLease, KubeClient
lazy from pawl.core.adapters.kube.child_kubeconfig import ChildKubeconfig
lazy from pawl.core.adapters.kube.list_cache import ListCache
lazy from pawl.core.adapters.kube.pod_network import ApiPodNetwork
lazy from pawl.core.adapters.kube.temporary_changes import ApiTemporaryChanges
lazy from pawl.core.adapters.kube.workloads import ApiWorkloads
lazy from pawl.core.adapters.kubeadm.port import LiveKubeadm
lazy from pawl.core.adapters.observer.live import api_urls
lazy from pawl.core.adapters.transports import TransportFactory, default_transport
lazy from pawl.core.engine.lease_watch import LeaseWatch
lazy from pawl.core.kubeconfig.login import Login
lazy from pawl.core.model.facts.cluster import EtcdMember
lazy from pawl.core.ports.add_ons import AddOns
lazy from pawl.core.ports.etcd import Etcd
lazy from pawl.core.ports.hooks import Hooks
lazy from pawl.core.ports.hosts import Kubeadm
lazy from pawl.core.ports.kube import Kube, LeaderLeases
lazy from pawl.core.ports.pod_network import PodNetwork
lazy from pawl.core.ports.temporary_changes import TemporaryChanges
lazy from pawl.core.ports.workloads import WorkloadReader
lazy from pawl.core.verify.checks.pack_runner import PackRunner

MISSING_ETCD = "etcd: is missing; add `endpoints`, `ca`, `cert` and `key`"
LIST_TIMEOUT_SECONDS = 30.0
"""Timeout for one list request in a scan. A page of a long list is slow on a busy API server."""


class ApiSession(HostSession):
    """A cluster session with etcd and Kubernetes clients, and the adapters that use them."""

    @property
    def _transport(self) -> TransportFactory:
        """Return the transport for etcd and Kubernetes API requests: direct or tunneled over
        SSH."""
        if not self.config.uses_ssh_tunnel:
            return default_transport
        return partial(SshTunnelTransport, self.connections)

    @cached_property
    def gateway(self) -> Gateway:
        if self.config.etcd is None:
            raise ConfigError(str(self.path), [MISSING_ETCD])
        gateway = Gateway(self.config.etcd, self.config.policy.timeouts.read, self._transport)
        self._stack.push_async_callback(gateway.aclose)
        return gateway

    @cached_property
    def etcd(self) -> Etcd:
        port = self.config.etcd_port
        return GatewayEtcd(self.gateway, lambda: self.inventory.with_role("etcd"), port)

    async def etcd_members(self) -> tuple[EtcdMember, ...]:
        """Return the status of the etcd members, without reading their hosts."""
        await self.inventory.refresh()  # Members may run on the machines of a group.
        reader = EtcdReader(self.gateway, self.config.etcd_port)
        members, _ = await reader.read(self.inventory.with_role("etcd"))
        return members

    @cached_property
    def _list_cache(self) -> ListCache:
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

    @cached_property
    def _kube_login(self) -> Login:
        return Login(self._pinned_kubeconfig.context)

    def _client(self, seconds: float) -> KubeClient:
        """Return a new Kubernetes API client with a per-request timeout of `seconds`."""
        api = self.config.api
        client = KubeClient(
            self._kube_login,
            api.endpoint,
            seconds,
            lambda: api_urls(self.config, self.inventory),
            self._list_cache,
            self._transport,
            api.tls_server_name,
        )
        self._stack.push_async_callback(client.aclose)
        return client

    @cached_property
    def _child_kubeconfig(self) -> PathLike[str]:
        """Return `kubeconfig` with the failover to the individual API servers."""
        if self.config.simulator:
            return self.kubeconfig
        name = self.config.api.tls_server_name
        return ChildKubeconfig(self._pinned_kubeconfig, lambda: self.kube_client, name)

    @cached_property
    def kube(self) -> Kube:
        return ApiKube(self.kube_client)

    @cached_property
    def add_ons(self) -> AddOns:
        return LiveAddOns(
            self.kube_client,
            directory=self.path.resolve().parent,
            kubeconfig=self._child_kubeconfig,
            log=self.state_dir / "add-on.log",
            configured=self.config.add_ons,
        )

    @cached_property
    def pod_network(self) -> PodNetwork:
        return ApiPodNetwork(self.kube_client)

    @cached_property
    def hooks(self) -> Hooks:
        return LiveHooks(
            self.hosts,
            directory=self.path.resolve().parent,
            kubeconfig=self._child_kubeconfig,
            state=self.state_dir,
            environment=self._aws_variables,
        )

    @cached_property
    def holders(self) -> LeaderLeases:
        return ApiHolders(self.kube_client, self.clock)

    @cached_property
    def lease(self) -> LeaseWatch:
        return LeaseWatch(ApiLease(self.kube_client, self.clock))

    @cached_property
    def temporary_changes(self) -> TemporaryChanges:
        return ApiTemporaryChanges(self.kube_client)

    @cached_property
    def workloads(self) -> WorkloadReader:
        return ApiWorkloads(self.kube_client)

    async def api_facts(self) -> ApiFacts:
        """Read the cluster settings that determine which Kubernetes release notes apply from the
        Kubernetes API."""
        return await api_facts(self.kube_client)

    @cached_property
    def kubeadm(self) -> Kubeadm | None:
        layout, timeouts = self.config.layout, self.config.policy.timeouts
        if layout.kind != "kubeadm":
            return None
        return LiveKubeadm(self.hosts, self.kube_client, self.artifacts, layout, timeouts)

    @cached_property
    def pack_runners(self) -> tuple[PackRunner, ...]:
        return tuple(self.load_pack_runner(Path(p)) for p in self.config.policy.packs)

    def load_pack_runner(self, path: Path) -> PackRunner:
        return pack_runner(path, self.config, lambda: self.kube_client, self._child_kubeconfig)
