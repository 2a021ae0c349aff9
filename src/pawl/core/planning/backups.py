"""Plans etcd snapshots: one before etcd changes, and one before each finalization.

If a rollback after finalization is refused, only a restore remains, so the snapshot
must exist, be verified, and lack at most the last few minutes of writes.
`rollback.paths.with_rollback_paths` refers to a snapshot only if an earlier step of the same plan
takes it. If the approval is delayed, `steps.backup.refresh_snapshot` takes a new snapshot.
"""

from collections.abc import Collection, Sequence

from pawl.core.model.actions import BackupEtcd, Finalization
from pawl.core.model.actions.checkpoints import CheckpointCondition
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Phase
from pawl.core.model.version import Version
from pawl.core.planning.draft import FINALIZE_APPROVAL, Draft

LAST_MEMBER = "etcd-last-member"
"""The approval after which etcd's cluster version rises."""


def back_up(
    draft: Draft,
    step: str,
    why: str,
    prefer: str = "",
    avoid: Collection[str] = (),
    phase: Phase = "control-plane",
) -> None:
    """Add a step that takes an etcd snapshot, from the member on host `prefer` if it is healthy.
    The hosts in `avoid` are used only if no other member is healthy."""
    if not draft.state.etcd_access:  # PAWL-H052 reports this.
        return
    host = _snapshot_host(draft.state, prefer, avoid)
    if not host:
        draft.refuse(
            "Cannot take a snapshot because no etcd member is healthy. Repair etcd first.",
            Code.NEEDS_COMPONENT,
        )
        return
    draft.add(step, BackupEtcd(host=host), phase=phase, why=why)


def _snapshot_host(state: ClusterState, prefer: str, avoid: Collection[str]) -> str:
    """Return the host of the etcd member to take a snapshot from, or "" if no member is healthy.

    Unless `prefer` is healthy, choose a follower, which keeps the read load off the leader.
    """
    healthy = [m for m in state.voters if m.healthy]
    healthy.sort(key=lambda m: (m.host in avoid, m.leader, m.host))
    if any(m.host == prefer for m in healthy):
        return prefer
    return healthy[0].host if healthy else ""


def prepare_finalization(
    draft: Draft, phase: Phase, releases: Sequence[Version], approval: str, prefer: str = ""
) -> None:
    """Add the snapshot that precedes a point of no return, and wait for the background steps.

    Args:
        draft: The plan to extend.
        phase: The phase of the snapshot.
        releases: The release of the hop, and any etcd release that the approval also covers.
        approval: The name of the approval.
        prefer: The preferred host to take the snapshot from.
    """
    draft.frontier, draft.background = (*draft.frontier, *draft.background), ()
    if not draft.steps or not isinstance(draft.steps[-1].action, BackupEtcd):
        why = "Takes another etcd snapshot, so that all writes up to this point can be restored."
        back_up(draft, f"{phase}/{releases[0]}/backup-before-{approval}", why, prefer, phase=phase)
    draft.approved.update(release.minor_line for release in releases)


def add_finalization(
    draft: Draft,
    phase: Phase,
    subject: Version | str,
    approval: str,
    consequence: str,
    condition: CheckpointCondition | None = None,
    note: str = "",
) -> None:
    """Add the point of no return of a release or an add-on. `note` extends its description."""
    draft.add(
        f"{phase}/{subject}/point-of-no-return",
        Finalization(approval=approval, consequence=consequence, condition=condition),
        phase=phase,
        why=f"{consequence} {note}".rstrip(),
        approval=approval,
    )


def finalize_control_plane(
    draft: Draft,
    releases: Sequence[Version],
    consequence: str,
    condition: CheckpointCondition | None = None,
    prefer: str = "",
) -> None:
    """Add the snapshot and the approval after which the API servers serve a new minor version."""
    prepare_finalization(draft, "control-plane", releases, FINALIZE_APPROVAL, prefer)
    add_finalization(draft, "control-plane", releases[0], FINALIZE_APPROVAL, consequence, condition)
