"""Restore an etcd snapshot on every member. This does not need the Kubernetes API.

`pawl.core.planning.rollback.restore` orders the steps. Three rules protect the data:

- Every step passes the gate, so a process that another one has replaced changes nothing.
- A member's data is replaced only while every etcd member and API server is known to be stopped.
- The API servers start only after etcd is verified. From then on, clients may write to it, so
  `--finish` can complete an interrupted restore without replacing the data again.

A restore is not a plan, because it never resumes at a step: until etcd is verified, a new attempt
starts over with the members that exist then.
"""

from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pawl.app.runs.execution import abort_upgrade_run
from pawl.app.snapshots.attempt import Attempt, AttemptFile
from pawl.app.snapshots.preparation import PreparedRestore, prepare
from pawl.app.snapshots.progress import Report, with_progress
from pawl.app.snapshots.restore_hosts import RestoreHosts
from pawl.app.snapshots.verification import verify, wait_for_api
from pawl.core.engine import gate, plan_records
from pawl.core.engine.cluster_ports import ClusterPorts
from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.fence import Fence
from pawl.core.engine.identity import holder_identity, known_dead
from pawl.core.model.commands import command, suggestion
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.errors import PawlError, Refused, StepFailed, Unreachable
from pawl.core.model.events import BackupRecord
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.settings.layout import WORKER
from pawl.core.model.text import single_line
from pawl.core.model.version import minor_of
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.rollback import restore as restore_procedure
from pawl.core.planning.rollback.restore import RestoredVersions, RestoreStep
from pawl.core.ports.lock import LockRecord
from pawl.core.rules import outages
lazy from pawl.app.session.complete import Session


class RestoreResult(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a verified etcd restore.

    `revisions` maps each host to its member's revision, and `previous_data` maps each host to the
    directories that contain its data from before this and earlier attempts, oldest first.
    """

    snapshot_revision: int
    revisions: dict[str, int]
    previous_data: dict[str, list[str]]
    warnings: tuple[str, ...]


async def run(session: Session, prepared: PreparedRestore, report: Report) -> RestoreResult:
    """Restore the snapshot on every etcd member, and verify the result before the API servers
    start.

    Raises:
        Busy: Another pawl process is changing the cluster.
        Fenced: Another pawl process took over the cluster.
        StepFailed: A command or the verification failed.
    """
    fence = Fence(session.lease, session.hosts, session.clock, holder_identity(), known_dead)
    restore = _Restore(session, prepared, fence, report)
    epochs = {h.name: h.epoch for h in prepared.state.hosts if h.reachable}
    previous = session.lock.acquire()
    try:
        await fence.acquire(epochs, 0, previous, report)
        session.lock.note(LockRecord(holder=fence.holder, epoch=fence.epoch))
        result = await with_background_task(fence.keep, restore.run)
        await fence.release()
        return result
    finally:
        session.lock.release()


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
    again = command(t"pawl etcd restore {file}")
    report(f"If pawl stops after the outage has begun, run: {again}")
    result = await run(session, prepared, report)
    if not outages.has_outage(prepared.state):
        return result
    remaining = suggestion(
        t"The control plane was down, so the nodes were not rolled back first. Run `pawl "
        t"rollback {record.run} --yes`."
    )
    return replace(result, warnings=(*result.warnings, remaining))


async def note_restored_version(
    ports: ClusterPorts, state: ClusterState, attempt: Attempt, epoch: int
) -> list[str]:
    """Reset the hosts' limit on rollbacks to the restored data, and return any warnings. The limit
    stays if pawl does not know which version wrote the snapshot."""
    backups = (record.backup for record in ports.journal.find(BackupRecord))
    versions = [backup.served for backup in backups if backup.sha256 == attempt.restore.sha256]
    versions += [version for name, _, version in attempt.versions if name == API_SERVER]
    if not (served := max(filter(None, map(minor_of, versions)), default=None)):
        return []
    hosts = plan_records.trusted_hosts(state)
    errors = await plan_records.write_note(ports, hosts, "served", f"{served} {epoch}", epoch)
    return [f"A later rollback may be refused needlessly: {error}" for error in errors]


class _Restore:
    """One attempt, performed by the process that holds the fence."""

    def __init__(
        self, session: Session, prepared: PreparedRestore, fence: Fence, report: Report
    ) -> None:
        self._session, self._fence, self._report = session, fence, report
        self._state, self._snapshot = prepared.state, prepared.snapshot
        self._attempt, self._file = prepared.attempt, AttemptFile(session.state_dir)
        self._hosts = RestoreHosts(session, prepared)
        members = [m.host for m in self._attempt.restore.members]
        steps = restore_procedure.restore_steps(self._state, self._attempt.selected, members)
        split = [step.operation for step in steps].index("verify")
        self._data_steps, self._restarts = steps[:split], steps[split + 1 :]
        self._stops = [step for step in steps if step.operation == "stop"]

    async def run(self) -> RestoreResult:
        session, state, restore = self._session, self._state, self._attempt.restore
        if self._attempt.verified:
            serving = {(s.host, API_SERVER) for s in state.api_servers if s.ready}
            restarts = [s for s in self._restarts if (s.host, s.component) not in serving]
        else:
            restarts = list(self._restarts)
            self._attempt = replace(self._attempt, previous_data=await self._replace_data())

        revision = self._snapshot.database.key_revision + restore.bump
        revisions = await verify(session, revision, restore.token, self._report)
        self._attempt = replace(self._attempt, verified=True)
        self._file.write(self._attempt)

        warnings = [*self._attempt.warnings]
        warnings += await note_restored_version(session, state, self._attempt, self._fence.epoch)
        warnings += await self._restart(restarts)
        warnings += await wait_for_api(session, state, self._report)
        self._file.delete()
        return RestoreResult(
            snapshot_revision=self._snapshot.database.revision,
            revisions=revisions,
            previous_data=self._attempt.previous_data,
            warnings=(*warnings, *self._missed_kubelets()),
        )

    async def _replace_data(self) -> dict[str, list[str]]:
        """Perform the steps up to the start of etcd, and return `RestoreResult.previous_data`."""
        previous_data = {}
        try:
            for step in self._data_steps:
                if step is self._stops[0]:  # The outage begins, and only a restore can end it.
                    self._file.write(self._attempt)
                output = await self._perform_or_fail(step)
                if step.operation == "activate":
                    previous_data[step.host] = [single_line(line) for line in output.splitlines()]
        except PawlError:
            await self._hosts.delete_temporary_files()
            raise
        return previous_data

    async def _restart(self, steps: Sequence[RestoreStep]) -> list[str]:
        """Restart the Kubernetes components. A failure on a node only causes a warning."""
        warnings = []
        for step in steps:
            if step.component not in WORKER:
                await self._perform_or_fail(step)
                continue
            try:
                await self._perform(step)
            except (StepFailed, Unreachable) as error:
                warnings.append(f"Restart {step.component} on {step.host} yourself: {error}")
        return warnings

    async def _perform_or_fail(self, step: RestoreStep) -> str:
        try:
            return await self._perform(step)
        except (StepFailed, Unreachable) as error:
            raise StepFailed(
                f"{restore_procedure.describe(step)} failed: {error}\nFix the cause, or remove the "
                f"host from pawl.yaml if it is permanently gone. Then run {self._retry_command()}."
            ) from error

    async def _perform(self, step: RestoreStep) -> str:
        async def gated() -> str:
            if step is self._stops[0]:  # The uploads before it can take minutes.
                hosts = sorted({stop.host for stop in self._stops})
                await gate.permit_restore(self._fence, hosts, [self._holds_lease])
            else:
                conditions = [self._is_stopped] if step.operation == "activate" else []
                await gate.permit_restore(self._fence, [step.host], conditions)
            return await self._hosts.perform(step)

        return await with_progress(self._report, restore_procedure.describe(step), gated)

    async def _holds_lease(self) -> Verdict:
        await self._fence.check(on_host=True)
        return HOLDS

    async def _is_stopped(self) -> Verdict:
        """Check that no etcd member or API server runs. A reboot starts enabled units, whose caches
        and Raft logs would predate the restore."""
        hosts = sorted({stop.host for stop in self._stops})
        current = await self._session.observer.refresh(self._state, *hosts, parts=frozenset())
        for stop in (s for s in self._stops if s.component in ("etcd", API_SERVER)):
            host = current.host(stop.host)
            if host is None or not host.reachable:
                return Unknown(f"cannot verify that {stop.component} on {stop.host} is stopped.")
            if host.component(stop.component).up:
                return Violated(f"{stop.component} on {stop.host} was started again.")
        return HOLDS

    def _retry_command(self) -> str:
        is_verified = self._attempt.verified
        if self._attempt.versions and self._file.read():  # `pawl rollback` needs the API.
            option = " --finish" if is_verified else ""
            return suggestion(t"`pawl etcd restore {self._snapshot.file}{option:raw}`")
        return "the same command with --finish" if is_verified else "the same command again"

    def _missed_kubelets(self) -> list[str]:
        """Return a warning for the kubelets that pawl could not restart."""
        state = self._state
        warnings = [
            f"{h.name} is unreachable; restart its kubelet when it is back."
            for h in state.hosts
            if "worker" in h.roles and h.ssh_failed and state.node(h.name) is None
        ]
        warnings += restore_procedure.group_reminders(state)
        if self._session.config.workers.from_api and not state.nodes:
            warnings.append("The worker list was unavailable. Restart the kubelet on every worker.")
        return warnings
