"""The etcd restore procedure for clusters whose machines pawl cannot log in to.

Reference: https://etcd.io/docs/v3.6/op-guide/recovery/
"""

import shlex

from pawl.core.model.events import Backup
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.text import single_line
from pawl.core.model.version import Version
from pawl.core.planning.rollback.restore import (
    Member,
    Restore,
    bump_for,
    identity_flags,
    revision_warnings,
)
from pawl.core.rules.etcd import snapshot_tools

REASON = "pawl cannot restore the snapshot without SSH access to every etcd and control plane host."
_PLACEHOLDER_VERSION = "3.6.0"
"""Selects the commands of current etcd releases if the version is unknown."""


def is_required(state: ClusterState) -> bool:
    """Return whether an operator has to perform a restore, because pawl lacks SSH access."""
    hosts = [h for h in state.hosts if {"etcd", "control-plane"} & set(h.roles)]
    has_servers = any("control-plane" in h.roles for h in hosts)
    return not (has_servers and all(h.ssh for h in hosts))


def procedure(state: ClusterState, backup: Backup, current_revision: int | None) -> list[str]:
    """Return the lines of the procedure. `current_revision` is etcd's revision, if known.

    Without quorum there is no member list, so the commands then have placeholders.
    """
    known = [
        Member(host=m.host or m.name, name=m.name, peer_urls=m.peer_urls, member_dir="")
        for m in state.members
    ]
    members = known or [
        Member(host=h.name, name=f"NAME_{n}", peer_urls=(f"PEER_URL_{n}",), member_dir="")
        for n, h in enumerate((h for h in state.hosts if "etcd" in h.roles), start=1)
    ]
    version = backup.etcd or _PLACEHOLDER_VERSION
    bump = bump_for(version, backup.revision, current_revision)
    restore = Restore(
        sha256=backup.sha256, size=backup.size, at=state.taken_at, bump=bump, members=tuple(members)
    )
    tool = [snapshot_tools(Version.parse(version))[0], "snapshot", "restore", "snapshot.db"]
    revision = backup.revision + restore.bump
    release = f"etcd {backup.etcd}" if backup.etcd else "the etcd version of the snapshot"
    lines = [
        "All writes since the snapshot are lost, and the API is down during these steps.",
        "1. Get access to each member's data volume, with a console session or a rescue machine.",
        f"2. Copy {backup.path} to each volume as snapshot.db. Its SHA-256 is {backup.sha256}.",
        "3. Stop every API server, for example by scaling its group to zero. Then stop etcd.",
        "4. Restore the snapshot on each volume:",
        *(() if known else ("   Take the names and peer URLs from etcd's --initial-cluster.",)),
    ]
    for member in members:
        command = [*tool, "--data-dir=restored", *identity_flags(member, restore)]
        lines += [f"   On {member.host}:", f"     {shlex.join(command)}"]
    lines += [
        "5. In each data directory, rename `member`, and move restored/member into its place with "
        "the same owner. If etcd has a --wal-dir, replace that with restored/member/wal.",
        f"6. Start every member with {release}, and verify the result:",
        f"     pawl etcd verify --revision={revision} --token={restore.token}",
        "7. Start the control plane with the Kubernetes version that ran when the snapshot was "
        "taken. In a machine group, publish that version first.",
        "8. Restart or replace every worker, so that it discards its caches. No kubelet may be "
        "newer than the control plane. Delete the Nodes of machines that no longer exist.",
        *revision_warnings(bump, backup.revision, current_revision),
    ]
    return [single_line(line) for line in lines]
