"""Journal records of etcd snapshots, and their retention policy.

pawl deletes a snapshot only if a `backup-etcd` step recorded its path and SHA-256 checksum. Other
files in the same directory, from an operator or another cluster, are never deleted.
"""

from collections.abc import Collection, Sequence

from pawl.core.model.events import BackupRecord


def expired_backups(
    existing: Sequence[BackupRecord], keep: int, open_runs: Collection[str]
) -> tuple[BackupRecord, ...]:
    """Return the etcd backups that the retention policy allows pawl to delete, out of the backups
    whose files still exist.

    The newest `keep` are retained, as are those of unfinished runs, which a rollback may need.
    """
    newest = sorted(existing, key=lambda k: k.at, reverse=True)
    return tuple(k for k in newest[keep:] if k.run not in open_runs)
