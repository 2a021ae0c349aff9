"""Gives pawl false evidence about a simulated cluster, which itself is not affected.

One source refuses connections, hangs until the timeout, returns nothing, or keeps returning the
data of the moment at which the fault began. The results are those of the live adapters.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, get_args

import anyio
from msgspec.structs import replace

from pawl.app.simulated.simulation import SESSION_FACTORY
from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import (
    ApiServer,
    BalancerMember,
    ClusterState,
    Controller,
    EtcdMember,
    Host,
    Node,
    Unread,
)
from pawl.core.ports.etcd import Hash, Snapshot
from pawl.core.ports.observer import ALL_PARTS, Sample, StatePart
from pawl.core.ports.watch import Listed, WatchEvent, WatchKind, WatchLost
from pawl.simulator import watchdog
from pawl.simulator.cluster import SimSession
from pawl.simulator.hooks import SimHooks
from pawl.simulator.hosts import SimHosts, SimKubeadm, SimRuntime
from pawl.simulator.kubernetes.kube import SimKube
from pawl.simulator.machine import SimHost
from pawl.simulator.observe import snapshot
from pawl.simulator.observer import SimObserver
from pawl.simulator.ports import SimBalancer, SimEtcdPort
from pawl.simulator.process import PawlProcess, SimPort
from pawl.simulator.world import World

MODES = ("refuses", "hangs", "empty", "stale")
TIMEOUT_SECONDS = 10.0


class FalseEvidence:
    """A source that misleads pawl from `begin()` until the end of `installed()`.

    Attributes:
        source: "etcd", "api", "ssh", "balancer", "nodes" or "watch".
        hosts: For the first three sources, the hosts about which the evidence is false.
    """

    def __init__(self, world: World, source: str, mode: str, hosts: Collection[str] = ()) -> None:
        self.world, self.source, self.mode, self.hosts = world, source, mode, hosts
        self.begun = asyncio.Event()
        self.old = snapshot(world)

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Apply the fault to the commands that a `Drill` runs in this block."""
        token = SESSION_FACTORY.set(partial(_Session, self))
        try:
            yield
        finally:
            SESSION_FACTORY.reset(token)

    def begin(self) -> None:
        self.old = snapshot(self.world)
        self.begun.set()

    def mode_of(self, source: str, host: str = "") -> str:
        """Return how a source is failing now, or "" if its evidence is true."""
        applies = self.begun.is_set() and source == self.source and (not host or host in self.hosts)
        return self.mode if applies else ""

    def errors(self, source: str) -> list[Unread]:
        why = {"refuses": "connection refused", "hangs": "timed out"}.get(self.mode)
        return [Unread(source=source, why=why)] if why else []


class _Port(SimPort):
    def __init__(self, process: PawlProcess, evidence: FalseEvidence) -> None:
        super().__init__(process)
        self._evidence = evidence

    async def _connect(self, source: str, host: str = "") -> str:
        """Raise `Unreachable` if the source refuses or hangs. Otherwise, return its mode."""
        mode = self._evidence.mode_of(source, host)
        if mode in ("refuses", "hangs"):
            await self._process.spend(TIMEOUT_SECONDS if mode == "hangs" else 0.05)
            raise Unreachable(f"{source} {host}: {self._evidence.errors(source)[0].why}.")
        return mode


class _Observer(_Port, SimObserver):
    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        state = await super().observe(known, sample)
        await self._hang(ALL_PARTS, sample.hosts if sample else self._evidence.hosts)
        return state

    async def refresh(
        self,
        state: ClusterState,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        fresh = await super().refresh(state, *hosts, parts=parts, nodes=nodes)
        await self._hang({*parts, "nodes"} if nodes else parts, hosts)
        return fresh

    async def _hang(self, parts: Collection[str], hosts: Collection[str]) -> None:
        """Delay the result, so that the data from the other sources is as old as the timeout."""
        modes = [self._evidence.mode_of(part) for part in parts]
        modes += [self._evidence.mode_of("ssh", host) for host in hosts]
        affected, existing = self._evidence.hosts, self._evidence.world.hosts
        is_deleted = affected and existing.keys().isdisjoint(affected)  # pawl no longer polls them.
        if "hangs" in modes and not (is_deleted and self._evidence.source in ("etcd", "api")):
            await self._process.spend(TIMEOUT_SECONDS)

    async def read_node(self, known: Node) -> Node | None:
        return None if self._evidence.mode_of("nodes") else await super().read_node(known)

    async def read_workers(
        self, state: ClusterState, names: Sequence[str], *, full: bool
    ) -> ClusterState | None:
        if self._evidence.mode_of("ssh"):
            return None  # `read_parts` then reads them.
        return await super().read_workers(state, names, full=full)

    def _snapshot(self, reuse: Mapping[str, Host] | None = None) -> ClusterState:
        # The simulator derives from this state whether etcd's member list is readable.
        state = super()._snapshot(reuse)
        return _false_etcd(self._evidence, state) if self._evidence.mode_of("etcd") else state

    def _read(self, reuse: Mapping[str, Host] | None = None) -> ClusterState:
        evidence, state = self._evidence, super()._read(reuse)
        if evidence.mode_of("api"):
            return _false_api_servers(evidence, state)
        if evidence.mode_of("ssh"):
            return _false_hosts(evidence, state, set(evidence.hosts) - set(reuse or ()))
        if mode := evidence.mode_of("balancer"):
            members = evidence.old.balancer if mode == "stale" else ()
            return _with_errors(replace(state, balancer=members), evidence.errors("load balancer"))
        if (mode := evidence.mode_of("nodes")) and state.nodes:
            nodes = evidence.old.nodes if mode == "stale" else ()
            return _with_errors(replace(state, nodes=nodes), evidence.errors("nodes"))
        return state


def _with_errors(
    state: ClusterState, errors: Sequence[Unread], hidden: Collection[str] = ()
) -> ClusterState:
    """Return the state with these read errors, and without those of the `hidden` sources."""
    return replace(state, unread=(*(u for u in state.unread if u.source not in hidden), *errors))


def _false_etcd(evidence: FalseEvidence, state: ClusterState) -> ClusterState:
    members = []
    for member in state.members:
        if member.host not in evidence.hosts:
            members.append(member)
        elif evidence.mode == "stale":
            old = evidence.old.member(member.host) or member
            # Only the status can be old. etcd guarantees that a linearizable read is current, and
            # pawl's quorum rule depends on that.
            members.append(replace(old, healthy=member.healthy))
        else:
            members.append(
                EtcdMember(
                    name=member.name,
                    host=member.host,
                    member_id=member.member_id,
                    client_url=member.client_url,
                    peer_urls=member.peer_urls,
                    endpoint="closed" if evidence.mode == "refuses" else "",
                )
            )
    if any(m.endpoint == "closed" for m in members) and any(m.version for m in members):
        # The members that respond report their connections to the others.
        is_alive = evidence.world.etcd.alive
        members = [m if m.version else replace(m, is_connected=is_alive(m.host)) for m in members]
    sources = [f"etcd status at {host}" for host in evidence.hosts]
    errors = [error for source in sources for error in evidence.errors(source)]
    return _with_errors(replace(state, members=tuple(members)), errors, sources)


def _false_api_servers(evidence: FalseEvidence, state: ClusterState) -> ClusterState:
    servers, sources = [], []
    for server in state.api_servers:
        if server.host in evidence.hosts:
            old = evidence.old.api_server(server.host) if evidence.mode == "stale" else None
            servers.append(old or ApiServer(host=server.host, url=server.url))
            sources.append(f"kube-apiserver on {server.host}")
        else:
            servers.append(server)
    errors = [error for source in sources for error in evidence.errors(source)]
    return _with_errors(replace(state, api_servers=tuple(servers)), errors, sources)


def _false_hosts(evidence: FalseEvidence, state: ClusterState, names: set[str]) -> ClusterState:
    """Replace these hosts, and the controllers that pawl observes through them."""
    is_stale, errors = evidence.mode == "stale", []
    hosts = {host.name: host for host in state.hosts}
    for name in sorted(names):
        host = hosts[name]
        silent = Host(name=name, address=host.address, roles=host.roles, pool=host.pool)
        hosts[name] = (evidence.old.host(name) if is_stale else None) or silent
        errors += evidence.errors(f"host {name}")
        if evidence.mode == "empty":
            errors.append(Unread(source=f"host {name}", why="no output", cause="inspection"))
    controllers: list[Controller] = [c for c in state.controllers if c.host not in names]
    controllers += [c for c in evidence.old.controllers if c.host in names and is_stale]
    false = replace(state, hosts=tuple(hosts.values()), controllers=tuple(controllers))
    return _with_errors(false, errors, [f"host {name}" for name in names])


class _Hosts(_Port, SimHosts):
    async def reach(self, host: str) -> tuple[World, SimHost]:
        await self._connect("ssh", host)
        return await super().reach(host)

    async def watch_cordon(self, host: str, node: str, owner: str, epoch: int) -> None:
        await self._connect("ssh", host)
        await super().watch_cordon(host, node, owner, epoch)

    async def postpone_recovery(self, epoch: int) -> None:
        world = await self._process.spend(0.0)
        for host in world.hosts.values():
            is_cut_off = self._evidence.mode_of("ssh", host.name) in ("refuses", "hangs")
            if host.up and not is_cut_off:
                watchdog.renew(world, host)


class _Etcd(_Port, SimEtcdPort):
    async def connected_peers(self, host: str, peer_count: int) -> frozenset[str]:
        mode = await self._connect("etcd", host)
        if not mode:
            return await super().connected_peers(host, peer_count)
        peers = self._evidence.old.members if mode == "stale" else ()
        return frozenset(m.member_id for m in peers if m.healthy and m.host != host)

    async def move_leader(self, leader_host: str, to_host: str, timeout: float) -> None:
        await self._connect("etcd", leader_host)
        await super().move_leader(leader_host, to_host, timeout)

    async def remove_member(self, host: str, member_id: str) -> None:
        await self._connect("etcd", host)
        await super().remove_member(host, member_id)

    async def snapshot(self, host: str, directory: Path, cluster: str) -> Snapshot:
        await self._connect("etcd", host)
        return await super().snapshot(host, directory, cluster)

    async def hashes(
        self, of: Collection[str] = (), *, only_ready: bool = False
    ) -> tuple[Hash, ...]:
        found = await super().hashes(of, only_ready=only_ready)
        return tuple(h for h in found if self._evidence.mode_of("etcd", h.host) in ("", "stale"))


class _Balancer(_Port, SimBalancer):
    async def _reach(self, epoch: int) -> World:
        await self._connect("balancer")
        return await super()._reach(epoch)

    async def members(self) -> tuple[BalancerMember, ...]:
        if mode := await self._connect("balancer"):
            return self._evidence.old.balancer if mode == "stale" else ()
        return await super().members()

    async def connection_count(self, name: str) -> int | None:
        if mode := await self._connect("balancer"):
            return 0 if mode == "stale" else None
        return await super().connection_count(name)


class _Kube(_Port, SimKube):
    async def watch(
        self,
        on_change: Callable[[WatchEvent], None],
        first_drain: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        """Watch until the fault begins. A stale watch then reports each event a minute late."""
        evidence = self._evidence

        def deliver(event: WatchEvent) -> None:
            if not (mode := evidence.mode_of("watch")):
                on_change(event)
            elif mode == "stale":
                evidence.world.later(60.0, partial(on_change, event))

        async with anyio.create_task_group() as group:
            group.start_soon(super().watch, deliver, first_drain)
            await evidence.begun.wait()
            for kind in get_args(WatchKind):
                if evidence.mode_of("watch") == "refuses":
                    on_change(WatchLost(what=kind, why="connection refused"))
                elif evidence.mode_of("watch") == "empty":
                    on_change(Listed(what=kind, items=()))


class _Session(SimSession):
    def __init__(self, evidence: FalseEvidence, *arguments: Any) -> None:
        super().__init__(*arguments)
        process = self.process
        self.observer = _Observer(process, evidence)
        self.etcd = _Etcd(process, evidence)
        self.balancer = _Balancer(process, evidence)
        self.kube = _Kube(process, evidence)
        self.hosts = _Hosts(process, evidence)
        self.runtime = SimRuntime(process, self.hosts, packages=self.kubeadm is not None)
        self.kubeadm = SimKubeadm(process, self.hosts) if self.kubeadm else None
        self.hooks = SimHooks(process, self.hosts)
