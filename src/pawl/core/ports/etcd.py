"""The port for etcd maintenance operations. Member status is read through the observer."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Protocol

import msgspec


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A saved etcd snapshot, with its SHA-256 checksum, its size in bytes and its revision."""

    path: Path
    sha256: str
    size: int
    revision: int


class Hash(msgspec.Struct, frozen=True, kw_only=True):
    """HashKV of one member at a pinned revision; comparable only at equal `compact_revision`."""

    host: str
    hash: int
    revision: int
    compact_revision: int


class MemberRevision(msgspec.Struct, frozen=True, kw_only=True):
    """A member's current revision and identity. `peer_urls` is empty if it has no quorum."""

    revision: int
    member_id: int
    peer_urls: tuple[str, ...] = ()


class Etcd(Protocol):
    async def revision(self, host: str) -> MemberRevision:
        """Query the member at this host's own endpoint. Raises `Unreachable`."""
        ...

    async def move_leader(self, leader_host: str, to_host: str, timeout: float) -> None:
        """Transfer etcd leadership. The request goes to the leader, because followers reject it.

        Raises `Temporary` if the transfer is rejected.
        """
        ...

    async def snapshot(self, host: str, directory: Path, cluster: str) -> Snapshot:
        """Save a snapshot from this member to a new file, with mode 0600, named after the cluster.

        Raises `StepFailed` if the file cannot be stored on this machine.
        """
        ...

    async def snapshot_exists(self, path: Path, size: int) -> bool:
        """Return whether the snapshot file still exists and has this size in bytes."""
        ...

    async def discard(self, path: Path, sha256: str) -> None:
        """Delete a snapshot that pawl saved, unless the file's checksum has changed."""
        ...

    async def hashes(
        self, of: Collection[str] = (), *, only_ready: bool = False
    ) -> tuple[Hash, ...]:
        """Return the HashKV values of the reachable members at a common revision.

        pawl uses the revision of the last compaction if all members have cached its hash. Otherwise
        it uses the lowest current revision, which blocks writes on each member in turn while that
        member hashes its data.

        Args:
            of: The hosts of the members to query. Empty means all members.
            only_ready: Return () instead of blocking writes if the hashes are not cached.
        """
        ...

    async def downgrade(self, verb: str, minor: str = "") -> str:
        """Send a downgrade request (`validate`, `enable` or `cancel`) and return the response.

        Raises `StepFailed` if etcd rejects the request.
        """
        ...
