"""`pawl rollback`: show the nearest available rollback path and optionally run it."""

from __future__ import annotations

import sys
import time
from typing import Annotated

from cyclopts import Parameter

from pawl.app import etcd_restore, wiring
from pawl.app.notifications import run_notifications
from pawl.app.report import report_on
from pawl.app.rollback import (
    RollbackSelection,
    describe_rollback_paths,
    find_rollback,
    run_rollback,
)
from pawl.cli.commands.etcd import print_restore
from pawl.cli.commands.plan import print_text
from pawl.cli.commands.report import print_summary
from pawl.cli.identity import current_operator
from pawl.cli.options import OUTPUT, ConfigFile, ProgressFormat
from pawl.cli.screen import RunScreen, exit_code, stop_on_signals
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, encode
from pawl.core.planning import overview, render
from pawl.core.planning.rollback import manual_restore
from pawl.output.artifact_progress import ProgressLines


async def rollback(
    run: str = "",
    /,
    *,
    to_step: str = "",
    yes: Annotated[bool, Parameter(name=["--yes", "-y"], negative=())] = False,
    allow_data_loss: Annotated[bool, Parameter(negative=())] = False,
    probe: bool = True,
    output: Annotated[ProgressFormat, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Show the nearest available rollback path. With --yes, run it.

    A completed upgrade returns to the previous minor version and keeps its data. For an unfinished
    run, only the latest phase (for example, the nodes) is rolled back. pawl also lists the commands
    that roll back more or less. Without --yes, the rollback is saved as a plan that you can approve
    and run like any other plan. Pass -o json to print that plan. If the run is in progress, run
    `pawl runs pause` first.

    If the rollback requires an etcd snapshot, pawl restores it as `pawl etcd restore` does. All
    writes since the snapshot are lost, so this also requires --allow-data-loss.

    For example:

        pawl rollback                    # show the rollback for the latest run
        pawl rollback --yes              # run it
        pawl rollback --to-step preflight --yes    # undo all steps after it
        pawl rollback --to-step STEP --yes --allow-data-loss

    Parameters
    ----------
    run
        The ID of the run. Defaults to the latest run, even if it ran on another workstation.
    to_step
        Keep this step and all earlier ones.
    yes
        Approve the rollback as the current user and run it now.
    allow_data_loss
        With --yes, restore an etcd snapshot if the rollback requires that.
    probe
        Measure the user impact, as in `pawl run`.
    """
    async with wiring.open_session(config) as session:
        with ProgressLines() as lines:
            selection = await find_rollback(session, run, to_step, lines)
        procedure, rollback_plan = selection.selected, selection.selected.plan
        if rollback_plan is None:
            if not (yes and allow_data_loss and procedure.snapshot) or procedure.manual_steps:
                return _describe_restore(selection, output, yes=yes)
            restored = await etcd_restore.roll_back(
                session,
                procedure.snapshot,
                procedure.versions,
                _print_stderr,
                by=current_operator(),
            )
            return print_restore(restored, "json" if output == "json" else "table")
        if output != "json":
            _print_preview(rollback_plan, selection.state)
        elif not yes:
            print(encode(rollback_plan).decode().rstrip())
        if procedure.restore_follows:
            command = f"pawl rollback {selection.run} --to-step {procedure.option.to_step}"
            _print_stderr(f"Afterward, restore the snapshot. To review the restore: {command}")
        if not yes:
            for line in describe_rollback_paths(selection.alternatives, selection.run):
                _print_stderr(line)
            digest = rollback_plan.digest[:12]
            selected = " ".join(filter(None, (run, to_step and f"--to-step {to_step}", "--yes")))
            print(
                f"\nTo run this rollback: pawl rollback {selected}\n"
                f"To approve it separately: pawl approve {digest} && pawl run {digest}",
                file=sys.stderr if output == "json" else sys.stdout,
            )
            return 0
        async with run_notifications(session, rollback_plan.digest):
            result = await run_rollback(
                session,
                selection.run,
                rollback_plan,
                by=current_operator(),
                progress=RunScreen(output),
                stop_listener=stop_on_signals,
                probe=probe,
            )
        if result.done and output != "json" and not procedure.restore_follows:
            print_summary(report_on(session, result.run))
        return exit_code(result)


def _print_preview(plan: Plan, state: ClusterState) -> None:
    """Print a rollback plan and the resulting versions, which show what is not rolled back."""
    print_text(overview.text(plan))
    lines = ["", "Versions after this rollback:", *render.versions_after(plan, state), ""]
    print(*lines, sep="\n", flush=True)  # must precede the alternatives on standard error


def _describe_restore(selection: RollbackSelection, output: ProgressFormat, *, yes: bool) -> int:
    """Print the snapshot restore that a rollback requires, and how to perform it.

    Raises `Refused` with --yes, because nothing was restored, and with JSON output, because a
    restore has no plan.
    """
    procedure, snapshot = selection.selected, selection.selected.snapshot
    assert snapshot is not None
    taken = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(snapshot.at))
    lines = [
        f"This rollback restores the etcd snapshot of {taken}. {procedure.option.path.description}"
    ]
    if procedure.manual_steps:
        lines += [manual_restore.REASON, *procedure.manual_steps]
    else:
        lines += [f"  {host}: {name} {v}" for (name, host), v in procedure.versions.items()]
        command = f"pawl rollback {selection.run} --to-step {procedure.option.to_step}"
        lines += [f"To restore it and lose all later writes: {command} --yes --allow-data-loss"]
    if yes or output == "json":
        raise Refused(
            ["\n".join(lines), *describe_rollback_paths(selection.alternatives, selection.run)]
        )
    print(*lines, sep="\n")
    for line in describe_rollback_paths(selection.alternatives, selection.run):
        _print_stderr(line)
    return 0


def _print_stderr(line: str) -> None:
    print(line, file=sys.stderr)
