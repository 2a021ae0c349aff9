"""The interface for etcd maintenance operations. The status of etcd members is read separately,
through the `Observer` interface."""

from collections.abc import Collection
from pathlib import Path
from typing import IO, Protocol

import msgspec


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A saved etcd snapshot, with its SHA-256 checksum, its size in bytes and its revision."""

    path: Path
    sha256: str
    size: int
    revision: int


class Hash(msgspec.Struct, frozen=True, kw_only=True):
    """The hash of one etcd member's data (HashKV) at a given revision. Two hashes can be compared
    only if they have the same `compact_revision`."""

    host: str
    hash: int
    revision: int
    compact_revision: int


class MemberRevision(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd member's current revision, member ID and peer URLs. `peer_urls` is empty if the
    member has no quorum."""

    revision: int
    member_id: int
    peer_urls: tuple[str, ...] = ()


class Etcd(Protocol):
    async def revision(self, host: str) -> MemberRevision:
        """Return the current revision and identity of the etcd member on a host, by querying that
        member directly. Raises `Unreachable`."""
        ...

    async def connected_peers(self, host: str, peer_count: int) -> frozenset[str]:
        """Measure the traffic of a host's etcd member for a few seconds, and return the hexadecimal
        IDs of the peers that it is confirmed to reach, out of the `peer_count` running peers.

        Raises `Unreachable` or `StepFailed` if the member's metrics cannot be read.
        """
        ...

    async def sample_traffic(self, host: str) -> None:
        """Read a member's traffic counters until canceled, and ignore errors. During that time,
        `connected_peers` measures the last few seconds instead of waiting for the next few."""
        ...

    async def move_leader(self, leader_host: str, to_host: str, timeout: float) -> None:
        """Transfer etcd leadership. The request goes to the leader, because followers reject it.

        Raises `Temporary` if the transfer is rejected.
        """
        ...

    async def remove_member(self, host: str, member_id: str) -> None:
        """Remove the member with a hexadecimal ID through the member on another host. A member
        that is already gone is no error.

        Raises `Temporary` if etcd refuses, and `Unreachable` if the result is unknown.
        """
        ...

    async def defragment(self, host: str, timeout: float) -> None:
        """Defragment the etcd member on a host, and wait up to `timeout` seconds for it to finish.

        Raises `StepFailed` if etcd returns an error or does not respond in time.
        """
        ...

    async def snapshot(self, host: str, directory: Path, cluster: str) -> Snapshot:
        """Save a snapshot of a host's etcd member to a new local file, which has mode 0600 and is
        named after the cluster.

        Raises `StepFailed` if the file cannot be stored on this machine.
        """
        ...

    async def test_restore(self, snapshot: Snapshot, tool: Path, timeout: float) -> str:
        """Restore a snapshot into a temporary local directory, and describe the restored data.

        Args:
            tool: The etcdutl or etcdctl binary.
            timeout: The timeout in seconds.

        Raises:
            StepFailed: The restore failed, or its data is empty or older than the snapshot.
        """
        ...

    async def copy_snapshot(self, host: str, file: IO[bytes]) -> None:
        """Write a snapshot of a host's etcd member to an open file, without verifying it."""
        ...

    async def snapshot_exists(self, path: Path, size: int) -> bool:
        """Return whether an etcd snapshot file still exists and has the given size in bytes."""
        ...

    async def discard(self, path: Path, sha256: str) -> None:
        """Delete an etcd snapshot that pawl saved, unless the file's checksum has changed."""
        ...

    async def hashes(
        self, of: Collection[str] = (), *, only_ready: bool = False
    ) -> tuple[Hash, ...]:
        """Return the hash of each reachable etcd member's data (HashKV), all at the same revision.

        pawl uses the revision of the last compaction if all members have cached its hash. Otherwise
        it uses the lowest current revision, which blocks writes on each member in turn while that
        member hashes its data.

        Args:
            of: The hosts of the members to query. Empty means all members.
            only_ready: Return () instead of blocking writes if the hashes are not cached.
        """
        ...

    async def users(self) -> tuple[str, ...]:
        """Return the names of etcd's users, which remain after `etcdctl auth disable`."""
        ...

    async def downgrade(self, verb: str, minor: str = "") -> str:
        """Send a version downgrade request (`validate`, `enable` or `cancel`) to etcd, and return
        the response.

        Raises `StepFailed` if etcd rejects the request.
        """
        ...
