"""`pawl upgrade` and `pawl maintain`: plan, confirm, run and report in one command."""

import sys
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter

from pawl.app import operator_commands, wiring
from pawl.app.planning.goal import Goal
from pawl.app.reporting.report import report_on
from pawl.app.runs.earlier_runs import (
    Problem,
    require_not_canceled,
    unaccepted_problems,
    unreported_skips,
)
from pawl.app.runs.selection import plan_to_resume
from pawl.app.runs.unfinished_run import close_superseded_run
from pawl.app.session.complete import Session
from pawl.cli import exit_codes
from pawl.cli.changes import describe_changes
from pawl.cli.commands import plan as plan_command
from pawl.cli.commands.rehearse import offer_rehearsal
from pawl.cli.commands.report import print_summary
from pawl.cli.commands.run import print_dry_run, run_in_windows
from pawl.cli.goal import parse_goal
from pawl.cli.identity import current_operator
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import SWITCH, ConfigFile
from pawl.cli.prompt import confirm, is_interactive
from pawl.cli.prompting_screen import PromptingScreen
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.errors import Refused
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, resume_command
lazy from pawl.app.dry_run import simulate_run
lazy from pawl.app.planning.operations import observe_operations


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Options:
    """The options that `pawl upgrade` and `pawl maintain` share."""

    pool: plan_command.Pool = ""
    node: plan_command.Nodes = None
    confirm_nodes: plan_command.ConfirmNodes = False
    containerd: plan_command.Containerd = ""
    hook: plan_command.Hooks = None
    reboot: plan_command.Reboot = None
    renew_certificates: plan_command.RenewCertificates = False
    defragment_etcd: plan_command.DefragmentEtcd = False
    yes: Annotated[
        bool,
        SWITCH,
        Parameter(alias="-y", help="Approve the plan, its finalization and points of no return."),
    ] = False
    dry_run: Annotated[
        bool, SWITCH, Parameter(help="Print the plan and list its changes, without making any.")
    ] = False
    details: plan_command.Details = False
    probe: Annotated[bool, Parameter(help="Measure the user impact, as in `pawl run`.")] = True


DEFAULTS = Options()


async def upgrade(
    *,
    to: str = "",
    etcd: str = "",
    release: plan_command.Releases = None,
    allow_untested: plan_command.AllowUntested = False,
    rehearse: bool | None = None,
    options: Options = DEFAULTS,
    config: ConfigFile = None,
) -> int:
    """Plan an upgrade, prompt for confirmation, run it, and print a summary of the report.

    This command combines `pawl plan`, `pawl approve`, `pawl run` and `pawl report`. Use the
    separate commands for more options, or if another person approves the plan. pawl prompts again
    before finalization and at any point of no return, and pauses the run if you decline. Without
    a terminal and without --yes, pawl prints the plan and exits with code 1.

    Before the confirmation, pawl offers to rehearse the plan (see `pawl check rehearse`). If the
    rehearsal does not pass, the command ends with the exit code of `pawl check rehearse`.

    The exit codes are those of `pawl run`.

    With --yes, the command is safe to retry. It continues an unfinished run that has the same
    target, but never ends a pause or resets a failed step. It refuses to repeat a run that was
    aborted or rolled back, and repeats the exit code of an earlier run to this version that has
    problems. In both cases, `pawl approve RUN` accepts the run.

    For example:

        pawl upgrade --to 1.37
        pawl upgrade --to 1.37 --etcd keep    # do not upgrade etcd
        pawl upgrade --to 1.37 --yes          # unattended
        pawl upgrade --to 1.37 --confirm-nodes
        pawl upgrade --to 1.37 --node gpu-1   # after the control plane

    Parameters
    ----------
    to
        The target Kubernetes minor version (1.37) or release (1.37.0).
    etcd
        The target etcd minor version or release, or `keep`, as in `pawl plan`.
    rehearse
        Rehearse the plan without prompting, or do not offer a rehearsal. With --yes, the default is
        to rehearse only if `policy.require_rehearsal` is set.
    """
    return await _plan_and_run(
        "pawl upgrade",
        options,
        config,
        to=to,
        etcd=etcd,
        release=release,
        allow_untested=allow_untested,
        rehearse=rehearse,
    )


async def maintain(*, options: Options = DEFAULTS, config: ConfigFile = None) -> int:
    """Plan, confirm and run rolling maintenance, such as reboots, without a Kubernetes upgrade.

    The prompts and exit codes are those of `pawl upgrade`. Each node is drained once for all the
    requested work. Control plane and etcd hosts are maintained one at a time. To only create the
    plan, use `pawl plan`.

    For example:

        pawl maintain --reboot if-required  # only hosts with a pending reboot
        pawl maintain --reboot always --node worker-1 --yes
        pawl maintain --hook os-update --reboot if-required --confirm-nodes
        pawl maintain --containerd 2.1.9 --pool default
        pawl maintain --renew-certificates --defragment-etcd
    """
    return await _plan_and_run("pawl maintain", options, config)


async def _plan_and_run(
    command: str,
    options: Options,
    config: Path | None,
    *,
    to: str = "",
    etcd: str = "",
    release: list[str] | None = None,
    allow_untested: bool = False,
    rehearse: bool | None = None,
) -> int:
    goal = parse_goal(
        to=to,
        etcd=etcd,
        release=release or (),
        allow_untested=allow_untested,
        pool=options.pool,
        node=options.node or (),
        confirm_nodes=options.confirm_nodes,
        containerd=options.containerd,
        hook=options.hook or (),
        reboot=options.reboot,
        renew_certificates=options.renew_certificates,
        defragment_etcd=options.defragment_etcd,
        command=command,
    )
    return await _reach(goal, options, config, rehearse)


async def _reach(
    goal: Goal,
    options: Options,
    config: Path | None,
    rehearse: bool | None,
    ran: Plan | None = None,
) -> int:
    """Run the plan for a goal. After a repair of the control plane, plan again.

    `ran` is the plan that this command has already run.
    """
    changes, journal = describe_changes(ran), OptionalJournal(is_required=not options.dry_run)
    async with wiring.open_session(config, fallback=journal) as session:
        await close_superseded_run(session)
        unfinished = _unfinished_plan(
            session, goal, may_continue=options.yes and not options.dry_run
        )
    if unfinished:
        return await _run_and_report(unfinished, goal, options, config, rehearse)
    try:
        plan = await plan_command.plan_live(config, goal, journal)
    except Refused as refused:
        return plan_command.print_refusal(refused, "text", changes)
    if not plan_command.print_plan(plan, "text", details=options.details):
        async with wiring.open_session(config, offline=True, fallback=journal) as session:
            skips = unreported_skips(session.journal, goal, plan)
            return journal.exit_code(_print_problems([*unaccepted_problems(session, goal), *skips]))
    if options.details:
        plan_command.print_operations(await observe_operations(config, plan))
    print(flush=True)
    async with wiring.open_session(config, fallback=journal) as session:
        if options.dry_run:
            operator_commands.record_preview(session, plan)
            result = await simulate_run(session, plan.digest)
            return journal.exit_code(print_dry_run(result, "table"))
        if options.yes:
            require_not_canceled(session.journal, goal)
        prompt = confirm if is_interactive() and not options.yes else None
        requested = False if plan.is_repair else rehearse
        code = await offer_rehearsal(session, plan, changes, requested=requested, prompt=prompt)
        if code:
            return code
    if not (options.yes or await _confirm_plan(plan, changes)):
        return exit_codes.FINDINGS
    points = [s.approval for s in plan.steps if s.is_finalization]
    await _approve(config, plan, "plan", *filter(None, points if options.yes else ()))
    return await _run_and_report(plan, goal, options, config, rehearse)


async def _run_and_report(
    plan: Plan, goal: Goal, options: Options, config: Path | None, rehearse: bool | None
) -> int:
    screen = PromptingScreen("table", plan, config, has_summary=True)
    code = await screen.prompt_during(
        partial(run_in_windows, plan.digest, config, screen, wait=True, probe=options.probe)
    )
    if screen.result is None or not screen.result.done:
        return code
    if plan.is_repair:
        return await _reach(goal, options, config, rehearse, ran=plan)
    async with wiring.open_session(config, offline=True) as session:
        print_summary(report_on(session, screen.result.run))
        earlier = _print_problems(list(unaccepted_problems(session, goal)))
        return code or earlier


def _unfinished_plan(session: Session, goal: Goal, *, may_continue: bool) -> Plan | None:
    """Return the plan of the unfinished run that an earlier attempt left, or None if there is none.

    Raises:
        Refused: The latest run is unfinished, but this command must not continue it.
    """
    runs = session.journal.runs()
    if not runs or (latest := read_run_state(session.journal, runs[0])).outcome in ENDED:
        return None
    if not latest.run:  # A verification pack refused the run before it started.
        return None
    plan = plan_to_resume(session.journal, latest)
    if may_continue and goal.matches(plan):
        print(f"continuing run {latest.run}", file=sys.stderr)
        return plan
    command = resume_command(latest.run, aborted=bool(latest.aborted))
    raise Refused(
        [
            f"run {latest.run} is unfinished. Continue it with `{command}`, undo it with "
            "`pawl rollback`, or end it with `pawl runs abort`."
        ]
    )


def _print_problems(problems: list[Problem]) -> int:
    """Print the problems, and return the exit code of the first."""
    for problem in problems:
        print(problem.message)
    return exit_codes.BY_RESULT[problems[0].result] if problems else exit_codes.DONE


async def _confirm_plan(plan: Plan, changes: str) -> bool:
    """Return whether the operator confirms the plan. If not, print how to run it later."""
    verb = "Upgrade" if plan.target.kubernetes or plan.target.etcd else "Maintain"
    verb = "Repair" if plan.is_repair else verb
    if not is_interactive():
        print("Cannot prompt for confirmation without a terminal; pass --yes.", file=sys.stderr)
    elif await confirm(f"{verb} the cluster {plan.cluster}?"):
        return True
    digest = plan.digest[:12]
    print(f"{changes} To run this plan: pawl approve {digest} && pawl run {digest}")
    return False


async def _approve(config: Path | None, plan: Plan, *names: str) -> None:
    async with wiring.open_session(config, offline=True) as session:
        operator_commands.approve(session, plan, *names, by=current_operator())
