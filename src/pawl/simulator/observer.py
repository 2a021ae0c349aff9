"""The simulated `Observer`. It shares the merging of partial reads with the live observer."""

from collections.abc import Collection, Mapping, Sequence

from msgspec.structs import replace

from pawl.core.model.errors import Unreachable
from pawl.core.model.facts.cluster import (
    ClusterState,
    EtcdMember,
    Host,
    Node,
    Unread,
    with_known_evidence,
)
from pawl.core.ports.observer import ALL_PARTS, Sample, StatePart
from pawl.core.ports.refresh import Reading, is_skipped, refresh, with_missing_nodes_error
from pawl.simulator.observe import observe_host, observe_node, snapshot
from pawl.simulator.process import SimPort

OBSERVE = 0.3
REFRESH = 0.1
CONNECT_TIMEOUT_SECONDS = 5.0
"""The time until a client gives up on a machine that is powered off."""


class SimObserver(SimPort):
    """Reads the simulated cluster at the end of each request, or at its start with `slow_reads`."""

    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        remaining = await self._begin_read(OBSERVE)
        state = with_missing_nodes_error(self._read())
        await self._end_read(remaining)
        if known is None or sample is None:
            return state
        stale = {h.name: h for h in known.hosts if h.name not in sample.hosts and not h.group}
        sources = {f"host {name}" for name in stale}
        unread = (
            *(u for u in known.unread if u.source in sources),
            *(u for u in state.unread if u.source not in sources),
        )
        return replace(state, hosts=tuple(stale.get(h.name, h) for h in state.hosts), unread=unread)

    async def refresh(
        self,
        state: ClusterState,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        world, remaining = self._process.world, await self._begin_read(REFRESH)
        fresh = await refresh(self, state, hosts, parts, nodes)
        await self._end_read(remaining)
        if nodes or parts & {"api", "nodes"}:
            await self._process.hang()
        elif "etcd" in parts and any(
            not h.up for n, h in world.hosts.items() if n in world.etcd.members
        ):
            await self._process.spend(CONNECT_TIMEOUT_SECONDS)
        return fresh

    async def read_node(self, known: Node) -> Node | None:
        world = self._process.world
        if "nodes" in world.silent or not any(map(world.api_ready, world.hosts)):
            raise Unreachable("connection refused")
        return observe_node(world, known.name, known.pods) if known.name in world.nodes else None

    async def read_workers(
        self, state: ClusterState, names: Sequence[str], *, full: bool
    ) -> ClusterState | None:
        world, offset = self._process.world, self._process.clock.offset
        if not all(name in world.hosts and world.hosts[name].up for name in names):
            return None
        hosts = [observe_host(world, name, offset) for name in names]
        if not full:
            hosts = [_with_startup_facts(host, state.host(host.name)) for host in hosts]
        return ClusterState(cluster=state.cluster, taken_at=world.now + offset, hosts=tuple(hosts))

    async def read_parts(
        self,
        state: ClusterState,
        hosts: Collection[str],
        parts: frozenset[StatePart],
        nodes: Collection[str] | None,
    ) -> Reading:
        # Machines in a group have no SSH access. Their state is read together with the nodes.
        skipped = {
            h.name: h
            for h in state.hosts
            if ("nodes" not in parts if h.group else h.name not in hosts)
        }
        fresh = self._read(skipped)
        found = list(fresh.hosts)
        for index, host in enumerate(found):
            if host.name not in skipped and "startup" not in parts:
                found[index] = _with_startup_facts(host, state.host(host.name))
        controllers = []
        for controller in fresh.controllers:
            known = state.controller(controller.component, controller.host)
            if known and controller.host in skipped:
                controllers.append(replace(known, leader=controller.leader))
            else:
                controllers.append(controller)
        unread = tuple(u for u in fresh.unread if not is_skipped(u, parts, skipped))
        read = replace(fresh, hosts=tuple(found), controllers=tuple(controllers), unread=unread)
        return Reading(read, parts, skipped)

    def _read(self, reuse: Mapping[str, Host] | None = None) -> ClusterState:
        return _readable_state(self._snapshot(reuse))

    def _snapshot(self, reuse: Mapping[str, Host] | None = None) -> ClusterState:
        return snapshot(self._process.world, self._process.clock.offset, reuse)

    async def _begin_read(self, seconds: float) -> float:
        """Wait until a request of this duration reads the cluster, and return the rest of it."""
        if self._process.world.slow_reads:
            self._process.world.advance()
            return seconds
        await self._process.spend(seconds)
        return 0.0

    async def _end_read(self, remaining: float) -> None:
        if remaining:
            await self._process.spend(remaining)


def _with_startup_facts(host: Host, known: Host | None) -> Host:
    """Return the host with the earlier values of the facts that only a full read updates."""
    polled = with_known_evidence(host, known) if known and not known.missing else None
    if known is None or polled is None:
        return host
    return replace(
        polled,
        missing={},
        manifests=known.manifests,
        disk_free=known.disk_free,
        certificates=known.certificates,
        package_sources=known.package_sources,
        awaits_reboot=known.awaits_reboot and host.awaits_reboot,
        boot_problems=known.boot_problems,
    )


def _unlisted(member: EtcdMember) -> EtcdMember:
    """Return what an endpoint reports if there is no member list to compare it with."""
    if member.endpoint == "foreign":
        member = replace(member, endpoint="", cluster_id="c2")
    return replace(member, member_id="")


def _readable_state(state: ClusterState) -> ClusterState:
    """Remove what cannot be read from a cluster state: etcd's member list without quorum, and the
    nodes and add-ons without a ready API server."""
    if state.members and not any(member.healthy for member in state.members):
        endpoints = tuple(map(_unlisted, state.members))
        has_response = any(member.version for member in endpoints)
        listing = Unread(
            source="etcd member list",
            why="etcd may have lost quorum",
            endpoints=endpoints if has_response else (),
        )
        state = replace(state, members=(), unread=(*state.unread, listing))
    if not state.api_servers or state.has_api:
        return state
    unread = (*state.unread, Unread(source="nodes", why="connection refused"))
    return replace(state, nodes=(), add_ons=(), kubeadm=None, unread=unread)
