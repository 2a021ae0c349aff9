"""Run the commands of an etcd restore on the hosts. The caller passes the gate first."""

from contextlib import nullcontext, suppress
from dataclasses import dataclass
from itertools import product

import msgspec

from pawl.app.snapshots.attempt import next_etcd_version, require_compatible
from pawl.app.snapshots.preparation import PreparedRestore
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.json_input import decode_json
from pawl.core.model.version import Version
from pawl.core.planning.rollback import restore as restore_procedure
from pawl.core.planning.rollback.restore import Command, RestoreStep
from pawl.core.rules.etcd import snapshot_tools
lazy from pawl.app.session.complete import Session

CHECKSUMS_SINCE = Version.parse("3.5.6")
FALLBACK_RELEASE = Version.parse("3.5.33")
"""The etcd release that provides etcdutl for a restore when the cluster runs an etcd version too
old for pawl to have its checksums."""


class _SnapshotStatus(msgspec.Struct):
    """The output of `etcdutl snapshot status`. `version` is reported from etcd 3.6 on."""

    version: str = ""


@dataclass(frozen=True)
class RestoreHosts:
    """The hosts on which a prepared restore runs."""

    session: Session
    prepared: PreparedRestore

    async def perform(self, step: RestoreStep) -> str:
        """Run the commands of one step, and return the output of the last one.

        Raises:
            StepFailed: A command failed.
            Refused: The restored data is too new for the etcd version that will run on it.
        """
        if step.operation != "prepare":
            return await self._run_step(step)
        version = next_etcd_version(self.prepared.state, step.host, self.prepared.attempt.selected)
        output = await self._run_step(step, await self._find_tools(step.host, version))
        try:
            status = decode_json(output, _SnapshotStatus)
        except msgspec.DecodeError as error:
            raise StepFailed(f"etcdutl returned an invalid status: {error}") from error
        require_compatible(status.version, version)
        return output

    async def delete_temporary_files(self) -> None:
        restore = self.prepared.attempt.restore
        for member in restore.members:
            command = restore_procedure.member_command("clean", member, restore)
            with suppress(StepFailed, Unreachable):  # The next attempt also deletes the files.
                await self._run(member.host, command)

    async def _run_step(self, step: RestoreStep, tools: str = "") -> str:
        output, restore = "", self.prepared.attempt.restore
        for command in restore_procedure.commands(step, restore, self.session.config, tools):
            output = await self._run(step.host, command)
        return output

    async def _run(self, host: str, command: Command) -> str:
        connections, file = self.session.connections, self.prepared.snapshot.file
        timeout = self.session.config.policy.timeouts.stage
        text = restore_procedure.MEMBER_SCRIPT if command.stdin == "script" else ""
        with file.open("rb") if command.stdin == "snapshot" else nullcontext(text) as stdin:
            result = await connections.run(host, command.argv, timeout=timeout, stdin=stdin)
        if result.code != 0:
            raise StepFailed(f"exit code {result.code}: {result.error_line}")
        return result.out

    async def _find_tools(self, host: str, version: Version) -> str:
        """Return a directory on the host that has the tool for restoring a snapshot with this etcd
        version. Upload etcdutl if there is none."""
        hosts, root = self.session.hosts, f"{self.session.config.layout.root}/etcd"
        directories = (f"{root}/{version}", "/usr/local/bin", "/usr/bin")
        for name, directory in product(snapshot_tools(version), directories):
            with suppress(StepFailed):
                output = await hosts.run(host, [f"{directory}/{name}", "version"])
                if str(version) in output.split():
                    return directory
        release = version if version >= CHECKSUMS_SINCE else FALLBACK_RELEASE
        architecture = next(h.architecture for h in self.prepared.state.hosts if h.name == host)
        artifact = await self.session.artifacts.fetch("etcd", release, architecture=architecture)
        directory = f"{root}/.pawl-restore"
        await hosts.send(host, artifact.file("etcdutl").path, f"{directory}/etcdutl")
        await hosts.run(host, ["chmod", "0700", f"{directory}/etcdutl"])
        return directory
