"""Save and inspect snapshots, and inspect the etcd data that a restore would replace."""

import asyncio
import base64
import mmap
import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import msgspec

from pawl.app.snapshots.progress import Report, with_progress
from pawl.core.adapters.etcd.database import Database, read_database
from pawl.core.adapters.etcd.snapshot import verified_checksum
from pawl.core.kubeconfig.context import current_context
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import ConfigError, Refused, StepFailed, Unreachable
from pawl.core.model.text import single_line
from pawl.core.planning.rollback.restore import Member
from pawl.core.ports.etcd import Etcd, Snapshot
lazy from pawl.app.session.complete import Session

_NAMESPACE_KEY = "/namespaces/kube-system\x10"
"""The end of the namespace's key with any `--etcd-prefix`, and the protobuf tag that follows the
key in etcd's mvccpb.KeyValue. The database is indexed by revision, so pawl searches its bytes."""
_NAMESPACE_UID = re.compile(
    _NAMESPACE_KEY.encode()
    + rb"(?:(?!k8s:enc:).){0,400}?([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})",
    re.DOTALL,
)
_DD = 'dd if="$1" iflag=skip_bytes,count_bytes bs=64K status=none'
_READ_RANGE = f'{_DD} skip="$2" count="$3" | base64'
_READ_MATCHES = (
    'LC_ALL=C grep -abo -F -- "$2" "$1" | head -n 100 | while IFS=: read -r offset _; do '
    f'{_DD} skip="$offset" count=512; done | base64'
)


class SnapshotInfo(msgspec.Struct, frozen=True, kw_only=True):
    """A verified snapshot file.

    Attributes:
        size: The size in bytes.
        age: Seconds since the file was modified. A snapshot does not record when it was taken.
        uids: The UID of the kube-system namespace, unless it is absent or encrypted.
    """

    file: Path
    sha256: str
    size: int
    age: float
    database: Database
    uids: frozenset[str]

    def describe(self) -> str:
        """Return the snapshot's revision, age and origin, as lines for the operator."""
        return (
            f"Snapshot {self.file}\n"
            f"  Revision: {self.database.revision}\n"
            f"  File age: {format_duration(self.age)}\n"
            f"  kube-system UID: {min(self.uids, default='unknown')}\n"
            f"  etcd members: {single_line(', '.join(self.database.peer_urls))}"
        )


async def save(session: Session, directory: Path | None, report: Report) -> Snapshot:
    """Save a snapshot from a healthy member, preferably a follower, and verify its checksum."""
    config, etcd = session.config, session.etcd
    if directory is None and not config.backup.directory:
        raise ConfigError(str(session.path), ["backup.directory: is missing; or pass --directory"])
    directory = directory or session.path.parent / config.backup.directory
    voters = [member for member in await session.etcd_members() if not member.learner]
    healthy = sorted((m for m in voters if m.healthy), key=lambda m: (m.leader, m.host))
    if not healthy:
        raise Unreachable("No etcd member is healthy. Run `pawl status` for details.")
    host, name = healthy[0].host, f"{config.cluster}-manual"
    download = partial(etcd.snapshot, host, directory.resolve(), name)
    return await with_progress(report, f"Saving a snapshot from {host}", download)


async def read_snapshot(file: Path, now: float) -> SnapshotInfo:
    """Verify and describe a snapshot. Raises `Refused` if it is damaged."""
    sha256 = await asyncio.to_thread(verified_checksum, file)
    with _map(file) as data:

        async def read(offset: int, length: int) -> bytes:
            return data[offset : offset + length]

        try:
            database = await read_database(read)
        except ValueError as error:
            reason = f"{file} is not a valid etcd database: {error}. Use another snapshot."
            raise Refused([reason]) from error
        uids = _uids_in(data)
    status = await asyncio.to_thread(file.stat)
    age = max(0.0, now - status.st_mtime)
    return SnapshotInfo(
        file=file, sha256=sha256, size=status.st_size, age=age, database=database, uids=uids
    )


async def served_revision(etcd: Etcd, hosts: Iterable[str]) -> int | None:
    """Return the highest revision that the members on these hosts report, or None."""
    revisions = []
    for host in hosts:
        with suppress(Unreachable, StepFailed):
            revisions.append((await etcd.revision(host)).revision)
    return max(revisions, default=None)


async def current_revision(session: Session, members: Sequence[Member]) -> int | None:
    """Return the highest revision of the members, or None if none is readable. If a member does
    not respond, its revision is read from its database file."""

    async def revision_of(member: Member) -> int | None:
        async def read(offset: int, length: int) -> bytes:
            return await _query(session, member, _READ_RANGE, str(offset), str(length))

        if served := await served_revision(session.etcd, [member.host]):
            return served
        with suppress(ValueError):
            return (await read_database(read)).revision
        return None

    return max(filter(None, await asyncio.gather(*map(revision_of, members))), default=None)


async def current_uids(session: Session, members: Sequence[Member]) -> frozenset[str]:
    """Return the UIDs of the kube-system namespace in the members' database files."""
    queries = (_query(session, m, _READ_MATCHES, _NAMESPACE_KEY) for m in members)
    return _uids_in(b"".join(await asyncio.gather(*queries)))


def origin_mismatch(
    snapshot: SnapshotInfo, uids: frozenset[str], members: Sequence[Member], kubeconfig: Path
) -> str | None:
    """Return why the snapshot appears to belong to another cluster, or None.

    The kube-system UID identifies a cluster even after all members were replaced. Without a
    current UID, a common peer URL is sufficient. An API server that starts on an empty etcd creates
    a new UID, so a snapshot with a common peer URL and this cluster's CA is also accepted.
    """
    if snapshot.uids & uids:
        return None
    stored = snapshot.database.peer_urls
    has_member = any(url in stored for member in members for url in member.peer_urls)
    if has_member and (not uids or _contains_ca(snapshot.file, kubeconfig)):
        return None
    if uids:
        theirs = min(snapshot.uids, default="missing")
        return f"its kube-system namespace UID is {theirs}, but this cluster's is {min(uids)}"
    return single_line(f"none of its etcd members ({', '.join(stored)}) is in this cluster")


def _contains_ca(file: Path, kubeconfig: Path) -> bool:
    """Return whether a snapshot contains the kubeconfig's CA, which Kubernetes publishes in the
    kube-root-ca.crt ConfigMaps."""
    bundle = current_context(kubeconfig).authority()
    certificates = re.findall(r"BEGIN CERTIFICATE-+([^-]+)", bundle)
    with _map(file) as data:
        return any(data.find(certificate.encode()) >= 0 for certificate in certificates)


def _map(file: Path) -> mmap.mmap:
    with file.open("rb") as stream:
        return mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ)


def _uids_in(data: bytes | mmap.mmap) -> frozenset[str]:
    return frozenset(uid.decode() for uid in _NAMESPACE_UID.findall(data))


async def _query(session: Session, member: Member, script: str, *arguments: str) -> bytes:
    """Run a script on a member's database file. The result is empty if the file is unreadable."""
    argv = ["sh", "-c", script, "sh", f"{member.member_dir}/snap/db", *arguments]
    timeout = session.config.policy.timeouts.stage
    result = await session.connections.query(member.host, argv, timeout=timeout)
    with suppress(ValueError):
        return base64.b64decode(result.out)
    return b""
