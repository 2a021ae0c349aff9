"""Check an etcd snapshot and the hosts, and decide how to restore it. This changes nothing."""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from pawl.app.session.apis import MISSING_ETCD
from pawl.app.snapshots import etcd_data
from pawl.app.snapshots.attempt import Attempt, AttemptFile, next_etcd_version, require_compatible
from pawl.app.snapshots.etcd_data import SnapshotInfo
from pawl.app.snapshots.progress import Report, with_progress
from pawl.core.model.errors import ConfigError, Refused
from pawl.core.model.events import Backup, BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Version
from pawl.core.planning.rollback import manual_restore
from pawl.core.planning.rollback import restore as restore_procedure
from pawl.core.planning.rollback.restore import Restore, RestoredVersions
lazy from pawl.app.session.complete import Session


class PreparedRestore(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd snapshot restore that is ready to run.

    Attributes:
        attempt: A new attempt, or a verified one of which only the restarts remain.
        can_finish: Whether an interrupted restore of this snapshot could be finished instead.
    """

    snapshot: SnapshotInfo
    state: ClusterState
    attempt: Attempt
    can_finish: bool = False


class ManualRestore(Refused):
    """An operator has to restore the snapshot. `procedure` has the instructions."""

    def __init__(self, procedure: str) -> None:
        super().__init__([manual_restore.REASON])
        self.procedure = procedure


async def prepare(
    session: Session,
    file: Path,
    report: Report,
    *,
    finish: bool = False,
    other_cluster: bool = False,
    versions: RestoredVersions | None = None,
) -> PreparedRestore:
    """Return the restore to perform.

    Args:
        finish: Only perform the restarts that remain from an interrupted restore.
        other_cluster: Accept a snapshot of another cluster.
        versions: The binaries to select for a rollback. By default, they are those of an
            interrupted restore of this snapshot, or else the current ones.

    Raises:
        Refused: The snapshot is damaged, too new or from another cluster, a required host is
            unreachable, or there is no restore to finish.
        ManualRestore: pawl has no SSH access to a required host.
    """

    async def decide() -> PreparedRestore:
        snapshot = await etcd_data.read_snapshot(file, session.clock.now())
        state = await session.observe()
        if manual_restore.is_required(state):
            raise ManualRestore(await _manual_procedure(session, state, snapshot))
        _require_reachable(state)
        pending = AttemptFile(session.state_dir).read()
        same = pending if pending and pending.restore.sha256 == snapshot.sha256 else None
        if finish:
            return PreparedRestore(snapshot=snapshot, state=state, attempt=_verified(same, file))
        inherited = same.selected if same else {}
        selected = inherited if versions is None else versions
        return PreparedRestore(
            snapshot=snapshot,
            state=state,
            attempt=await _new_attempt(session, state, snapshot, pending, other_cluster, selected),
            can_finish=same is not None and same.verified,
        )

    return await with_progress(report, "Reading the snapshot and the cluster", decide)


def _require_reachable(state: ClusterState) -> None:
    required = [h for h in state.hosts if {"etcd", "control-plane"} & set(h.roles)]
    if unreachable := [h.name for h in required if not h.reachable]:
        raise Refused(
            [
                f"pawl cannot reach {', '.join(unreachable)} over SSH. A restore must stop every "
                "API server and etcd member. Bring these hosts back, or remove them from pawl.yaml "
                "if they are permanently gone."
            ]
        )


def _verified(attempt: Attempt | None, file: Path) -> Attempt:
    if attempt is None or not attempt.verified:
        raise Refused(
            [
                f"This workstation has no interrupted restore of {file} that passed verification. "
                "Run the command without --finish to restore the snapshot."
            ]
        )
    return attempt


async def _new_attempt(
    session: Session,
    state: ClusterState,
    snapshot: SnapshotInfo,
    pending: Attempt | None,
    other_cluster: bool,
    versions: RestoredVersions,
) -> Attempt:
    """Check the snapshot's origin and version, and choose the members and the revision."""
    config = session.config
    members = restore_procedure.members_of(
        state, config, pending.restore.members if pending else ()
    )
    oldest = min(next_etcd_version(state, m.host, versions) for m in members)
    for stored in session.journal.find(BackupRecord):
        if stored.backup.sha256 == snapshot.sha256:
            require_compatible(stored.backup.etcd, oldest)
    uids = await etcd_data.current_uids(session, members)
    mismatch = etcd_data.origin_mismatch(snapshot, uids, members, Path(config.api.kubeconfig))
    if mismatch and not other_cluster:
        raise Refused(
            [
                f"{snapshot.file} appears to be a snapshot of another cluster: {mismatch}. To "
                f"restore it into {state.cluster} anyway, pass --allow-other-cluster."
            ]
        )
    revision = snapshot.database.key_revision
    current = await etcd_data.current_revision(session, members)
    bump = restore_procedure.bump_for(
        str(oldest), revision, max(current or 0, snapshot.database.revision)
    )
    # Another UID indicates a data loss, so clients may have seen a higher revision.
    is_recreated = bool(uids) and uids.isdisjoint(snapshot.uids) and not mismatch
    warnings = restore_procedure.revision_warnings(
        bump, revision, None if is_recreated else current
    )
    restore = Restore(
        sha256=snapshot.sha256,
        size=snapshot.size,
        at=session.clock.now(),
        bump=bump,
        members=members,
    )
    return Attempt(
        restore=restore,
        warnings=tuple(warnings or (pending.warnings if pending else ())),
        versions=tuple((c, host, v) for (c, host), v in versions.items() if state.host(host)),
    )


async def _manual_procedure(session: Session, state: ClusterState, snapshot: SnapshotInfo) -> str:
    if not state.etcd_access:
        raise ConfigError(str(session.path), [MISSING_ETCD])
    recorded = session.journal.find(BackupRecord)
    running = min(filter(None, (m.version for m in state.members)), key=Version.parse, default="")
    sha256, revision = snapshot.sha256, snapshot.database.key_revision
    unknown = Backup(
        step="", path="", sha256=sha256, size=0, revision=revision, etcd=running, verification=""
    )
    found = next((r.backup for r in recorded if r.backup.sha256 == sha256), unknown)
    found = replace(found, path=str(snapshot.file))
    current = await etcd_data.served_revision(session.etcd, (m.host for m in state.members))
    origin = ("First confirm that it belongs to this cluster.", snapshot.describe())
    return "\n".join([*origin, *manual_restore.procedure(state, found, current)])
