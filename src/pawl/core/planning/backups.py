"""Plans etcd snapshots: one before etcd changes, and one before each finalization.

If a rollback after finalization is refused, only a restore remains, so the snapshot
must exist, be verified, and lack at most the last few minutes of writes.
`rollback.paths.with_rollback_paths` refers to a snapshot only if an earlier step of the same plan
takes it. If the approval is delayed, `steps.backup.refresh_snapshot` takes a new snapshot.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from pawl.core.model.actions import BackupEtcd, Finalization
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Version
from pawl.core.planning.draft import Draft


def back_up(
    draft: Draft, step: str, why: str, prefer: str = "", avoid: Collection[str] = ()
) -> None:
    """Add a step that takes an etcd snapshot, from the member on host `prefer` if it is healthy.
    The hosts in `avoid` are used only if no other member is healthy."""
    if not draft.state.etcd_access:  # PAWL-H052 reports this.
        return
    host = _snapshot_host(draft.state, prefer, avoid)
    if not host:
        draft.refuse(
            "Cannot take a snapshot because no etcd member is healthy. Repair etcd first.", "P002"
        )
        return
    draft.add(
        step,
        BackupEtcd(host=host),
        why=why,
    )


def _snapshot_host(state: ClusterState, prefer: str, avoid: Collection[str]) -> str:
    """Return the host of the etcd member to take a snapshot from, or "" if no member is healthy.

    Unless `prefer` is healthy, choose a follower, which keeps the read load off the leader.
    """
    healthy = [m for m in state.voters if m.healthy]
    healthy.sort(key=lambda m: (m.host in avoid, m.leader, m.host))
    if any(m.host == prefer for m in healthy):
        return prefer
    return healthy[0].host if healthy else ""


def add_finalization(
    draft: Draft,
    base: str,
    releases: Iterable[Version],
    action: Finalization,
    note: str = "",
    prefer: str = "",
) -> None:
    """Add two steps to the plan: an etcd snapshot, followed by a point of no return.

    Args:
        draft: The plan to extend.
        base: The prefix of the step IDs.
        releases: The Kubernetes and etcd releases whose minor versions the approval covers.
        action: The point of no return.
        note: Text to append to the step's description.
        prefer: The preferred host to take the snapshot from.
    """
    draft.frontier, draft.background = (*draft.frontier, *draft.background), ()
    if not draft.steps or not isinstance(draft.steps[-1].action, BackupEtcd):
        back_up(
            draft,
            f"{base}/backup-before-{action.approval}",
            "Takes another etcd snapshot, so that all writes up to this point can be restored.",
            prefer,
        )
    draft.approved.update(release.minor_line for release in releases)
    why = f"{action.consequence} {note}".rstrip()
    draft.add(f"{base}/point-of-no-return", action, why=why, approval=action.approval)
