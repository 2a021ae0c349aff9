"""Implements the interface for etcd maintenance: leader transfer, snapshots, hash comparison and
downgrades."""

import asyncio
import re
from collections.abc import Callable, Collection, Sequence
from contextlib import aclosing, suppress
from pathlib import Path
from typing import IO

import anyio
import anyio.to_thread

from pawl.core.adapters.etcd import peer_traffic
from pawl.core.adapters.etcd.gateway import (
    DowngradeResponse,
    EtcdBusy,
    EtcdRefused,
    Gateway,
    Range,
    UserList,
)
from pawl.core.adapters.etcd.local_restore import restore_locally
from pawl.core.adapters.etcd.members import client_url, hosts_of
from pawl.core.adapters.etcd.snapshot import SnapshotWriter, discard, exists_with_size
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts import compaction
from pawl.core.model.settings.machines import HostConfig
from pawl.core.model.version import Version
from pawl.core.ports.etcd import Hash, MemberRevision, Snapshot

SNAPSHOT_CHUNK_SECONDS = 30.0
HASH_SECONDS = 60.0
"""Timeout for hashing the data of one etcd member (HashKV). An 8 GB database takes 5 s
(etcd-io/etcd#8910), and longer on a busy host."""


class GatewayEtcd:
    """Performs etcd maintenance operations through etcd's JSON gateway. `hosts` returns the current
    etcd hosts."""

    def __init__(
        self, gateway: Gateway, hosts: Callable[[], Sequence[HostConfig]], port: int
    ) -> None:
        self._gateway = gateway
        self._hosts = hosts
        self._port = port
        self._traffic: dict[str, list[tuple[float, str]]] = {}
        """The recent metrics of each sampled member with their monotonic times, oldest first."""

    def _url(self, name: str) -> str:
        for host in self._hosts():
            if host.name == name:
                return client_url(host, self._port)
        raise StepFailed(f"{name} is not a host with the role etcd")

    async def revision(self, host: str) -> MemberRevision:
        url = self._url(host)
        try:
            members = (await self._gateway.members(url)).members
        except Unreachable:  # the member list needs quorum, the status does not
            members = ()
        header = (await self._gateway.status(url)).header
        peer_urls = next((m.peer_urls for m in members if m.id == header.member_id), ())
        return MemberRevision(
            revision=header.revision, member_id=header.member_id, peer_urls=peer_urls
        )

    async def sample_traffic(self, host: str) -> None:
        while True:
            with suppress(StepFailed, Unreachable):
                metrics = await self._gateway.metrics(self._url(host))
                self._traffic[host] = [*self._recent_traffic(host), (anyio.current_time(), metrics)]
            await asyncio.sleep(peer_traffic.BACKGROUND_SECONDS)

    def _recent_traffic(self, host: str) -> list[tuple[float, str]]:
        # In a longer sample, the earlier heartbeats would hide a link that has just failed.
        oldest = anyio.current_time() - peer_traffic.SAMPLE_SECONDS
        return [(at, metrics) for at, metrics in self._traffic.get(host, ()) if at >= oldest]

    async def connected_peers(self, host: str, peer_count: int) -> frozenset[str]:
        url = self._url(host)

        async def peers_since(at: float, before: str) -> frozenset[str]:
            await anyio.sleep_until(at + peer_traffic.SAMPLE_SECONDS)
            return peer_traffic.connected_peers(
                before, await self._gateway.metrics(url), peer_count
            )

        if recent := self._recent_traffic(host):
            peers = await peers_since(*recent[0])
            if len(peers) >= peer_count:  # Otherwise, a restart may have distorted the sample.
                return peers
        metrics = await self._gateway.metrics(url)
        return await peers_since(anyio.current_time(), metrics)

    async def move_leader(self, leader_host: str, to_host: str, timeout: float) -> None:
        """Transfer etcd leadership to the member on `to_host`.

        A transfer to a member that cannot become leader hangs until the timeout. Use a short
        `timeout` (5 s), and check afterward which member is the leader.
        """
        url = self._url(leader_host)
        listing = await self._gateway.members(url)
        host_by_member = hosts_of(listing.members, self._hosts())
        target = next(
            (member for member, host in host_by_member.items() if host.name == to_host), None
        )
        if target is None:
            raise StepFailed(f"{to_host} is not a member of this etcd cluster")
        try:
            await self._gateway.call(
                url, "maintenance/transfer-leadership", {"targetID": str(target)}, Range, timeout
            )
        except EtcdRefused as error:
            raise Temporary(
                f"{leader_host} did not transfer leadership to {to_host}: {error.text}", delay=1.0
            ) from error

    async def remove_member(self, host: str, member_id: str) -> None:
        request = {"ID": str(int(member_id, 16))}
        try:
            await self._gateway.call(self._url(host), "cluster/member/remove", request, Range)
        except EtcdRefused as error:
            if "member not found" not in error.text:
                # etcd refuses until the other members have been connected for five seconds.
                message = f"etcd did not remove member {member_id}: {error.text}."
                raise Temporary(message, delay=5.0) from error

    async def defragment(self, host: str, timeout: float) -> None:
        try:
            await self._gateway.call(self._url(host), "maintenance/defragment", {}, Range, timeout)
        except (EtcdRefused, Unreachable) as error:
            raise StepFailed(
                f"the defragmentation of etcd member {host} failed: {error}. Check the member's "
                "log and free disk space, then run `pawl run`."
            ) from error

    async def snapshot(self, host: str, directory: Path, cluster: str) -> Snapshot:
        """Save a snapshot of the etcd member on `host`, and return its path and metadata.

        The returned revision is read just before the snapshot, so the snapshot includes at least
        that revision.
        """
        url = self._url(host)
        before = await self._gateway.read(url)
        writer = SnapshotWriter(directory, "-".join(map(_safe_file_name, (cluster, host))))
        try:
            async with aclosing(self._gateway.snapshot(url, SNAPSHOT_CHUNK_SECONDS)) as chunks:
                async for chunk in chunks:
                    writer.write(chunk)
            return writer.finish(host, before.header.revision)
        finally:
            writer.close()

    async def test_restore(self, snapshot: Snapshot, tool: Path, timeout: float) -> str:
        return await restore_locally(snapshot, tool, timeout)

    async def copy_snapshot(self, host: str, file: IO[bytes]) -> None:
        stream = self._gateway.snapshot(self._url(host), SNAPSHOT_CHUNK_SECONDS)
        async with aclosing(stream) as chunks:
            async for chunk in chunks:
                file.write(chunk)
        file.flush()

    async def snapshot_exists(self, path: Path, size: int) -> bool:
        return await anyio.to_thread.run_sync(exists_with_size, path, size)

    async def discard(self, path: Path, sha256: str) -> None:
        await anyio.to_thread.run_sync(discard, path, sha256)

    async def hashes(
        self, of: Collection[str] = (), *, only_ready: bool = False
    ) -> tuple[Hash, ...]:
        hosts = [h for h in self._hosts() if not of or h.name in of]
        reachability = await asyncio.gather(*(self._is_healthy(h) for h in hosts))
        reachable = [h for h, answer in zip(hosts, reachability, strict=True) if answer]
        urls = [client_url(h, self._port) for h in reachable]
        hashed = await asyncio.gather(*(self._gateway.hashed_revision(u) for u in urls))
        if revision := compaction.common_hashed_revision(hashed):
            # Members older than 3.5.5 keep no hashes, and reject a compacted revision.
            with suppress(EtcdRefused):
                found = await self._hashes(reachable, revision)
                # A member that was late with the previous compaction has not kept this hash.
                if len({h.compact_revision for h in found}) == 1:
                    return found
        if only_ready:
            return ()
        reads = await asyncio.gather(*(self._gateway.status(u) for u in urls))
        return await self._hashes(reachable, min((r.header.revision for r in reads), default=0))

    async def _hashes(self, hosts: Sequence[HostConfig], revision: int) -> tuple[Hash, ...]:
        """Return the hash of each etcd member's data. The members are queried one at a time,
        because a member does not write while it hashes."""
        return tuple([await self._hash(h, revision) for h in hosts])

    async def _is_healthy(self, host: HostConfig) -> bool:
        try:
            await self._gateway.read(client_url(host, self._port))
        except Unreachable, EtcdRefused:
            return False
        return True

    async def _hash(self, host: HostConfig, revision: int) -> Hash:
        answer = await self._gateway.hash_kv(client_url(host, self._port), revision, HASH_SECONDS)
        return Hash(
            host=host.name,
            hash=answer.hash,
            revision=revision,
            compact_revision=answer.compact_revision,
        )

    async def users(self) -> tuple[str, ...]:
        url = await self._newest_member_url()
        return (await self._gateway.call(url, "auth/user/list", {}, UserList)).users

    async def downgrade(self, verb: str, minor: str = "") -> str:
        if verb not in ("validate", "enable", "cancel"):
            raise ValueError(verb)
        url = await self._newest_member_url()
        request = {"action": verb.upper(), "version": f"{minor}.0" if minor else ""}
        try:
            answer = await self._gateway.call(
                url, "maintenance/downgrade", request, DowngradeResponse
            )
        except EtcdRefused as error:
            if "inflight" in error.text and verb == "cancel":
                return "no downgrade is in progress"
            message = " ".join(f"etcd rejected downgrade {verb} {minor}: {error.text}".split())
            if isinstance(error, EtcdBusy) or "timed out" in error.text:
                raise Temporary(
                    f"{message}; whether it took effect is unknown.", delay=1.0
                ) from error
            raise StepFailed(message) from error
        return " ".join(
            f"downgrade {verb} {minor} accepted, cluster version {answer.version}".split()
        )

    async def _newest_member_url(self) -> str:
        """Return the client URL of the member that runs the newest etcd version.

        During a downgrade, a 3.5 member applies a downgrade request but never responds to it. The
        request fails after 7 s with `etcdserver: request timed out` (seen with 3.5.33 and 3.6.14).
        """
        found: list[tuple[Version, str]] = []
        reasons: list[str] = []
        for host in self._hosts():
            url = client_url(host, self._port)
            try:
                found.append((Version.parse((await self._gateway.status(url)).version), url))
            except (Unreachable, EtcdRefused, ValueError) as error:
                reasons.append(str(error))
        if not found:
            raise Unreachable("no etcd endpoint responds: " + "; ".join(reasons))
        return max(found)[1]


def _safe_file_name(name: str) -> str:
    """Return a name that is safe to use in a file name, with special characters replaced."""
    return re.sub(r"[^\w.-]", "_", name, flags=re.ASCII).lstrip(".")
