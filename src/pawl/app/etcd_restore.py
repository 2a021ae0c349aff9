"""Save, restore and verify etcd snapshots. None of this needs the Kubernetes API."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext, suppress
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from pawl.app.session.apis import MISSING_ETCD
from pawl.core.adapters.etcd.snapshot import verified_checksum
from pawl.core.engine.fence import Fence
from pawl.core.engine.identity import holder_identity, known_dead
from pawl.core.model import backup
from pawl.core.model.errors import ConfigError, Refused, StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.layout import WORKER
from pawl.core.model.version import Version, minor_of
from pawl.core.planning.rollback import manual_restore
from pawl.core.planning.rollback import restore as restore_procedure
from pawl.core.planning.rollback.restore import Command, Restore, RestoreStep
from pawl.core.ports.etcd import MemberRevision, Snapshot
from pawl.core.ports.lock import LockRecord
from pawl.core.preflight.etcd import snapshot_tools

if TYPE_CHECKING:
    from pawl.app.session.complete import Session

Report = Callable[[str], None]
CHECKSUMS_SINCE = Version.parse("3.5.6")
FALLBACK_RELEASE = Version.parse("3.5.33")
"""The etcd release that provides etcdutl for a restore when the cluster runs an etcd version too
old for pawl to have its checksums."""
HEARTBEAT_SECONDS = 10.0
POLL_SECONDS = 0.5
RESUME_SECONDS = 24 * 3600
"""Seconds for which an interrupted etcd restore can be resumed. After that it starts over, because
the cluster may be in use again."""


class PreparedRestore(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd snapshot restore that is ready to run. `resumed` is true if it continues an
    interrupted restore."""

    file: Path
    restore: Restore
    state: ClusterState
    resumed: bool


class RestoreResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a verified etcd restore.

    `revisions` maps each host to its member's revision, and `previous_data` maps each host to the
    directory that contains its data from before the restore.
    """

    snapshot_revision: int
    revisions: dict[str, int]
    previous_data: dict[str, str]
    warnings: tuple[str, ...]


class ManualRestore(Refused):
    """An operator has to restore the snapshot. `procedure` has the instructions."""

    def __init__(self, procedure: str) -> None:
        super().__init__([manual_restore.REASON])
        self.procedure = procedure


class _SnapshotStatus(msgspec.Struct):
    """The output of `etcdutl snapshot status`. `version` is reported from etcd 3.6 on."""

    revision: int
    version: str = ""


async def save(session: Session, directory: Path | None, report: Report) -> Snapshot:
    """Save a snapshot from a healthy member, preferably a follower, and verify its checksum."""
    config, etcd = session.config, session.etcd
    if directory is None and not config.backup.directory:
        raise ConfigError(str(session.path), ["backup.directory: is missing; or pass --directory"])
    directory = directory or session.path.parent / config.backup.directory
    empty = ClusterState(cluster=config.cluster, taken_at=0.0)
    state = await session.observer.refresh(empty, parts=frozenset({"etcd", "machines"}))
    healthy = sorted((m for m in state.voters if m.healthy), key=lambda m: (m.leader, m.host))
    if not healthy:
        raise Unreachable("No etcd member is healthy. Run `pawl status` for details.")
    async with _progress(f"Saving a snapshot from {healthy[0].host}", report):
        name = f"{config.cluster}-manual"
        return await etcd.snapshot(healthy[0].host, directory.resolve(), name)


async def prepare(session: Session, file: Path, report: Report) -> PreparedRestore:
    """Check the etcd snapshot and the hosts, and return a description of the restore to perform.
    This function changes nothing.

    Raises:
        Refused: The snapshot is damaged or too new, or a required host is unreachable.
        ManualRestore: pawl has no SSH access to a required host.
    """
    async with _progress("Reading the snapshot and the cluster", report):
        sha256 = await asyncio.to_thread(verified_checksum, file)
        state = await session.observe()
        if manual_restore.is_required(state):
            raise ManualRestore(_manual_procedure(session, state, file, sha256))
        required = [h for h in state.hosts if {"etcd", "control-plane"} & set(h.roles)]
        if unreachable := [h.name for h in required if not h.reachable]:
            raise Refused(
                [
                    f"pawl cannot reach {', '.join(unreachable)} over SSH. A restore must stop "
                    "every API server and etcd member. Bring these hosts back, or remove them from "
                    "pawl.yaml if they are permanently gone."
                ]
            )
        now, pending = session.clock.now(), _pending(session)
        if pending and pending.sha256 == sha256 and 0 <= now - pending.at < RESUME_SECONDS:
            return PreparedRestore(file=file, restore=pending, state=state, resumed=True)
        members = restore_procedure.members_of(state, session.config)
        responses = await _revisions(session)
    oldest = min(_version(state, m.host) for m in members)
    for stored in backup.recorded_backups(session.journal.evidence(backup.EVIDENCE)):
        if stored.backup.sha256 == sha256:
            _require_compatible(stored.backup.etcd, oldest)
    current = max((a.revision for a in responses.values() if not isinstance(a, str)), default=0)
    bump = restore_procedure.bump_for(str(oldest), current)
    restore = Restore(sha256=sha256, at=now, bump=bump, members=members)
    return PreparedRestore(file=file, restore=restore, state=state, resumed=False)


def _manual_procedure(session: Session, state: ClusterState, file: Path, sha256: str) -> str:
    if not state.etcd_access:
        raise ConfigError(str(session.path), [MISSING_ETCD])
    recorded = backup.recorded_backups(session.journal.evidence(backup.EVIDENCE))
    running = min(filter(None, (m.version for m in state.members)), key=Version.parse, default="")
    unknown = backup.Backup(
        step="", path="", sha256=sha256, size=0, revision=1, etcd=running, verification=""
    )
    found = next((r.backup for r in recorded if r.backup.sha256 == sha256), unknown)
    found = msgspec.structs.replace(found, path=str(file))
    return "\n".join(manual_restore.procedure(state, found, session.clock.now()))


async def run(session: Session, prepared: PreparedRestore, report: Report) -> RestoreResult:
    """Restore the snapshot on every etcd member, and verify the result before the API servers
    start.

    Raises:
        Busy: Another pawl process is changing the cluster.
        Fenced: Another pawl process took over the cluster.
        StepFailed: A command or the verification failed. Run the restore again to continue.
    """
    state, restore = prepared.state, prepared.restore
    revision, revisions, warnings = 0, dict[str, int](), list[str]()
    async with _exclusive(session, state, report) as guard:
        _save_pending(session, restore)
        for order in restore_procedure.restore_steps(state, {}, [m.host for m in restore.members]):
            if order.operation == "verify":
                revisions = await verify(session, revision + restore.bump, restore.token, report)
                continue
            try:
                async with _progress(restore_procedure.describe(order), report):
                    await session.hosts.claim(order.host, guard.epoch)
                    output = await _perform(session, prepared, order)
            except (StepFailed, Unreachable) as error:
                if order.component not in WORKER:
                    raise StepFailed(
                        f"{restore_procedure.describe(order)} failed: {error}\n"
                        "Fix the cause, then run the same command again to continue."
                    ) from error
                warnings.append(f"Restart {order.component} on {order.host} yourself: {error}")
                continue
            if order.operation == "prepare":
                status = _parse_status(order.host, output)
                _require_compatible(status.version, _version(state, order.host))
                revision = max(revision, status.revision)
        _pending_file(session).unlink(missing_ok=True)
        async with _progress("Waiting for the API servers", report):
            warnings += await _wait_for_api(session, state)
    warnings += [
        f"{h.name} is unreachable; restart its kubelet when it is back."
        for h in state.hosts
        if "worker" in h.roles and h.ssh_failed and state.node(h.name) is None
    ]
    warnings += restore_procedure.group_reminders(state)
    if session.config.workers.from_api and not state.nodes:
        warnings.append("The worker list was unavailable. Restart the kubelet on every worker.")
    return RestoreResult(
        snapshot_revision=revision,
        revisions=revisions,
        previous_data={
            m.host: f"{m.member_dir.rpartition('/')[0]}/before-{restore.stamp}"
            for m in restore.members
        },
        warnings=tuple(warnings),
    )


async def verify(session: Session, revision: int, token: str, report: Report) -> dict[str, int]:
    """Wait until every etcd member has quorum and serves at least `revision`, and return the
    members' revisions.

    With a `token`, each member must also have the ID that a restore with this token assigns. This
    detects a member that started on other data, however high its revision is.

    Raises:
        StepFailed: A member did not pass within `policy.timeouts.member_healthy`.
    """
    deadline = session.clock.now() + session.config.policy.timeouts.member_healthy
    _, unread = await session.inventory.refresh()
    if not session.inventory.with_role("etcd"):
        raise StepFailed(f"No etcd member is known: {unread[0].why if unread else MISSING_ETCD}.")
    async with _progress(f"Verifying revision {revision} on every member", report):
        while True:
            answers = await _revisions(session)
            problems = [
                f"etcd on {host} {problem}."
                for host, answer in answers.items()
                if (problem := _verification_error(answer, revision, token))
            ]
            if not problems:
                return {h: a.revision for h, a in answers.items() if not isinstance(a, str)}
            if session.clock.now() >= deadline:
                advice = "Check etcd's log and data directory there, then run the restore again."
                raise StepFailed("\n".join(["The restore is not verified.", *problems, advice]))
            await session.clock.sleep(POLL_SECONDS)


def _verification_error(answer: MemberRevision | str, revision: int, token: str) -> str | None:
    if isinstance(answer, str):
        return f"does not respond: {answer}"
    if answer.revision < revision:
        return f"is at revision {answer.revision}, expected at least {revision}"
    if not answer.peer_urls:
        return "has no quorum"
    if token and answer.member_id != restore_procedure.member_id(answer.peer_urls, token):
        return f"has member ID {answer.member_id:x}, so it is not running on the restored data"
    return None


async def _revisions(session: Session) -> dict[str, MemberRevision | str]:
    """Return each etcd member's revision, or the error that the query raised, by host."""

    async def query(host: str) -> MemberRevision | str:
        try:
            return await session.etcd.revision(host)
        except (Unreachable, StepFailed) as error:
            return str(error)

    hosts = [h.name for h in session.inventory.with_role("etcd")]
    return dict(zip(hosts, await asyncio.gather(*map(query, hosts)), strict=True))


async def _perform(session: Session, prepared: PreparedRestore, order: RestoreStep) -> str:
    """Run the commands of one step of an etcd restore on its host, and return the output of the
    last command."""
    tools = (
        await _find_tools(session, prepared.state, order.host)
        if order.operation == "prepare"
        else ""
    )
    output = ""
    for command in restore_procedure.commands(order, prepared.restore, session.config, tools):
        output = await _execute(session, order.host, command, prepared.file)
    return output


async def _execute(session: Session, host: str, command: Command, file: Path) -> str:
    text = restore_procedure.MEMBER_SCRIPT if command.stdin == "script" else ""
    with file.open("rb") if command.stdin == "snapshot" else nullcontext(text) as stdin:
        timeout = session.config.policy.timeouts.stage
        result = await session.connections.run(host, command.argv, timeout=timeout, stdin=stdin)
    if result.code != 0:
        raise StepFailed(f"exit code {result.code}: {result.error_line}")
    return result.out


async def _find_tools(session: Session, state: ClusterState, host: str) -> str:
    """Return a directory on the host that contains the tool for restoring an etcd snapshot. Upload
    etcdutl if the host has no such tool for its etcd version."""
    layout, version = session.config.layout, _version(state, host)
    directories = (f"{layout.root}/etcd/{version}", "/usr/local/bin", "/usr/bin")
    for name, directory in product(snapshot_tools(version), directories):
        with suppress(StepFailed):
            output = await session.hosts.run(host, [f"{directory}/{name}", "version"])
            if str(version) in output.split():
                return directory
    name, release = "etcdutl", version if version >= CHECKSUMS_SINCE else FALLBACK_RELEASE
    architecture = next(h.architecture for h in state.hosts if h.name == host)
    artifact = await session.artifacts.fetch("etcd", release, architecture=architecture)
    directory = f"{layout.root}/etcd/.pawl-restore"
    await session.hosts.send(host, artifact.file(name).path, f"{directory}/{name}")
    await session.hosts.run(host, ["chmod", "0700", f"{directory}/{name}"])
    return directory


async def _wait_for_api(session: Session, state: ClusterState) -> list[str]:
    """Wait until the API servers are ready, and return a warning for each one that is not."""
    deadline = session.clock.now() + session.config.policy.timeouts.member_healthy
    while True:
        state = await session.observer.refresh(state, parts=frozenset({"api"}))
        waiting = [server.host for server in state.api_servers if not server.ready]
        if not waiting or session.clock.now() >= deadline:
            return [f"The API server on {host} is not ready yet." for host in waiting]
        await session.clock.sleep(POLL_SECONDS)


@asynccontextmanager
async def _exclusive(session: Session, state: ClusterState, report: Report) -> AsyncIterator[Fence]:
    """Lock out other pawl processes during an etcd restore.

    This holds the local lock, the fencing epoch on each host and, while the Kubernetes API is up,
    the Lease.
    """
    previous = session.lock.acquire()
    try:
        guard = Fence(session.lease, session.hosts, session.clock, holder_identity(), known_dead)
        await guard.acquire(
            {h.name: h.epoch for h in state.hosts if h.reachable}, 0, previous, report
        )
        session.lock.note(LockRecord(holder=guard.holder, epoch=guard.epoch))
        renewal = asyncio.create_task(guard.keep())
        try:
            yield guard
        finally:
            renewal.cancel()
        await guard.release()
    finally:
        session.lock.release()


@asynccontextmanager
async def _progress(message: str, report: Report) -> AsyncIterator[None]:
    """Show a progress message, and repeat it periodically with the elapsed time until the `with`
    block ends."""

    async def heartbeat() -> None:
        seconds = 0.0
        while True:
            await asyncio.sleep(HEARTBEAT_SECONDS)
            seconds += HEARTBEAT_SECONDS
            report(f"{message} ({seconds:.0f} s)")

    report(message)
    task = asyncio.create_task(heartbeat())
    try:
        yield
    finally:
        task.cancel()


def _version(state: ClusterState, host: str) -> Version:
    """Return the etcd version that the host will run the next time that etcd starts."""
    installed, member = state.installed(host, "etcd"), state.member(host)
    try:
        return Version.parse(
            installed.selected_version
            or installed.running_version
            or (member and member.version)
            or ""
        )
    except ValueError:
        raise Refused([f"The etcd version on {host} is unknown. Check `pawl status`."]) from None


def _require_compatible(snapshot_version: str, installed: Version) -> None:
    minor = minor_of(snapshot_version)
    if minor and minor > installed.minor_line:
        raise Refused([f"etcd {installed} cannot start on a snapshot from etcd {minor}."])


def _parse_status(host: str, output: str) -> _SnapshotStatus:
    try:
        return msgspec.json.decode(output, type=_SnapshotStatus)
    except msgspec.DecodeError as error:
        raise StepFailed(f"etcdutl on {host} returned an invalid status: {error}") from error


def _pending_file(session: Session) -> Path:
    return session.state_dir / "etcd-restore.json"


def _pending(session: Session) -> Restore | None:
    """Return the saved record of an interrupted etcd restore, or None. If the record is missing,
    the restore starts from the beginning, which is safe."""
    try:
        return msgspec.json.decode(_pending_file(session).read_bytes(), type=Restore)
    except (FileNotFoundError, msgspec.DecodeError):
        return None


def _save_pending(session: Session, restore: Restore) -> None:
    _pending_file(session).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    _pending_file(session).write_bytes(msgspec.json.encode(restore))
