"""Snapshots in a plan: one before etcd is touched, and one right before each point of no return.

After a point of no return the nearest way back may be that snapshot, so it must be there, proven,
and hold all but the last minutes. `ways_back.ways.with_exits` names a snapshot only where a step of
the same plan has made it before; where the approval comes late, `steps.backup.renewed`
makes a new one.
"""

from __future__ import annotations

from pawl.model.actions import BackupEtcd, PointOfNoReturn
from pawl.model.facts.cluster import ClusterState
from pawl.planning.draft import Draft


def back_up(draft: Draft, step: str, why: str, prefer: str = "") -> None:
    """Add a snapshot of etcd, read from `prefer` where that member is healthy."""
    host = _source(draft.state, prefer)
    if not host:
        draft.refuse(
            "No etcd member is healthy, so no snapshot can be made: bring etcd back first.", "P002"
        )
        return
    draft.add(
        step,
        BackupEtcd(host=host),
        why=why,
    )


def _source(state: ClusterState, prefer: str) -> str:
    """Return a healthy follower, so that the leader does not pay for the read; else the leader."""
    healthy = sorted((m for m in state.voters if m.healthy), key=lambda m: (m.leader, m.host))
    if any(m.host == prefer for m in healthy):
        return prefer
    return healthy[0].host if healthy else ""


def point_of_no_return(
    draft: Draft, base: str, action: PointOfNoReturn, more: str = "", prefer: str = ""
) -> None:
    """Add the point of no return, with a snapshot right before it. `more`: what else to say."""
    if not draft.steps or not isinstance(draft.steps[-1].action, BackupEtcd):
        back_up(
            draft,
            f"{base}/backup-before-{action.approval}",
            "Saves a snapshot once more: what was written until now can be restored.",
            prefer,
        )
    why = f"{action.loses} {more}".rstrip()
    draft.add(f"{base}/point-of-no-return", action, why=why, approval=action.approval)
