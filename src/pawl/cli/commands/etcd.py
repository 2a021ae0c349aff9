"""`pawl etcd`: save and restore etcd snapshots."""

import asyncio
import sys
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
from cyclopts import App, Parameter

from pawl.app import wiring
from pawl.app.snapshots import etcd_data, etcd_restore, preparation, verification
from pawl.app.snapshots.etcd_restore import RestoreResult
from pawl.app.snapshots.preparation import PreparedRestore
from pawl.cli import exit_codes, tabular
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import ConfigFile, Output
from pawl.core.model.errors import Refused

app = App(name="etcd", help="Save an etcd snapshot, or restore one on every member.")


@app.command
async def snapshot(
    *, directory: Path | None = None, output: Output = "table", config: ConfigFile = None
) -> int:
    """Save a snapshot of etcd on this machine, and verify its checksum.

    The file contains every Secret of the cluster, so pawl makes it readable only by you. pawl never
    deletes the snapshot.

    For example:

        pawl etcd snapshot
        pawl etcd snapshot --directory /srv/backups -o json

    Parameters
    ----------
    directory
        The directory for the snapshot. Defaults to `backup.directory` in pawl.yaml.
    """
    async with wiring.open_session(config) as session:
        saved = await etcd_data.save(session, directory, _report)
    if output != "table":
        print(tabular.document(msgspec.to_builtins(saved, enc_hook=str), output), end="")
    else:
        print(f"Saved {saved.path}")
        print(f"Revision {saved.revision}, {saved.size} bytes, SHA-256 {saved.sha256}")
    return exit_codes.DONE


@app.command
def restore(
    file: Path,
    /,
    *,
    yes: Annotated[bool, Parameter(name=["--yes", "-y"], negative=())] = False,
    finish: Annotated[bool, Parameter(negative=())] = False,
    allow_other_cluster: Annotated[bool, Parameter(negative=())] = False,
    output: Output = "table",
    config: ConfigFile = None,
) -> int:
    """Restore a snapshot on every etcd member. All writes since the snapshot are lost.

    The API is down during the restore. pawl verifies the restored revision on every member before
    it starts the API servers, and keeps the previous data on each host. The restore also works
    while etcd or the API is down. If the restore is interrupted, run the same command again to
    start over.

    To undo an upgrade, use `pawl rollback`. This command changes no component's version, unless it
    repeats the interrupted restore of a rollback.

    Without SSH access, the command changes nothing and prints the manual procedure.

    Exit codes: 0 restored, 1 restored with warnings, 2 refused, 3 restored without the journal,
    4 failed.

    For example:

        pawl etcd restore backups/shop-manual-etcd-2-4711.db
        pawl etcd restore snapshot.db --yes -o json

    Parameters
    ----------
    file
        A snapshot from `pawl etcd snapshot`, from a run, or from `etcdctl snapshot save`.
    yes
        Do not prompt for confirmation.
    finish
        Finish a restore that was interrupted after etcd was verified. pawl only restarts the
        Kubernetes components, so the writes since that restore are kept.
    allow_other_cluster
        Restore the snapshot even if it appears to belong to another cluster.
    """
    prepare = partial(preparation.prepare, finish=finish, other_cluster=allow_other_cluster)
    journal = OptionalJournal()  # A restore keeps its progress in a file of its own.

    async def preview() -> PreparedRestore:
        async with wiring.open_session(config, fallback=journal) as session:
            return await prepare(session, file, _report)

    async def execute(confirmed: PreparedRestore | None) -> RestoreResult:
        async with wiring.open_session(config, fallback=journal) as session:
            prepared = await prepare(session, file, _report)
            if confirmed is None:
                _summarize(prepared)
            elif _scope(confirmed) != _scope(prepared):
                change = "The snapshot or the etcd members changed during the prompt."
                raise Refused([f"{change} Run the command again."])
            return await etcd_restore.run(session, prepared, _report)

    try:
        shown = None if yes else asyncio.run(preview())
        if shown:  # the prompt runs outside the event loop, which would swallow Ctrl-C
            _confirm(shown)
        result = asyncio.run(execute(shown))
    except preparation.ManualRestore as manual:
        _report(f"Restore the snapshot manually. {manual.procedure}")
        raise
    return journal.exit_code(print_restore(result, output, finish=finish))


def print_restore(result: RestoreResult, output: Output, *, finish: bool = False) -> int:
    """Print the result of a restore, and return the exit code."""
    if output != "table":
        print(tabular.document(result, output), end="")
    else:
        outcome = "Finished the earlier restore of" if finish else "Restored and verified"
        print(f"{outcome} the snapshot of revision {result.snapshot_revision}.")
        for host, revision in result.revisions.items():
            directories = ", ".join(result.previous_data.get(host, ["none"]))
            print(f"  {host}: now at revision {revision}; previous data: {directories}")
        for warning in result.warnings:
            print(f"Warning: {warning}")
    return exit_codes.FINDINGS if result.warnings else exit_codes.DONE


@app.command
async def verify(
    *, revision: int, token: str = "", output: Output = "table", config: ConfigFile = None
) -> int:
    """Wait until every etcd member serves a restored revision.

    Use it after a manual restore. `pawl etcd restore` and `pawl rollback` include this check.

    For example:

        pawl etcd verify --revision 1000004711

    Parameters
    ----------
    revision
        The lowest acceptable revision: that of the snapshot plus any `--bump-revision`.
    token
        The `--initial-cluster-token` of the restore, to verify the member IDs as well.
    """
    async with wiring.open_session(config) as session:
        revisions = await verification.verify(session, revision, token, _report)
    if output != "table":
        print(tabular.document({"revisions": revisions}, output), end="")
    else:
        for host, current in revisions.items():
            print(f"{host}: verified at revision {current}")
    return exit_codes.DONE


def _scope(prepared: PreparedRestore) -> object:
    """Return the parts of a restore that the operator's confirmation applies to."""
    return prepared.snapshot.sha256, prepared.attempt.restore.members


def _summarize(prepared: PreparedRestore) -> None:
    _report(prepared.snapshot.describe())
    if prepared.attempt.verified:
        _report("Finishing the interrupted restore. The current etcd data is kept.")
        return
    _report(f"The restore replaces the data of cluster {prepared.state.cluster}:")
    for member in prepared.attempt.restore.members:
        _report(f"  {member.host}: {member.member_dir} {member.wal_dir}".rstrip())
    for component, host, version in prepared.attempt.versions:
        _report(f"  {host}: the interrupted rollback selects {component} {version}")
    _report("All writes since the snapshot are lost, and the API is down during the restore.")
    if prepared.can_finish:
        _report(
            "An interrupted restore has already started etcd on this snapshot. To keep the writes "
            "since then, press Ctrl-C and run the command with --finish."
        )


def _confirm(prepared: PreparedRestore) -> None:
    _summarize(prepared)
    print("Type the name of the cluster to continue: ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip() != prepared.state.cluster:
        raise Refused(["The restore was not confirmed. To skip the prompt, pass --yes."])


def _report(message: str) -> None:
    print(message, file=sys.stderr, flush=True)
