"""Save, verify, refresh and prune etcd snapshots."""

import platform
from pathlib import Path

from pawl.core.engine.context import Context
from pawl.core.model import backup, replay, run_state
from pawl.core.model.actions import BackupEtcd
from pawl.core.model.binaries import HostComponent
from pawl.core.model.errors import ArtifactError, StepFailed, Temporary
from pawl.core.model.events import Backup, BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.text import single_line
from pawl.core.model.version import Version
from pawl.core.ports.artifacts import Artifacts
from pawl.core.ports.etcd import Snapshot
from pawl.core.rules.etcd import snapshot_tools
from pawl.core.rules.rollback_history import highest_served
from pawl.core.rules.versions import version_of
from pawl.core.steps import etcd_health, staging
from pawl.core.steps.executors import performs

MAX_SNAPSHOT_AGE_SECONDS = 600.0
"""The maximum age in seconds of the etcd snapshot at a point of no return. If the snapshot is older
because the approval came late, pawl takes a new one."""


def backup_directory(ctx: Context) -> Path:
    configured = ctx.ports.config.backup.directory
    if not configured:
        raise StepFailed("pawl.yaml does not configure a backup directory. Set backup.directory.")
    return (ctx.ports.path.parent / configured).resolve()


@performs(BackupEtcd)
async def backup_etcd(action: BackupEtcd, ctx: Context) -> str:
    return await _back_up(action, ctx, ctx.step.id)


async def _back_up(action: BackupEtcd, ctx: Context, step: str) -> str:
    """Save an etcd snapshot, verify it with a test restore, and record it as the backup that the
    plan step `step` made."""
    directory = backup_directory(ctx)
    state = await ctx.observe(parts=etcd_health.ETCD)
    host = _source(state, action.host)
    cluster = ctx.ports.config.cluster
    # A snapshot only reads, and a repair or an emulation may be what makes the Lease writable.
    needs_lease = not (ctx.plan.is_repair or ctx.plan.target.emulate)
    async with ctx.effect("snapshot", host, on_host=not needs_lease):
        snapshot = await ctx.ports.etcd.snapshot(host, directory, cluster)
    version = version_of("etcd", member, state) if (member := state.member(host)) else None
    if (source := state.host(host)) and not source.ssh:
        proof = await _restore_locally(ctx, snapshot, version)
    else:
        proof = await _restore_on_host(ctx, host, snapshot, version)
    record = Backup(
        step=step,
        path=str(snapshot.path),
        sha256=snapshot.sha256,
        size=snapshot.size,
        revision=snapshot.revision,
        etcd=str(version or ""),
        verification=proof,
        served=str(highest_served(state) or ""),
    )
    ctx.record(BackupRecord(backup=record, **ctx.stamp()))
    await _prune(ctx, directory)
    return f"{snapshot.path.name}: revision {snapshot.revision}, {snapshot.size} bytes. {proof}"


async def _restore_on_host(
    ctx: Context, host: str, snapshot: Snapshot, version: Version | None
) -> str:
    if version and ctx.ports.runtime.delivery("etcd") in ("image", "file"):
        without_ssh = {h.name for h in ctx.state.hosts if not h.ssh}
        for each in ctx.state.voters:  # any member may need etcdutl, which is staged separately
            if each.host not in without_ssh and (each.host == host or not ctx.plan.is_repair):
                await staging.stage(
                    ctx, HostComponent(host=each.host, component="etcd", version=str(version))
                )
    async with ctx.effect("test-restore", host) as epoch:
        return await ctx.ports.hosts.restore_snapshot(
            host, snapshot.path, snapshot.revision, epoch, _tool_checksums(ctx)
        )


async def _restore_locally(ctx: Context, snapshot: Snapshot, version: Version | None) -> str:
    """Restore a snapshot on the runner, and describe the result. If the runner cannot get etcd's
    binaries, the snapshot's checksum is the only verification."""
    if version is None:
        raise Temporary("the etcd member that served the snapshot reports no version.", 1.0)
    try:
        tool = await local_snapshot_tool(ctx.ports.artifacts, version)
    except ArtifactError as error:
        return single_line(f"The checksum is valid, but there was no test restore: {error}")
    return await ctx.ports.etcd.test_restore(snapshot, tool, ctx.timeouts.stage)


async def local_snapshot_tool(artifacts: Artifacts, version: Version) -> Path:
    """Return the path of a verified etcdutl or etcdctl binary that can restore the snapshots of an
    etcd version on the runner. Raises `ArtifactError`."""
    if platform.system() != "Linux":
        raise ArtifactError("pawl runs etcd's binaries only on Linux")
    files = {f.name: f.path for f in (await artifacts.fetch("etcd", version)).files}
    for name in snapshot_tools(version):
        if name in files:
            return files[name]
    raise ArtifactError(f"the etcd {version} release has no {snapshot_tools(version)[0]}")


def _tool_checksums(ctx: Context) -> frozenset[str]:
    """Return the SHA-256 of every binary in the upgrade plan that can restore an etcd snapshot."""
    return frozenset(
        row.files[name]
        for row in ctx.plan.binaries
        if row.component == "etcd"
        for name in row.files.keys() & snapshot_tools(Version.parse(row.version))
    )


def _source(state: ClusterState, planned: str) -> str:
    """Return the host of the etcd member to take a snapshot from. This is the member that the plan
    names or, if it is down, another healthy member, preferably a follower."""
    healthy = sorted((m for m in state.voters if m.healthy), key=lambda m: (m.leader, m.host))
    if not healthy or any(m.host == planned for m in healthy):
        return planned
    return healthy[0].host


async def refresh_snapshot(ctx: Context) -> str:
    """Take a new etcd snapshot if the one from the preceding backup step is more than 10 minutes
    old.

    Returns a note about the new snapshot, or "" if none was needed.
    """
    for step in ctx.plan.steps:
        if isinstance(step.action, BackupEtcd) and step.id in ctx.step.after:
            own = [
                k
                for k in await _existing_backups(ctx)
                if (k.run, k.backup.step) == (ctx.run, step.id)
            ]
            age = ctx.ports.clock.now() - own[-1].at if own else float("inf")
            if not 0 <= age <= MAX_SNAPSHOT_AGE_SECONDS:
                note = await _back_up(step.action, ctx, step.id)
                return f"The earlier snapshot was too old, so pawl took a new one: {note}"
    return ""


async def _existing_backups(ctx: Context) -> list[BackupRecord]:
    """Return the etcd backups that any upgrade run has recorded and whose snapshot files still
    exist."""
    records = ctx.ports.journal.find(BackupRecord)
    etcd = ctx.ports.etcd
    return [k for k in records if await etcd.snapshot_exists(Path(k.backup.path), k.backup.size)]


async def _prune(ctx: Context, directory: Path) -> None:
    """Delete this cluster's etcd snapshots in `directory` that are past the retention limit."""
    existing = [k for k in await _existing_backups(ctx) if Path(k.backup.path).parent == directory]
    journal = ctx.ports.journal
    open_runs = {
        run
        for run in {k.run for k in existing}
        if replay.fold(journal.events(run)).outcome not in run_state.ENDED
    }
    for old in backup.expired_backups(existing, ctx.ports.config.backup.keep, open_runs):
        await ctx.ports.etcd.discard(Path(old.backup.path), old.backup.sha256)
