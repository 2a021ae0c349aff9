"""The simulated adapters through which one pawl process accesses the simulated cluster.

Each call takes virtual time, processes the events that are due, fires the test's triggers, and then
has the same effect as the real adapter.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import IO

import msgspec

from pawl.core.model.errors import CheckExpired, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import BalancerMember, ClusterState, EtcdMember, Host, Unread
from pawl.core.model.facts.indexed import indexed
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.storage import StorageItem
from pawl.core.model.version import Minor, Version
from pawl.core.ports.artifacts import Artifact, ArtifactFile, ProgressCallback, ignore_progress
from pawl.core.ports.etcd import Hash, MemberRevision, Snapshot
from pawl.core.ports.hosts import CHECK_TTL_SECONDS
from pawl.core.ports.lease import LeaseRecord
from pawl.core.ports.observer import ALL_PARTS, SOURCE_PARTS, Sample, StatePart
from pawl.simulator import watchdog
from pawl.simulator.kubernetes.workloads import workload_facts
from pawl.simulator.machine import SimHost
from pawl.simulator.observe import snapshot, with_workers
from pawl.simulator.process import API, SSH, SimPort
from pawl.simulator.world import BalancerEntry, World

SNAPSHOT_BYTES = 20_000_000
OBSERVE = 0.3
REFRESH = 0.1
CONNECT_TIMEOUT_SECONDS = 5.0
"""The time until a client gives up on a machine that is powered off."""
_FIELDS: dict[StatePart, str] = {
    "machines": "groups",
    "etcd": "members",
    "api": "api_servers",
    "nodes": "nodes",
    "balancer": "balancer",
}
"""The field of `ClusterState` that each part updates."""


class SimClock(SimPort):
    def now(self) -> float:
        return self._process.clock.now()

    async def sleep(self, seconds: float) -> None:
        await self._process.spend(max(0.0, seconds))


class SimObserver(SimPort):
    async def observe(
        self, known: ClusterState | None = None, sample: Sample | None = None
    ) -> ClusterState:
        state = await self._observe_for(OBSERVE, self._snapshot)
        if known is None or sample is None:
            return state
        stale = {h.name: h for h in known.hosts if h.name not in sample.hosts and not h.group}
        sources = {f"host {name}" for name, host in stale.items() if host.reachable}
        return msgspec.structs.replace(
            state,
            hosts=tuple(stale.get(h.name, h) for h in state.hosts),
            unread=tuple(u for u in state.unread if u.source not in sources),
        )

    def _snapshot(self, reuse: Mapping[str, Host] | None = None) -> ClusterState:
        return _readable_state(snapshot(self._process.world, self._process.clock.offset, reuse))

    async def _observe_for(self, seconds: float, read: Callable[[], ClusterState]) -> ClusterState:
        """Simulate a read of the cluster state that takes `seconds`.

        Returns the state at the end of that time, or at its start if `slow_reads` is set.
        """
        process = self._process
        world = process.world
        if not world.slow_reads:
            await process.spend(seconds)
            return read()
        world.advance()
        state = read()
        await process.spend(seconds)
        return state

    async def refresh(
        self,
        state: ClusterState,
        *hosts: str,
        parts: frozenset[StatePart] = ALL_PARTS,
        nodes: Collection[str] | None = None,
    ) -> ClusterState:
        """Read the requested hosts and parts again. The other hosts and parts keep their values.

        Unlike `LiveObserver`, it can update all nodes if `nodes` names only some, and it always
        updates the machines of a group.
        """
        world, offset = self._process.world, self._process.clock.offset

        def read() -> ClusterState:
            is_scoped = (hosts or nodes) and parts <= {"startup"}
            scoped = with_workers(world, offset, state, hosts, nodes or ()) if is_scoped else None
            if scoped:
                return scoped
            requested = parts | frozenset[StatePart]({"nodes"}) if nodes else parts
            return _with_stale_parts(self._refreshed(state, hosts), state, requested)

        fresh = await self._observe_for(REFRESH, read)
        if nodes or parts & {"api", "nodes"}:
            await self._process.hang()
        elif "etcd" in parts and any(not world.hosts[m].up for m in world.etcd.members):
            await self._process.spend(CONNECT_TIMEOUT_SECONDS)
        if "startup" in parts:
            return fresh
        all_hosts = indexed(fresh, "hosts")
        for name in {*hosts, *(node.host for node in map(state.node, hosts) if node)}:
            if (known := state.host(name)) and (host := fresh.host(name)):
                with_cached_fields = msgspec.structs.replace(
                    host,
                    disk_free=known.disk_free,
                    certificates=known.certificates,
                    awaits_reboot=known.awaits_reboot and host.awaits_reboot,
                    boot_problems=known.boot_problems,
                )
                all_hosts = all_hosts.with_item(with_cached_fields)
        return msgspec.structs.replace(fresh, hosts=all_hosts)

    def _refreshed(self, state: ClusterState, hosts: Collection[str]) -> ClusterState:
        # The state of a machine in a group comes from the API, so it is always current.
        refreshed = {*hosts, *(h.name for h in state.hosts if h.group)}
        refreshed |= {n.host for n in state.nodes if n.name in refreshed}
        fresh = self._snapshot({h.name: h for h in state.hosts if h.name not in refreshed})
        previous_controllers = {(c.component, c.host): c for c in state.controllers}
        return msgspec.structs.replace(
            fresh,
            budgets=state.budgets,
            add_ons=state.add_ons,
            kubeadm=state.kubeadm,
            workloads=state.workloads,
            controllers=tuple(
                c if c.host in refreshed else previous_controllers.get((c.component, c.host), c)
                for c in fresh.controllers
            ),
        )


def _with_stale_parts(
    fresh: ClusterState, previous: ClusterState, requested: frozenset[StatePart]
) -> ClusterState:
    """Return `fresh` with the previous values and read errors of the parts that were not read."""
    sources = tuple(source for source, part in SOURCE_PARTS.items() if part not in requested)
    values = {name: getattr(previous, name) for p, name in _FIELDS.items() if p not in requested}
    if "nodes" not in requested:  # The version of kube-proxy is read from the node's host.
        values["nodes"] = tuple(
            msgspec.structs.replace(node, kube_proxy=(fresh.node(node.name) or node).kube_proxy)
            for node in previous.nodes
        )
    unread = (
        *(u for u in fresh.unread if not u.source.startswith(sources)),
        *(u for u in previous.unread if u.source.startswith(sources)),
    )
    return msgspec.structs.replace(fresh, unread=unread, **values)


def _unlisted(member: EtcdMember) -> EtcdMember:
    """Return what an endpoint reports if there is no member list to compare it with."""
    if member.endpoint == "foreign":
        member = msgspec.structs.replace(member, endpoint="", cluster_id="c2")
    return msgspec.structs.replace(member, member_id="")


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
        state = msgspec.structs.replace(state, members=(), unread=(*state.unread, listing))
    if not state.api_servers or any(server.ready for server in state.api_servers):
        return state
    unread = (*state.unread, Unread(source="nodes", why="connection refused"))
    return msgspec.structs.replace(state, nodes=(), add_ons=(), unread=unread)


def require_recent_check(world: World, host: SimHost, since: float | None) -> None:
    """Raise `CheckExpired` if the safety check that preceded a command is too old, as a real host
    does before it runs the command."""
    if since is not None and not 0 <= world.now - host.booted - since <= CHECK_TTL_SECONDS:
        raise CheckExpired(f"{host.name}: the safety check has expired.", 1.0)


class SimEtcdPort(SimPort):
    async def sample_traffic(self, host: str) -> None:
        """Do nothing, because a simulated link is measured at once."""

    async def connected_peers(self, host: str, peer_count: int) -> frozenset[str]:
        etcd = (await self._process.spend(API)).etcd
        if not etcd.alive(host):
            raise Unreachable(f"etcd member {host} does not respond.")
        peers = (h for h in etcd.up() if h != host and etcd.is_linked(host, h))
        return frozenset(etcd.members[h].member_id for h in peers)

    async def move_leader(self, leader_host: str, to_host: str, timeout: float) -> None:
        world = await self._process.spend(API)
        world.trigger("before", "move-leader", to_host)
        etcd = world.etcd
        if etcd.leader != leader_host:
            raise Temporary(f"etcd member {leader_host} is not the leader.", 0.5)
        if not etcd.alive(to_host):
            await self._process.spend(timeout)
            raise Unreachable(f"move-leader to {to_host} had no answer within {timeout:.0f} s.")
        etcd.lead(to_host)
        world.changed("move-leader", to_host)
        world.trigger("after", "move-leader", to_host)

    async def defragment(self, host: str, timeout: float) -> None:
        world = await self._process.spend(3.0)
        if world.etcd.leader == host and len(world.etcd.members) > 1:
            world.violations.append(f"etcd member {host} was defragmented while it was the leader")
        world.changed("defragment", host)

    async def revision(self, host: str) -> MemberRevision:
        raise Unreachable("The simulator does not model etcd revisions.")

    async def snapshot(self, host: str, directory: Path, cluster: str) -> Snapshot:
        world = await self._process.spend(0.9)
        if not world.etcd.alive(host):
            raise Unreachable(f"etcd member {host} does not answer.")
        world.changed("snapshot", host)
        revision = world.etcd.index()
        path = directory / f"{cluster}-{host}-{revision}.db"
        digest = hashlib.sha256(path.name.encode()).hexdigest()
        world.etcd.snapshots[str(path)] = (digest, world.etcd.cluster)
        return Snapshot(path=path, sha256=digest, size=SNAPSHOT_BYTES, revision=revision)

    async def test_restore(self, snapshot: Snapshot, tool: Path, timeout: float) -> str:
        await self._process.spend(0.9)
        return f"Test restore on the runner: revision {snapshot.revision}"

    async def copy_snapshot(self, host: str, file: IO[bytes]) -> None:
        await self._process.spend(0.9)
        file.write(host.encode() + hashlib.sha256(host.encode()).digest())
        file.flush()

    async def snapshot_exists(self, path: Path, size: int) -> bool:
        return str(path) in self._process.world.etcd.snapshots and size == SNAPSHOT_BYTES

    async def discard(self, path: Path, sha256: str) -> None:
        snapshots = self._process.world.etcd.snapshots
        if str(path) in snapshots and snapshots[str(path)][0] == sha256:
            del snapshots[str(path)]

    async def hashes(
        self, of: Collection[str] = (), *, only_ready: bool = False
    ) -> tuple[Hash, ...]:
        world = await self._process.spend(API)
        etcd = world.etcd
        return tuple(
            Hash(
                host=h,
                hash=666 if h in etcd.corrupt else 4711,
                revision=etcd.index(),
                compact_revision=1,
            )
            for h in etcd.up()
            if not of or h in of
        )

    async def downgrade(self, verb: str, minor: str = "") -> str:
        world = await self._process.spend(API)
        etcd = world.etcd
        match verb:
            case "validate":
                if etcd.cluster - Minor.parse(minor) != 1:
                    raise StepFailed(f"etcd refuses a downgrade from {etcd.cluster} to {minor}.")
            case "enable":
                etcd.enable_downgrade(Minor.parse(minor))
                world.changed("enable-downgrade", minor)
            case "cancel":
                etcd.cancel_downgrade()
                world.changed("cancel-downgrade", "etcd")
            case _:
                raise StepFailed(f"etcd knows no downgrade {verb}.")
        return "ok"


class SimWorkloads(SimPort):
    """The simulated interface for reading a cluster's workloads, which are Deployments with their
    pods and PDBs."""

    async def read(self) -> Workloads:
        world = await self._call_api()
        world.settle()
        return workload_facts(world)

    async def read_storage(self) -> tuple[StorageItem, ...]:
        return tuple((await self._call_api()).pods.storage)

    async def read_volumes(self) -> Workloads:
        facts = workload_facts(await self._call_api())
        return Workloads(nodes=facts.nodes, claims=facts.claims, volumes=facts.volumes)


class SimLease(SimPort):
    async def read(self) -> LeaseRecord | None:
        return (await self._call_api(hangs=True)).lease

    async def write(self, wanted: LeaseRecord, over: LeaseRecord | None) -> LeaseRecord | None:
        world = await self._call_api(hangs=True)
        world.admit("leases")
        if "NOSPACE" in world.etcd.alarms:
            raise Temporary("the API refused the lease: etcd has no space left.", 1.0)
        if world.lease != over:
            return None
        world.writes += 1
        world.lease = msgspec.structs.replace(wanted, version=str(world.writes))
        return world.lease


class SimBalancer(SimPort):
    async def _reach(self, epoch: int) -> World:
        world = self._process.world
        await self._process.spend(SSH + world.slow_locks.get(world.balancer_host, 0.0))
        if not world.balancer_up:
            raise Unreachable("the load balancer's runtime socket does not answer.")
        if world.balancer_host:
            world.host(world.balancer_host).fence(world.epoch_file, epoch)
        return world

    async def members(self) -> tuple[BalancerMember, ...]:
        world = await self._process.spend(SSH)
        if not world.balancer_up:
            raise Unreachable("the load balancer's runtime socket does not answer.")
        return snapshot(world).balancer

    async def connection_count(self, name: str) -> int | None:
        world = await self._process.spend(SSH)
        entry = world.balancer[name]
        return int(10 * (world.now if entry.admin == "ready" else entry.drained_at))

    async def drain(self, name: str, epoch: int, since: float | None = None) -> None:
        world = await self._reach(epoch)
        if world.balancer_host:
            require_recent_check(world, world.hosts[world.balancer_host], since)
        world.trigger("before", "drain", name)
        entry = world.balancer[name]
        if entry.admin != "drain":
            entry.admin, entry.drained_at, entry.drained_by = "drain", world.now, epoch
            world.changed("drain", name)
        if world.balancer_host:
            watchdog.renew(world, world.hosts[world.balancer_host])
        world.trigger("after", "drain", name)

    async def enable(self, name: str, epoch: int) -> None:
        # Checked at the time of the call, because the host's lock may delay it.
        ready = self._process.world.api_ready(name)
        world = await self._reach(epoch)
        entry = world.balancer[name]
        if entry.admin != "ready":
            if not ready:
                world.violations.append(f"API server {name} entered the balancer unready")
            entry.admin, entry.drained_by = "ready", 0
            world.changed("enable", name)

    async def add(self, name: str, address: str, epoch: int) -> None:
        world = await self._reach(epoch)
        if name not in world.balancer:
            world.balancer[name] = BalancerEntry(host=name, admin="maint")
            world.changed("add-to-balancer", name)

    async def remove(self, name: str, epoch: int) -> None:
        world = await self._reach(epoch)
        if world.balancer.pop(name, None) is not None:
            world.changed("remove-from-balancer", name)


class SimArtifacts(SimPort):
    async def fetch(
        self,
        component: str,
        version: Version | str,
        *,
        architecture: str = "",
        progress: ProgressCallback = ignore_progress,
    ) -> Artifact:
        world = await self._process.spend(0.2)
        files = tuple(
            ArtifactFile(name=name, path=Path("/nowhere", name), sha256=sha256, size=1)
            for name, sha256 in world.release(component, str(version), architecture).items()
        )
        at = version if isinstance(version, Version) else Version.parse(version)
        return Artifact(
            component=component,
            version=at,
            files=files,
            source="simulated",
            verified_by="the simulator",
        )

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        return ()
