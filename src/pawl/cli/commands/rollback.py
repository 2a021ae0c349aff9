"""`pawl rollback`: preview the return to a previous version, and optionally run it."""

import sys
import time
from functools import partial
from typing import Annotated

from cyclopts import Parameter

from pawl.app import wiring
from pawl.app.operator_commands import record_plan_author
from pawl.app.planning.operations import list_operations
from pawl.app.reporting.notifications import run_notifications
from pawl.app.reporting.report import report_on
from pawl.app.rollback import run_rollback
from pawl.app.rollback_selection import RollbackSelection, find_rollback
from pawl.app.rollbacks.restore import Restore
from pawl.app.rollbacks.settings import load_rollback_config
from pawl.app.runs.earlier_runs import unaccepted_failure
from pawl.app.snapshots import etcd_restore
from pawl.cli import exit_codes
from pawl.cli.commands.etcd import print_restore
from pawl.cli.commands.plan import Details, Nodes, format_plan, print_operations, print_text
from pawl.cli.commands.report import print_summary
from pawl.cli.goal import parse_rollback
from pawl.cli.identity import current_operator
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import OUTPUT, ConfigFile, ProgressFormat
from pawl.cli.prompt import confirm, is_interactive
from pawl.cli.screen import RunScreen, exit_code, stop_on_signals
from pawl.core.model.errors import Refused
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.plan import Plan, encode
from pawl.core.planning import render
from pawl.core.planning.rollback import manual_restore
from pawl.core.report.verdict import describe_kind
from pawl.output.artifact_progress import ProgressLines
from pawl.output.wrapping import print_error


async def rollback(
    run: str = "",
    /,
    *,
    to: str = "",
    etcd: str = "",
    only: Annotated[list[str] | None, Parameter(negative=())] = None,
    pool: str = "",
    node: Nodes = None,
    emulate: Annotated[bool, Parameter(negative=())] = False,
    restore: str = "",
    yes: Annotated[bool, Parameter(name=["--yes", "-y"], negative=())] = False,
    allow_data_loss: Annotated[bool, Parameter(negative=())] = False,
    details: Details = False,
    probe: bool = True,
    output: Annotated[ProgressFormat, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Preview the return to a previous version. With --yes, run it.

    pawl compares every component with the target, so it also reverts an upgrade that kubeadm or
    Kubespray performed. The cluster keeps its data, and can return by one minor version. Without
    options, pawl previews the likely target and prints the command that runs it. With --yes, a
    completed upgrade needs --to or a run ID. Repeating that command changes nothing more. If the
    rollback begins with a repair, pawl offers to run it when you are at a terminal.

    The preview is saved as a plan that you can approve and run like any other plan. Pass -o json to
    print all of its steps. If a run is in progress, run `pawl runs pause` first.

    For example:

        pawl rollback                         # preview the likely target
        pawl rollback --to 1.36 --yes         # return the whole cluster to 1.36
        pawl rollback --to 1.36 --pool gpu    # preview only the nodes of one pool
        pawl rollback RUN --restore STEP --yes --allow-data-loss

    Parameters
    ----------
    run
        The ID of the run whose previous versions are the target, even from another workstation.
    to
        The Kubernetes release. For a minor version, pawl uses the release that the cluster ran.
    etcd
        The etcd version, or `keep`. By default, etcd returns together with Kubernetes unless that
        needs an online downgrade.
    only
        Roll back only these parts: nodes, add-ons, controllers, control-plane or etcd.
    pool
        Roll back only the nodes of this pool.
    emulate
        Restore the old behavior without a drain: revert the controllers, and let the API servers
        emulate the old version. The nodes then violate the version skew policy.
    restore
        Restore the etcd snapshot that this step took, and lose all later writes. The preview lists
        the steps.
    yes
        Approve the rollback as the current user and run it now.
    allow_data_loss
        With --restore and --yes, confirm the loss of all writes since the snapshot.
    probe
        Measure the user impact, as in `pawl run`.
    """
    request = parse_rollback(
        run,
        to=to,
        etcd=etcd,
        only=only or (),
        pool=pool,
        node=node or (),
        restore=restore,
        emulate=emulate,
    )
    journal = OptionalJournal()
    load = partial(load_rollback_config, lambda problem: print_error(f"Warning: {problem}"))
    async with wiring.open_session(config, fallback=None if yes else journal, load=load) as session:
        with ProgressLines() as lines:
            selection = await find_rollback(session, request, lines, is_preview=not yes)
        rollback_plan, command = selection.plan, selection.request.command
        if found := selection.restore:
            if not (yes and allow_data_loss) or found.manual_steps:
                return journal.exit_code(_describe_restore(selection, found, output, yes=yes))
            restored = await etcd_restore.roll_back(
                session, found.snapshot, found.versions, _print_stderr, by=current_operator()
            )
            return print_restore(restored, "json" if output == "json" else "table")
        stream = sys.stderr if output == "json" else sys.stdout
        if rollback_plan is None:
            version = selection.target.kubernetes or selection.target.etcd or "its previous version"
            done = f"Nothing to roll back: no selected component has to return to {version}."
            print(done, *selection.alternatives, sep="\n", file=stream)
            # A retried job must not hide the problems of its first attempt.
            if yes and (failure := unaccepted_failure(session)):
                print(failure.message, file=stream)
                return exit_codes.BY_RESULT[failure.result]
            return journal.exit_code()
        if output != "json":
            _print_preview(rollback_plan, selection.state, details=details)
            if details:
                print_operations(
                    await list_operations(rollback_plan, selection.state, session.config)
                )
        elif not yes:
            print(encode(rollback_plan).decode().rstrip())
        if restore:
            _print_stderr(f"Afterward, restore the snapshot. To review the restore:\n    {command}")
        if journal.error:
            print(
                f"To run this rollback, fix the journal first. Then run:\n    {command} --yes",
                file=stream,
            )
            return journal.exit_code()
        record_plan_author(session, rollback_plan, by=current_operator())
        journal.is_required = True  # The operator may now confirm a repair.
        if not (yes or restore) and output != "json" and rollback_plan.is_repair:
            yes = is_interactive() and await confirm(_repair_question(rollback_plan))
        if not yes:
            digest = rollback_plan.digest[:12]
            is_urgent = any(f.code == Code.DRAINS_MAY_FAIL for f in rollback_plan.findings)
            first = [a for a in selection.alternatives if is_urgent and a.request.emulate]
            print(
                *first,
                f"To run this rollback:\n    {command} --yes",
                f"To approve it separately:\n    pawl approve {digest}\n    pawl run {digest}",
                *(a for a in selection.alternatives if a not in first),
                sep="\n",
                file=stream,
            )
            return 0
        has_summary = output != "json" and not restore
        screen = RunScreen(output, has_summary=has_summary)
        async with run_notifications(session, rollback_plan.digest):
            result = await run_rollback(
                session,
                selection.run,
                rollback_plan,
                by=current_operator(),
                progress=screen,
                stop_listener=stop_on_signals,
                probe=probe,
            )
        if result.done and has_summary:
            print_summary(report_on(session, result.run), verdict=not screen.printed_verdict)
        return exit_code(result)


def _repair_question(plan: Plan) -> str:
    is_unchecked = any(f.code == Code.READINESS_UNREAD and not f.waived for f in plan.findings)
    risk = f" despite the incomplete checks ({Code.READINESS_UNREAD})" if is_unchecked else ""
    return f"Repair {plan.cluster}{risk}, and then roll back the rest, which may drain nodes?"


def _print_preview(plan: Plan, state: ClusterState, *, details: bool) -> None:
    """Print a rollback plan and the resulting versions, which show what is not rolled back."""
    print_text(format_plan(plan, "text", details=details))
    lines = [
        "",
        f"Versions after this {describe_kind(plan)}:",
        *render.versions_after(plan, state),
        "",
    ]
    print(*lines, sep="\n", flush=True)


def _describe_restore(
    selection: RollbackSelection, restore: Restore, output: ProgressFormat, *, yes: bool
) -> int:
    """Print the snapshot restore that a rollback requires, and how to perform it.

    Raises `Refused` with --yes, because nothing was restored, and with JSON output, because a
    restore has no plan.
    """
    taken = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(restore.snapshot.at))
    lines = [
        f"This rollback restores the etcd snapshot of {taken}. All later writes are lost, and the "
        "API is down during the restore."
    ]
    if restore.manual_steps:
        lines += [manual_restore.REASON, *restore.manual_steps]
    else:
        lines += [f"  {host}: {name} {v}" for (name, host), v in restore.versions.items()]
        command = f"{selection.request.command} --yes --allow-data-loss"
        lines += [f"To restore it and lose all later writes:\n    {command}"]
    if yes or output == "json":
        raise Refused(["\n".join(lines), *map(str, selection.alternatives)])
    print(*lines, *selection.alternatives, sep="\n")
    return 0


def _print_stderr(line: str) -> None:
    print(line, file=sys.stderr)
