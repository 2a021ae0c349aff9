"""The simulated adapters through which one pawl process accesses the simulated cluster.

Each call takes virtual time, processes the events that are due, fires the test's triggers, and then
has the same effect as the real adapter.
"""

import hashlib
from collections.abc import Collection
from pathlib import Path
from typing import IO

import msgspec

from pawl.core.model.errors import CheckExpired, StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import BalancerMember, ClusterState
from pawl.core.model.facts.kubespray import GROUPS, Kubespray, Variables
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.kube.storage import StorageItem
from pawl.core.model.version import Minor, Version
from pawl.core.ports.artifacts import Artifact, ArtifactFile, ProgressCallback, ignore_progress
from pawl.core.ports.etcd import Hash, MemberRevision, Snapshot
from pawl.core.ports.hosts import CHECK_TTL_SECONDS
from pawl.core.ports.lease import LeaseRecord
from pawl.simulator import watchdog
from pawl.simulator.kubernetes.workloads import workload_facts
from pawl.simulator.machine import SimHost
from pawl.simulator.observe import snapshot
from pawl.simulator.process import API, SSH, SimPort
from pawl.simulator.world import World
from pawl.simulator.world_state import BalancerEntry

SNAPSHOT_BYTES = 20_000_000


class SimClock(SimPort):
    def now(self) -> float:
        return self._process.clock.now()

    async def sleep(self, seconds: float) -> None:
        await self._process.spend(max(0.0, seconds))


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

    async def remove_member(self, host: str, member_id: str) -> None:
        world = await self._process.spend(API)
        if not (world.etcd.alive(host) and world.etcd.has_quorum()):
            raise Unreachable(f"etcd member {host} does not respond.")
        world.etcd.remove(member_id)

    async def defragment(self, host: str, timeout: float) -> None:
        world = await self._process.spend(3.0)
        if world.etcd.leader == host and len(world.etcd.members) > 1:
            world.violations.append(f"etcd member {host} was defragmented while it was the leader")
        world.etcd.members[host].fragmented_bytes = 0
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

    async def users(self) -> tuple[str, ...]:
        return (await self._process.spend(API)).etcd.users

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


class SimInventory:
    """A Kubespray inventory in memory, so that a dry run changes no file."""

    def __init__(self) -> None:
        self._kubespray = Kubespray(hosts=((frozenset(GROUPS), {}),))

    def read(self, state: ClusterState) -> Kubespray:
        return self._kubespray

    def diffs(self, state: ClusterState, variables: Variables) -> dict[str, list[str]]:
        return {"hosts.ini": []}

    def write(self, state: ClusterState, variables: Variables) -> None:
        self._kubespray = self._kubespray.with_variables(variables)


class SimWorkloads(SimPort):
    """The simulated interface for reading a cluster's workloads, which are Deployments with their
    pods and PDBs."""

    async def read(self) -> Workloads:
        world = await self._call_api()
        world.settle()
        return workload_facts(world)

    async def read_storage(self) -> tuple[StorageItem, ...]:
        return tuple((await self._call_api()).pods.storage)

    async def read_volumes(self, node: str = "") -> Workloads:
        facts = workload_facts(await self._call_api())
        pods = tuple(pod for pod in facts.pods if node and pod.node == node)
        return Workloads(nodes=facts.nodes, claims=facts.claims, volumes=facts.volumes, pods=pods)

    async def read_empty_dirs(self, node: str) -> dict[str, int]:
        pods = (await self._call_api()).pods
        return {
            pod.uid: d.empty_dir_bytes
            for d in pods.deployments
            if d.shape and d.shape.has_empty_dir and d.empty_dir_bytes is not None
            for pod in pods.pods_of(d)
            if pod.node == node
        }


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
        is_unsigned = component in world.unsigned_packages
        if is_unsigned:
            files += (ArtifactFile(name=f"{component}.deb", path=Path(), sha256="a", size=1),)
        at = version if isinstance(version, Version) else Version.parse(version)
        return Artifact(
            component=component,
            version=at,
            files=files,
            source="simulated",
            verified_by="the simulator",
            needs_host_key=is_unsigned,
        )

    async def local_versions(self, component: str) -> tuple[Version, ...]:
        return ()
