"""Prepare the rollback of last resort, which restores one of a run's etcd snapshots."""

from collections.abc import Collection
from itertools import pairwise
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from pawl.app.cluster import Cluster
from pawl.app.rollbacks.history import journal_run
from pawl.app.rollbacks.planning import plan_for_target
from pawl.app.snapshots.etcd_data import served_revision
from pawl.core.engine import plan_records
from pawl.core.model.commands import suggestion
from pawl.core.model.errors import Refused
from pawl.core.model.events import BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Origin, Plan, Target
from pawl.core.model.run_state import RunState
from pawl.core.model.upgrade_record import Part
from pawl.core.model.version import Minor
from pawl.core.planning.hops import canary_snapshots, hop_of
from pawl.core.planning.plan_releases import installed_releases
from pawl.core.planning.rollback import manual_restore, restore
from pawl.core.planning.rollback.paths import SNAPSHOT
from pawl.core.planning.rollback.records import records_of
from pawl.core.planning.rollback.target import previous_versions
from pawl.core.rules import rollback_limits


class Restore(Struct, frozen=True, kw_only=True):
    """A snapshot with either the `versions` to select or, without SSH, the `manual_steps`."""

    snapshot: BackupRecord
    versions: restore.RestoredVersions = {}
    manual_steps: tuple[str, ...] = ()


async def restorable_snapshots(cluster: Cluster, run: str) -> dict[str, BackupRecord]:
    """Return a run's snapshots that precede an irreversible change and whose files still exist, by
    the ID of the step that took them, newest first."""
    if not (found := journal_run(cluster, run)):
        return {}
    plan, view = found
    needs_restore = {step.phase for step in plan.steps if step.rollback.name == SNAPSHOT}
    if _has_failed_rehearsal(plan, view):  # etcd's snapshot precedes the new API servers.
        needs_restore.add("etcd")
    steps = {*canary_snapshots(plan).values()} | {
        step.id
        for step, following in pairwise(plan.steps)
        if step.phase in ("control-plane", *needs_restore)
        if following.is_finalization and view.step(following.id).done
    }
    snapshots = {}
    for record in cluster.journal.find(BackupRecord):
        backup = record.backup
        is_wanted = record.run == run and backup.step in steps
        if is_wanted and await cluster.etcd.snapshot_exists(Path(backup.path), backup.size):
            snapshots[backup.step] = record
    return dict(reversed(snapshots.items()))


def must_revert_first(cluster: Cluster, state: ClusterState, run: str, step: str) -> bool:
    """Return whether a later, unfinalized upgrade prevents the restore of a step's snapshot."""
    found = journal_run(cluster, run)
    if found and rollback_limits.api_server_versions(state):
        try:
            _target_before_restore(*found, state, step)
        except Refused:
            return True
    return False


def follows_canary(cluster: Cluster, run: str, step: str, available: Collection[str]) -> bool:
    """Return whether a snapshot has a canary's writes, unlike an `available` one of its hop."""
    if not (found := journal_run(cluster, run)):
        return False
    earlier = canary_snapshots(found[0]).get(hop_of(found[0], step).release)
    return earlier != step and earlier in available


async def prepare_restore(cluster: Cluster, state: ClusterState, origin: Origin) -> Plan | Restore:
    """Return the plan that must precede the restore of `origin.snapshot`, or else the restore.

    The plan reverts the later changes that need no restore, and stages the old binaries.

    Raises:
        Refused: The snapshot is unavailable, or the hosts do not confirm the run's plan.
    """
    snapshots, found = (
        await restorable_snapshots(cluster, origin.run),
        journal_run(cluster, origin.run),
    )
    if found is None or origin.snapshot not in snapshots:
        reason = (
            f"{Code.NO_ROLLBACK} This workstation has no snapshot from step {origin.snapshot} of "
            "the run. To restore another file, use `pawl etcd restore`."
        )
        raise Refused([reason])
    (upgrade, view), snapshot = found, snapshots[origin.snapshot]
    if manual_restore.is_required(state) and not state.has_api:
        return await _manual_restore(cluster, state, snapshot)  # Nothing can be reverted first.
    if not await plan_records.read(cluster, upgrade):  # The restore takes versions from this plan.
        reason = (
            f"{Code.UNVERIFIED_PLAN} run {origin.run}: the cluster has no record that pawl started "
            f"plan {upgrade.digest}. Either the plan is forged, or the record was lost, for "
            "example with replaced hosts. Only if your own copy of the approved plan has this "
            f"digest, run {plan_records.manual_record_command(cluster, upgrade)}, and then "
            "repeat this command."
        )
        raise Refused([reason])
    versions = restore.versions_after_restore(upgrade, state, snapshot)
    target = _target_before_restore(upgrade, view, state, origin.snapshot)
    if plan := await plan_for_target(cluster, state, target, origin, restored=versions):
        return plan
    if not manual_restore.is_required(state):
        return Restore(snapshot=snapshot, versions=versions)
    return await _manual_restore(cluster, state, snapshot)


async def _manual_restore(cluster: Cluster, state: ClusterState, snapshot: BackupRecord) -> Restore:
    hosts = [m.host for m in state.members]
    revision = await served_revision(cluster.etcd, hosts) if hosts else None
    steps = manual_restore.procedure(state, snapshot.backup, revision)
    return Restore(snapshot=snapshot, manual_steps=tuple(steps))


def _has_failed_rehearsal(upgrade: Plan, view: RunState) -> bool:
    """Return whether the rollback of a release that the upgrade installs failed in a rehearsal."""
    failed = view.failed_rollbacks(view.plan)
    return any(version in failed for _, version in installed_releases(upgrade))


def _target_before_restore(upgrade: Plan, view: RunState, state: ClusterState, step: str) -> Target:
    """Return the versions from before the snapshot's hop, for the parts that keep their data."""
    later = tuple(hop_of(upgrade, step).steps)
    records = records_of(replace(upgrade, steps=later), view.run, view)
    release = records[0].kubernetes.previous if records[0].kubernetes else ""
    only: tuple[Part, ...] = ("nodes",)
    if release:
        minor, served = Minor.parse(release), rollback_limits.served_minors(state).values()
        newest = max(rollback_limits.api_server_versions(state)).minor_line
        if max(served) <= minor and not _has_failed_rehearsal(upgrade, view):
            only += ("control-plane",)
        elif newest <= minor + 1:
            only += ("controllers",)
        elif min(served) < newest:  # The restored binary would reject the emulation flag.
            reason = suggestion(
                t"{Code.NO_ROLLBACK} The upgrade to {newest} is not finalized. Revert it "
                t"first with `pawl rollback {view.run}`."
            )
            raise Refused([reason])
    previous = replace(previous_versions(records[::-1], release), templates={})
    return Target(kubernetes=release, only=only, reboot="never", previous=previous)
