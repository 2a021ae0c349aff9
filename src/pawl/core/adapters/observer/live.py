"""Reads the state of a live cluster from all data sources concurrently, each with a timeout.
Implements the `Observer` interface.

A source that fails is recorded in `unread` and does not affect the others.
"""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial

import msgspec

from pawl.core.adapters.deadlines import READ_SETTING, SSH_SETTING
from pawl.core.adapters.etcd.reader import EtcdReader
from pawl.core.adapters.hosts.api_workers import api_workers
from pawl.core.adapters.hosts.inventory import Inventory
from pawl.core.adapters.hosts.reader import HostReader
from pawl.core.adapters.kube.apiserver import (
    advertised_api_servers,
    api_server_url,
    read_api_server,
    unlisted_api_servers,
)
from pawl.core.adapters.kube.applications import read_unavailable_apis
from pawl.core.adapters.kube.client import KubeClient
from pawl.core.adapters.kube.lease import ApiLease
from pawl.core.adapters.kube.port import ApiKube
from pawl.core.adapters.kube.reader import KubeFacts, KubeReader
from pawl.core.adapters.observer import without_ssh
from pawl.core.adapters.observer.controllers import controllers_of
from pawl.core.kubeconfig.credential import CredentialsUnavailable
from pawl.core.model.errors import InspectionFailed, PawlError
from pawl.core.model.facts.add_ons import add_on_workloads, unit_add_ons
from pawl.core.model.facts.cluster import (
    ApiServer,
    BalancerMember,
    ClusterState,
    EtcdMember,
    Host,
    KubeadmState,
    Node,
    Unread,
)
from pawl.core.model.facts.groups import Group, GroupProgress
from pawl.core.model.kube.api_common import ApiObject
from pawl.core.model.kube.api_objects import NodePart
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.machines import ApiWorker, HostConfig, UnlistedHost
from pawl.core.ports.balancer import Balancer
from pawl.core.ports.clock import Clock
from pawl.core.ports.observer import ALL_PARTS, Sample, StatePart
from pawl.core.ports.refresh import Reading, refresh, with_missing_nodes_error, with_proxy_versions
from pawl.core.ports.shared_call import SharedCall

HOST_TIMEOUT_FACTOR = 6
"""The timeout for reading one host, as a multiple of `timeouts.ssh`.

Reading a host takes several commands. An unresponsive host fails earlier, when the first command
times out.
"""
MAX_CONCURRENT_HOSTS = 64
"""The number of hosts that are read concurrently.

An SSH handshake takes 5 ms of the runner's CPU, so a thousand simultaneous handshakes would all
time out.
"""


class LiveObserver:
    """Reads the cluster state from hosts, etcd, the Kubernetes API and the load balancer."""

    def __init__(
        self,
        config: Config,
        *,
        inventory: Inventory,
        hosts: HostReader,
        etcd: EtcdReader | None,
        kube: KubeClient,
        balancer: Balancer | None,
        clock: Clock,
    ) -> None:
        self._config = config
        self._inventory = inventory
        self._hosts = hosts
        self._etcd = etcd
        self._client = kube
        self._kube = KubeReader(kube, add_on_workloads(config), config.add_ons)
        self._balancer = balancer
        self._clock = clock
        self._host_limit = asyncio.Semaphore(MAX_CONCURRENT_HOSTS)
        self._host_reads = defaultdict[str, SharedCall[tuple[Host, list[Unread]]]](SharedCall)
        """Combines the concurrent reads of each host."""
        self._latest: dict[str, Host] = {}
        """The last result for each host, so that only one caller reads it fully after a reboot."""

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        # Log in before any deadline starts. The reads below report a failure.
        with suppress(CredentialsUnavailable):
            await self._client.login.credential()
        taken_at = self._clock.now()
        failures: list[Unread] = []
        groups = await self._read_groups(failures)
        has_all_groups = not failures
        names = sample.nodes if sample else None
        listed = await self._read_source("nodes", self._read_api_hosts(names), None, failures)
        inventory = self._inventory.all()
        before = {h.name: h for h in known.hosts} if known is not None else {}
        control_plane_count = len(self._inventory.with_role("control-plane")) + sum(
            m.terminating for g in groups if g.role == "control-plane" for m in g.machines
        )
        # Skip the check for unlisted API servers during a run: a server that was just replaced is
        # still advertised for a few seconds.
        first = known is None or not known.complete
        due = _due_hosts(inventory, sample.hosts, before) if sample else inventory
        if known is not None:
            skipped = {f"host {h.name}" for h in inventory} - {f"host {h.name}" for h in due}
            failures += [u for u in known.unread if u.source in skipped]
        read_hosts, etcd, apis, kube, balancer, unlisted = await asyncio.gather(
            self._read_hosts(due, failures, before),
            self._read_etcd(),
            self._api_servers(failures, load=known is None),
            self._kube.read(inventory, listed, names),
            self._read_balancer(failures),
            self._read_source(
                "API servers", unlisted_api_servers(self._client, control_plane_count), (), failures
            )
            if first and has_all_groups and self._has_listed_servers
            else _unchanged(()),
        )
        members, etcd_unread = etcd
        latest = before | {h.name: h for h in read_hosts}
        hosts = await self._with_node_facts(
            tuple(latest[h.name] for h in inventory), kube, failures
        )
        if not self._config.api.direct:
            apis = await self._indirect_api_servers(hosts, failures)
        if known is None:
            members = tuple(await asyncio.gather(*map(self._with_certificate, members)))
            hosts = tuple([await self._with_served_certificates(h, members, apis) for h in hosts])
        unavailable_apis = await self._read_source(
            "APIServices",
            _unchanged(()) if kube.unread else read_unavailable_apis(self._client),
            (),
            failures,
        )
        uid = known.uid if known else ""
        if not any(u.source == "nodes" for u in kube.unread):
            read = self._client.find("/api/v1/namespaces/kube-system", ApiObject, 403)
            found = await self._read_source("kube-system UID", read, None, [] if uid else failures)
            uid = found.metadata.uid if found else uid
        state = ClusterState(
            cluster=self._config.cluster,
            uid=uid,
            taken_at=taken_at,
            hosts=hosts,
            etcd_access=self._etcd is not None,
            members=members,
            api_servers=apis,
            controllers=controllers_of(hosts, kube.leases, kube.nodes),
            nodes=with_proxy_versions(kube.nodes, hosts),
            unmanaged_nodes=tuple(n for n in kube.nodes if n.unmanaged_kind),
            balancer=balancer,
            groups=groups,
            progress=await self._read_progress(known, apis),
            unavailable_apis=unavailable_apis,
            budgets=kube.budgets,
            workloads=kube.workloads,
            add_ons=(*kube.add_ons, *unit_add_ons(hosts)),
            kubeadm=await self._read_kubeadm() if kube.nodes else None,
            unread=(*failures, *etcd_unread, *kube.unread, *unlisted),
        )
        return with_missing_nodes_error(state)

    async def refresh(
        self,
        state: ClusterState,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        return await refresh(self, state, hosts, parts, nodes)

    async def read_parts(
        self,
        state: ClusterState,
        hosts: Collection[str],
        parts: frozenset[StatePart],
        nodes: Collection[str] | None,
    ) -> Reading:
        taken_at = self._clock.now()
        failures: list[Unread] = []
        is_indirect = "api" in parts and not self._config.api.direct
        if is_indirect:
            parts |= {"nodes"}
        groups = await self._read_groups(failures) if "machines" in parts else ()
        known = self._inventory.all()
        previous = {h.name: h for h in state.hosts}
        to_read = _due_hosts(known, hosts, previous)
        read, (members, etcd_unread), apis, kube, balancer = await asyncio.gather(
            self._read_hosts(to_read, failures, previous, full="startup" in parts),
            self._read_etcd() if "etcd" in parts else _unchanged(((), ())),
            self._api_servers(failures) if "api" in parts else _unchanged(state.api_servers),
            self._kube.refresh(known, state, nodes) if "nodes" in parts else _unchanged(None),
            self._read_balancer(failures) if "balancer" in parts else _unchanged(()),
        )
        fresh = {h.name: h for h in read}
        merged = tuple((fresh.get(h.name) or previous[h.name]) for h in known)
        if kube is None:
            kube = KubeFacts()
        else:
            merged = await self._with_node_facts(merged, kube, failures)
        if is_indirect:
            apis = await self._indirect_api_servers(merged, failures)
        found = ClusterState(
            cluster=state.cluster,
            taken_at=taken_at,
            hosts=merged,
            members=members,
            api_servers=apis,
            controllers=controllers_of(merged, kube.leases, kube.nodes),
            nodes=kube.nodes,
            balancer=balancer,
            groups=groups,
            progress=await self._read_progress(state, apis) if "machines" in parts else (),
            unread=(*failures, *etcd_unread, *kube.unread),
        )
        return Reading(found, parts, {h.name for h in known} - fresh.keys())

    async def read_node(self, known: Node) -> Node | None:
        host = self._inventory.get(known.host)
        return await self._kube.read_node(known, host) if host else None

    async def read_workers(
        self, state: ClusterState, names: Sequence[str], *, full: bool
    ) -> ClusterState | None:
        workers = [host for name in names if (host := self._inventory.get(name))]
        if len(workers) < len(names):
            return None
        taken_at, unread = self._clock.now(), list[Unread]()
        previous = {name: found for name in names if (found := state.host(name))}
        hosts = await self._read_hosts(workers, unread, previous, full=full)
        return ClusterState(
            cluster=state.cluster, taken_at=taken_at, hosts=hosts, unread=tuple(unread)
        )

    async def _read_kubeadm(self) -> KubeadmState | None:
        """Read kubeadm-config. An error is not recorded, because the cluster's health does not
        depend on it, and the planner treats an unknown version as different from any target."""
        if not self._config.layout.supports.kubeadm_phases:
            return None
        read = ApiKube(self._client).kubeadm_state()
        return await self._read_source("kubeadm-config", read, None, [])

    async def _read_groups(self, failures: list[Unread]) -> tuple[Group, ...]:
        groups, unread = await self._inventory.refresh()  # Each driver has its own timeouts.
        failures.extend(unread)
        return groups

    async def _read_progress(
        self, known: ClusterState | None, apis: Sequence[ApiServer]
    ) -> tuple[GroupProgress, ...]:
        """Read the unfinished replacements from pawl's Lease, or keep the known ones on an error.
        They only explain outages, so missing ones cannot make a cluster look healthy."""
        if self._config.groups and any(a.ready for a in apis):
            with suppress(PawlError):
                lease = await ApiLease(self._client, self._clock).read()
                return lease.progress if lease else ()
        return known.progress if known else ()

    @property
    def _has_listed_servers(self) -> bool:
        """Return whether pawl.yaml defines the control plane's hosts or groups."""
        config = self._config
        return bool(config.hosts) or any(g.role == "control-plane" for g in config.groups)

    async def _read_api_hosts(self, names: Collection[str] | None) -> list[NodePart] | None:
        """Add the hosts that only the Kubernetes API knows to the inventory. If they cannot be
        read, it keeps those of the previous observation. Return the nodes if they were listed."""
        config, inventory = self._config, self._inventory
        if self._has_listed_servers and not config.workers.from_api:
            return None
        all_nodes = await self._kube.list_nodes(names)
        nodes = [n for n in all_nodes if n.instance_id not in inventory.machine_ids]
        found: list[HostConfig] = []
        if not self._has_listed_servers:
            servers = dict(await advertised_api_servers(self._client))
            found += without_ssh.hosts_from_nodes(nodes, servers)
        if config.groups or config.workers.from_api:
            found = [h for h in found if "control-plane" in h.roles]
        if config.workers.from_api:
            listed = (*inventory.listed(), *found)
            found += api_workers(nodes, listed, config.workers.pool_label, config.layout)
        inventory.set_api_hosts(found)
        return all_nodes

    async def _read_etcd(self) -> tuple[tuple[EtcdMember, ...], tuple[Unread, ...]]:
        if self._etcd is None:
            return (), ()
        hosts = self._inventory.with_role("etcd")
        is_grouped = any(g.role == "etcd" for g in self._config.groups)
        if not hosts and (is_grouped or self._config.has_joining_members):
            owner = "etcd group" if is_grouped else "control plane"
            why = f"the {owner} has no machine with an address"
            return (), (Unread(source="etcd member list", why=why),)
        return await self._etcd.read(hosts)

    async def _with_node_facts(
        self, hosts: tuple[Host, ...], kube: KubeFacts, failures: list[Unread]
    ) -> tuple[Host, ...]:
        if all(h.ssh for h in hosts) or any(u.source == "nodes" for u in kube.unread):
            return hosts
        return await without_ssh.with_node_facts(self._client, hosts, kube.nodes, failures)

    async def _with_certificate(self, member: EtcdMember) -> EtcdMember:
        served = await self._etcd.certificate(member) if self._etcd and member.healthy else None
        return msgspec.structs.replace(member, certificate=served)

    async def _with_served_certificates(
        self, host: Host, members: Sequence[EtcdMember], apis: Sequence[ApiServer]
    ) -> Host:
        """Add the certificates of its API server and etcd member to a host without SSH."""
        if host.ssh:
            return host
        urls = (a.url for a in apis if a.host == host.name and a.url and a.ready)
        found = [await self._client.certificate(url) for url in urls]
        found += [m.certificate for m in members if m.host == host.name]
        return msgspec.structs.replace(host, certificates=tuple(filter(None, found)))

    async def _read_balancer(self, failures: list[Unread]) -> tuple[BalancerMember, ...]:
        if self._balancer is None:
            return ()
        return await self._read_source("load balancer", self._balancer.members(), (), failures)

    async def _read_hosts(
        self,
        hosts: Iterable[HostConfig],
        failures: list[Unread],
        known: Mapping[str, Host] = frozendict(),
        *,
        full: bool = False,
    ) -> tuple[Host, ...]:
        """Read the state of the given hosts. Slowly changing data, such as certificates, is reused
        from the earlier results in `known` unless `full` is set."""

        async def read_once(host: HostConfig, kinds: Sequence[str]) -> tuple[Host, list[Unread]]:
            before, latest = (
                None if "full" in kinds else known[host.name],
                self._latest.get(host.name),
            )
            if before and latest and latest.reachable and latest.boot_id != before.boot_id:
                before = latest
            errors: list[Unread] = []
            silent = Host(name=host.name, address=host.address, roles=host.roles, pool=host.pool)
            async with self._host_limit:  # the timeout starts after the semaphore is acquired
                read = self._hosts.read(host, before)
                found = await self._read_source(
                    f"host {host.name}", read, silent, errors, is_host=True
                )
            if isinstance(host, ApiWorker):
                verified = self._inventory.verified.get(host.name, "")
                found = msgspec.structs.replace(found, verified_address=verified)
            self._latest[host.name] = found
            return found, errors

        async def read_host(host: HostConfig) -> Host:
            if isinstance(host, UnlistedHost):
                last = known.get(host.name)
                is_same = last and (last.address, last.roles) == (host.address, host.roles)
                return last if last and is_same else without_ssh.unobserved(host)
            kind = "full" if full or host.name not in known else "brief"
            found, errors = await self._host_reads[host.name].call(partial(read_once, host), kind)
            failures.extend(errors)
            return found

        return tuple(await asyncio.gather(*(read_host(h) for h in hosts)))

    async def _api_servers(
        self, failures: list[Unread], *, load: bool = False
    ) -> tuple[ApiServer, ...]:
        """Read the status of all API servers. If `load` is true, also read their number of
        in-flight requests, which a running upgrade does not need."""
        if not self._config.api.direct:
            return ()
        port = self._config.api.port

        async def read_server(host: HostConfig) -> ApiServer:
            server, unread = await read_api_server(self._client, host, port, load=load)
            failures.extend(unread)
            return server

        control_planes = self._inventory.with_role("control-plane")
        return tuple(await asyncio.gather(*(read_server(h) for h in control_planes)))

    async def _indirect_api_servers(
        self, hosts: Sequence[Host], failures: list[Unread]
    ) -> tuple[ApiServer, ...]:
        """Read the API servers from their mirror pods. If there are none, and pawl does not replace
        the servers, the response of the cluster endpoint represents all of them."""
        api, servers = self._config.api, [h for h in hosts if "control-plane" in h.roles]
        if not servers or any(h.group or h.component("kube-apiserver").pod for h in servers):
            return tuple(map(without_ssh.mirrored_api_server, servers))
        first, url = self._inventory.with_role("control-plane")[0], api.endpoint.rstrip("/")
        server, unread = await read_api_server(self._client, first, api.port, load=False, url=url)
        failures.extend(unread)
        return tuple(msgspec.structs.replace(server, host=h.name) for h in servers)

    async def _read_source[T](
        self,
        source: str,
        work: Awaitable[T],
        empty: T,
        failures: list[Unread],
        *,
        is_host: bool = False,
    ) -> T:
        timeouts = self._config.policy.timeouts
        seconds = HOST_TIMEOUT_FACTOR * timeouts.ssh if is_host else 2 * timeouts.read
        try:
            async with asyncio.timeout(seconds):
                return await work
        except InspectionFailed as error:
            failures.append(Unread(source=source, why=str(error), cause="inspection"))
        except PawlError as error:
            failures.append(Unread(source=source, why=str(error)))
        except TimeoutError:
            why = f"timed out after {seconds:g} s (see {SSH_SETTING if is_host else READ_SETTING})"
            failures.append(Unread(source=source, why=why))
        return empty


def _due_hosts(
    hosts: Iterable[HostConfig], requested: Collection[str], previous: Mapping[str, Host]
) -> list[HostConfig]:
    """Return the requested hosts, and those that are new or have a new address."""
    return [
        h
        for h in hosts
        if h.name in requested or h.name not in previous or previous[h.name].address != h.address
    ]


async def _unchanged[T](value: T) -> T:
    return value


def api_urls(config: Config, inventory: Inventory) -> list[str]:
    """Return the URL of each API server, as fallbacks for when the load balancer is down."""
    hosts = inventory.with_role("control-plane") if config.api.direct else ()
    return [api_server_url(h, config.api.port) for h in hosts]


__all__ = ["KubeFacts", "LiveObserver", "api_urls"]
