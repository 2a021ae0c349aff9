"""Snapshots of etcd that pawl has made, as the journal keeps them, and which of them may go.

pawl deletes only what it made: a file is its own when the evidence of a `backup-etcd` step names it
by path and SHA-256. Whoever shares the directory (another cluster, a person) loses nothing.
"""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterable, Sequence

import msgspec

from pawl.model.events import Evidence
from pawl.model.names import OptionalVersion

EVIDENCE = "backup"
"""The name under which the journal keeps a `Backup`."""


class Backup(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot that was proven by a restore: its file on the operator's machine, SHA-256 and size
    in bytes, the revision it holds, and what the proof said. `step` has made it, from a member that
    ran `etcd`."""

    step: str
    path: str
    sha256: str
    size: int
    revision: int
    etcd: OptionalVersion
    proof: str


class Kept(msgspec.Struct, frozen=True, kw_only=True):
    """A backup with the run that made it, and when."""

    run: str
    at: float
    backup: Backup


def kept(evidence: Iterable[Evidence]) -> tuple[Kept, ...]:
    """Return the backups that the journal's evidence tells of, in its order. What cannot be read
    there names no file, so nothing is deleted for it."""
    found: list[Kept] = []
    for each in evidence:
        if each.name == EVIDENCE:
            with contextlib.suppress(msgspec.DecodeError):
                backup = msgspec.json.decode(each.data, type=Backup)
                found.append(Kept(run=each.run, at=each.at, backup=backup))
    return tuple(found)


def outdated(there: Sequence[Kept], keep: int, open_runs: Collection[str]) -> tuple[Kept, ...]:
    """Return the backups that may be deleted: all but the newest `keep`, and none of a run that is
    not over, because it may be that run's way back. `there` are those whose files exist."""
    newest = sorted(there, key=lambda k: k.at, reverse=True)
    return tuple(k for k in newest[keep:] if k.run not in open_runs)
