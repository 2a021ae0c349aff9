"""Save, restore and verify etcd snapshots. None of this needs the Kubernetes API.

Every attempt is a new restore with its own cluster token, for the members that exist at that time.
The member IDs therefore prove that etcd runs on data that this attempt restored. An exact revision
would not, because etcd deletes the keys of expired leases as soon as it runs.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from pawl.app.runs.execution import abort_upgrade_run
from pawl.app.session.apis import MISSING_ETCD
from pawl.app.snapshots import etcd_data
from pawl.app.snapshots.etcd_data import SnapshotInfo
from pawl.core.adapters.files import write_atomic
from pawl.core.engine import gate
from pawl.core.engine.fence import Fence
from pawl.core.engine.identity import holder_identity, known_dead
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import ConfigError, PawlError, Refused, StepFailed, Unreachable
from pawl.core.model.events import Backup, BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.json_input import decode_json
from pawl.core.model.settings.layout import WORKER
from pawl.core.model.text import single_line
from pawl.core.model.version import Version, minor_of
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.rollback import manual_restore
from pawl.core.planning.rollback import restore as restore_procedure
from pawl.core.planning.rollback.restore import Command, Restore, RestoredVersions, RestoreStep
from pawl.core.ports.etcd import MemberRevision, Snapshot
from pawl.core.ports.lock import LockRecord
from pawl.core.rules import down_components
from pawl.core.rules.etcd import snapshot_tools

if TYPE_CHECKING:
    from pawl.app.session.complete import Session

Report = Callable[[str], None]
CHECKSUMS_SINCE = Version.parse("3.5.6")
FALLBACK_RELEASE = Version.parse("3.5.33")
"""The etcd release that provides etcdutl for a restore when the cluster runs an etcd version too
old for pawl to have its checksums."""
HEARTBEAT_SECONDS = 10.0
POLL_SECONDS = 0.5


class Attempt(msgspec.Struct, frozen=True, kw_only=True):
    """One attempt to restore a snapshot. It is saved from the first stop until the last restart.

    Attributes:
        warnings: Warnings about the restored revision.
        verified: Whether etcd passed the verification, after which clients may have written to it.
        previous_data: See `RestoreResult`.
        versions: The binaries that a rollback selects, as (component, host, version).
    """

    restore: Restore
    warnings: tuple[str, ...]
    verified: bool = False
    previous_data: dict[str, list[str]] = {}
    versions: tuple[tuple[str, str, str], ...] = ()

    @property
    def selected(self) -> RestoredVersions:
        return {(component, host): version for component, host, version in self.versions}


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


class RestoreResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a verified etcd restore.

    `revisions` maps each host to its member's revision, and `previous_data` maps each host to the
    directories that contain its data from before this and earlier attempts, oldest first.
    """

    snapshot_revision: int
    revisions: dict[str, int]
    previous_data: dict[str, list[str]]
    warnings: tuple[str, ...]


class ManualRestore(Refused):
    """An operator has to restore the snapshot. `procedure` has the instructions."""

    def __init__(self, procedure: str) -> None:
        super().__init__([manual_restore.REASON])
        self.procedure = procedure


class _SnapshotStatus(msgspec.Struct):
    """The output of `etcdutl snapshot status`. `version` is reported from etcd 3.6 on."""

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


async def prepare(
    session: Session,
    file: Path,
    report: Report,
    *,
    finish: bool = False,
    other_cluster: bool = False,
    versions: RestoredVersions | None = None,
) -> PreparedRestore:
    """Check the etcd snapshot and the hosts, and return a description of the restore to perform.
    This function changes nothing.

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
    async with _progress("Reading the snapshot and the cluster", report):
        snapshot = await etcd_data.read_snapshot(file, session.clock.now())
        state = await session.observe()
        if manual_restore.is_required(state):
            raise ManualRestore(await _manual_procedure(session, state, snapshot))
        required = [h for h in state.hosts if {"etcd", "control-plane"} & set(h.roles)]
        if unreachable := [h.name for h in required if not h.reachable]:
            raise Refused(
                [
                    f"pawl cannot reach {', '.join(unreachable)} over SSH. A restore must stop "
                    "every API server and etcd member. Bring these hosts back, or remove them from "
                    "pawl.yaml if they are permanently gone."
                ]
            )
        pending = _pending(session)
        can_finish = bool(
            pending and pending.verified and pending.restore.sha256 == snapshot.sha256
        )
        if not finish:
            if versions is None and pending and pending.restore.sha256 == snapshot.sha256:
                versions = pending.selected
            attempt = await _new_attempt(
                session, state, snapshot, pending, other_cluster, versions or {}
            )
            return PreparedRestore(
                snapshot=snapshot, state=state, attempt=attempt, can_finish=can_finish
            )
    if not (pending and can_finish):
        raise Refused(
            [
                f"This workstation has no interrupted restore of {file} that passed verification. "
                "Run the command without --finish to restore the snapshot."
            ]
        )
    return PreparedRestore(snapshot=snapshot, state=state, attempt=pending)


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
    oldest = min(_version(state, m.host, versions) for m in members)
    for stored in session.journal.find(BackupRecord):
        if stored.backup.sha256 == snapshot.sha256:
            _require_compatible(stored.backup.etcd, oldest)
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


async def run(session: Session, prepared: PreparedRestore, report: Report) -> RestoreResult:
    """Restore the snapshot on every etcd member, and verify the result before the API servers
    start.

    Raises:
        Busy: Another pawl process is changing the cluster.
        Fenced: Another pawl process took over the cluster.
        StepFailed: A command or the verification failed.
    """
    state, attempt, database = prepared.state, prepared.attempt, prepared.snapshot.database
    restore, warnings = attempt.restore, list(attempt.warnings)
    steps = restore_procedure.restore_steps(
        state, attempt.selected, [m.host for m in restore.members]
    )
    split = [order.operation for order in steps].index("verify")
    serving = {(s.host, API_SERVER) for s in state.api_servers if s.ready and attempt.verified}
    async with _exclusive(session, state, report) as guard:
        stops = [s for s in steps[:split] if s.operation == "stop" and s.component not in WORKER]

        async def perform(order: RestoreStep) -> str:
            message = restore_procedure.describe(order)
            try:
                async with _progress(message, report):
                    await _permit(session, guard, state, stops, order)
                    return await _perform(session, prepared, order)
            except (StepFailed, Unreachable) as error:
                if order.component in WORKER:
                    warnings.append(f"Restart {order.component} on {order.host} yourself: {error}")
                    return ""
                retry = f"the same command {'with --finish' if attempt.verified else 'again'}"
                if attempt.versions and _pending(session):  # `pawl rollback` needs the API.
                    file = shlex.quote(str(prepared.snapshot.file))
                    retry = f"`pawl etcd restore {file}{' --finish' * attempt.verified}`"
                raise StepFailed(
                    f"{message} failed: {error}\nFix the cause, or remove the host from pawl.yaml "
                    f"if it is permanently gone. Then run {retry}."
                ) from error

        if not attempt.verified:
            previous_data = await _replace_data(session, prepared, steps[:split], perform)
            attempt = replace(attempt, previous_data=previous_data)
        revisions = await verify(
            session, database.key_revision + restore.bump, restore.token, report
        )
        attempt = replace(attempt, verified=True)
        _save_pending(session, attempt)
        for order in steps[split + 1 :]:
            if (order.host, order.component) not in serving:
                await perform(order)
        async with _progress("Waiting for the API servers", report):
            warnings += await _wait_for_api(session, state)
        _pending_file(session).unlink(missing_ok=True)
    warnings += [
        f"{h.name} is unreachable; restart its kubelet when it is back."
        for h in state.hosts
        if "worker" in h.roles and h.ssh_failed and state.node(h.name) is None
    ]
    warnings += restore_procedure.group_reminders(state)
    if session.config.workers.from_api and not state.nodes:
        warnings.append("The worker list was unavailable. Restart the kubelet on every worker.")
    return RestoreResult(
        snapshot_revision=database.revision,
        revisions=revisions,
        previous_data=attempt.previous_data,
        warnings=tuple(warnings),
    )


async def roll_back(
    session: Session, record: BackupRecord, versions: RestoredVersions, report: Report, *, by: str
) -> RestoreResult:
    """Abort the run that took a snapshot, and restore that snapshot with the binaries `versions`.

    Raises the errors of `prepare` and `run`, and `Refused` if the file has changed.
    """
    file = Path(record.backup.path)
    prepared = await prepare(session, file, report, versions=versions)
    if prepared.snapshot.sha256 != record.backup.sha256:
        raise Refused(
            [f"{file} is not the snapshot that run {record.run} took. Restore the original file."]
        )
    abort_upgrade_run(session, record.run, by)
    report(
        f"If pawl stops after the outage has begun, run: pawl etcd restore {shlex.quote(str(file))}"
    )
    result = await run(session, prepared, report)
    if not down_components.has_outage(prepared.state):
        return result
    remaining = (
        "The control plane was down, so the nodes were not rolled back first. Run "
        f"`pawl rollback {record.run} --yes`."
    )
    return replace(result, warnings=(*result.warnings, remaining))


async def _permit(
    session: Session,
    guard: Fence,
    state: ClusterState,
    stops: Sequence[RestoreStep],
    order: RestoreStep,
) -> None:
    """Pass the gate for one step. `stops` are the steps that stop the control plane."""
    hosts = sorted({s.host for s in stops})

    async def holds_lease() -> Verdict:
        await guard.check(on_host=True)
        return HOLDS

    async def is_stopped() -> Verdict:
        # A reboot starts enabled units, whose caches and Raft logs would predate the restore.
        current = await session.observer.refresh(state, *hosts, parts=frozenset())
        for stop in (s for s in stops if s.component in ("etcd", API_SERVER)):
            host = current.host(stop.host)
            if host is None or not host.reachable:
                return Unknown(f"cannot verify that {stop.component} on {stop.host} is stopped.")
            if host.component(stop.component).up:
                return Violated(f"{stop.component} on {stop.host} was started again.")
        return HOLDS

    if order is stops[0]:  # The upload of the snapshot can take minutes.
        await gate.permit_restore(guard, hosts, [holds_lease])
    else:
        conditions = [is_stopped] if order.operation == "activate" else []
        await gate.permit_restore(guard, [order.host], conditions)


async def _replace_data(
    session: Session,
    prepared: PreparedRestore,
    steps: Sequence[RestoreStep],
    perform: Callable[[RestoreStep], Awaitable[str]],
) -> dict[str, list[str]]:
    """Run the steps up to the start of etcd, and return `RestoreResult.previous_data`. After a
    failure, delete the temporary files on the hosts."""
    restore, previous_data = prepared.attempt.restore, dict[str, list[str]]()
    try:
        for order in steps:
            if order.operation == "stop":
                _save_pending(session, prepared.attempt)
            output = await perform(order)
            if order.operation == "prepare":
                status = _parse_status(order.host, output)
                _require_compatible(
                    status.version, _version(prepared.state, order.host, prepared.attempt.selected)
                )
            elif order.operation == "activate":
                previous_data[order.host] = [single_line(line) for line in output.splitlines()]
    except PawlError:
        for member in restore.members:
            with suppress(StepFailed, Unreachable):  # The next attempt also deletes the files.
                command = restore_procedure.member_command("clean", member, restore)
                await _execute(session, member.host, command, prepared.snapshot.file)
        raise
    return previous_data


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
    tools = await _find_tools(session, prepared, order.host) if order.operation == "prepare" else ""
    output, restore = "", prepared.attempt.restore
    for command in restore_procedure.commands(order, restore, session.config, tools):
        output = await _execute(session, order.host, command, prepared.snapshot.file)
    return output


async def _execute(session: Session, host: str, command: Command, file: Path) -> str:
    text = restore_procedure.MEMBER_SCRIPT if command.stdin == "script" else ""
    with file.open("rb") if command.stdin == "snapshot" else nullcontext(text) as stdin:
        timeout = session.config.policy.timeouts.stage
        result = await session.connections.run(host, command.argv, timeout=timeout, stdin=stdin)
    if result.code != 0:
        raise StepFailed(f"exit code {result.code}: {result.error_line}")
    return result.out


async def _find_tools(session: Session, prepared: PreparedRestore, host: str) -> str:
    """Return a directory on the host that contains the tool for restoring an etcd snapshot. Upload
    etcdutl if the host has no such tool for its etcd version."""
    layout, state = session.config.layout, prepared.state
    version = _version(state, host, prepared.attempt.selected)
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


def _version(state: ClusterState, host: str, selected: RestoredVersions) -> Version:
    """Return the etcd version that the host will run the next time that etcd starts."""
    installed, member = state.installed(host, "etcd"), state.member(host)
    try:
        return Version.parse(
            selected.get(("etcd", host))
            or installed.selected_version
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
        return decode_json(output, _SnapshotStatus)
    except msgspec.DecodeError as error:
        raise StepFailed(f"etcdutl on {host} returned an invalid status: {error}") from error


def _pending_file(session: Session) -> Path:
    return session.state_dir / "etcd-restore.json"


def _pending(session: Session) -> Attempt | None:
    """Return the saved record of an interrupted etcd restore, or None."""
    try:
        return decode_json(_pending_file(session).read_bytes(), Attempt)
    except (FileNotFoundError, msgspec.DecodeError):
        return None


def _save_pending(session: Session, attempt: Attempt) -> None:
    _pending_file(session).parent.mkdir(parents=True, exist_ok=True, mode=0o700)
    write_atomic(_pending_file(session), msgspec.json.encode(attempt))
