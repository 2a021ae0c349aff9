"""Journal records of etcd snapshots, and their retention policy.

pawl deletes a snapshot only if a `backup-etcd` step recorded its path and SHA-256 checksum. Other
files in the same directory, from an operator or another cluster, are never deleted.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Sequence

import msgspec

from pawl.core.model.events import Evidence
from pawl.core.model.names import OptionalVersion

EVIDENCE = "backup"
"""The name of the journal entries that record an etcd backup."""


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd snapshot that was verified with a test restore.

    `path` is on the workstation, `size` is in bytes, `etcd` is the version of the source member,
    and `verification` describes the result of the test restore.
    """

    step: str
    path: str
    sha256: str
    size: int
    revision: int
    etcd: OptionalVersion
    verification: str


class BackupRecord(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd backup, with the run that created it and the Unix time of its creation."""

    run: str
    at: float
    backup: Backup


def recorded_backups(evidence: Iterable[Evidence]) -> tuple[BackupRecord, ...]:
    """Return the etcd backups that these journal entries record, in order.

    Malformed records are skipped, so that they cannot cause a deletion.
    """
    records: list[BackupRecord] = []
    for entry in evidence:
        if entry.name == EVIDENCE:
            with contextlib.suppress(msgspec.DecodeError):
                backup = msgspec.json.decode(entry.data, type=Backup)
                records.append(BackupRecord(run=entry.run, at=entry.at, backup=backup))
    return tuple(records)


def expired_backups(
    existing: Sequence[BackupRecord], keep: int, open_runs: Collection[str]
) -> tuple[BackupRecord, ...]:
    """Return the etcd backups that the retention policy allows pawl to delete, out of the backups
    whose files still exist.

    The newest `keep` are retained, as are those of unfinished runs, which a rollback may need.
    """
    newest = sorted(existing, key=lambda k: k.at, reverse=True)
    return tuple(k for k in newest[keep:] if k.run not in open_runs)
