"""etcd, as far as pawl changes or compares something. Reading status is the observer's."""

from __future__ import annotations

from collections.abc import Collection
from pathlib import Path
from typing import Protocol

import msgspec


class Snapshot(msgspec.Struct, frozen=True, kw_only=True):
    """A saved snapshot: where, its SHA-256, size in bytes, the revision it holds."""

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
        """Ask the leader's own endpoint (a follower refuses). Raises `Temporary` if refused."""
        ...

    async def snapshot(self, host: str, directory: Path, cluster: str) -> Snapshot:
        """Save a snapshot from this member, mode 0600, under a new name that begins with the
        cluster's. Raises `StepFailed` where this machine cannot keep it."""
        ...

    async def saved(self, path: Path, size: int) -> bool:
        """Return whether a snapshot of this size still lies there."""
        ...

    async def discard(self, path: Path, sha256: str) -> None:
        """Delete a snapshot that pawl has made: a file whose content is another one stays."""
        ...

    async def hashes(
        self, of: Collection[str] = (), *, only_ready: bool = False
    ) -> tuple[Hash, ...]:
        """Return HashKV of the reachable members on these hosts (none: on all) at one revision.

        That is the last compaction's where all have its hash ready. Otherwise it is the lowest
        current one, for which each member in turn writes nothing until it has hashed its data; with
        `only_ready` nothing is asked then, and () comes back.
        """
        ...

    async def downgrade(self, verb: str, minor: str = "") -> str:
        """Send `validate`, `enable` or `cancel`; return the answer, or raise `StepFailed`."""
        ...
