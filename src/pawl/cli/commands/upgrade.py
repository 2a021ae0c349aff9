"""`pawl upgrade`: plan, confirm, run and report in one command."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Annotated

import anyio
from cyclopts import Parameter

from pawl.app import operator_commands, wiring
from pawl.app.report import report_on
from pawl.cli import exit_codes
from pawl.cli.commands import plan as plan_command
from pawl.cli.commands.rehearse import offer_rehearsal
from pawl.cli.commands.run import run_in_windows
from pawl.cli.goal import parse_goal
from pawl.cli.identity import current_operator
from pawl.cli.options import ConfigFile
from pawl.cli.prompt import confirm, is_interactive
from pawl.cli.screen import RunScreen
from pawl.core.decision import approvals
from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.run_journal import read_run_state
from pawl.core.model.actions import PointOfNoReturn
from pawl.core.model.errors import Refused
from pawl.core.model.events import AnyEvent, Waiting
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import ENDED, RunState, resume_command
from pawl.core.report import markdown
from pawl.output import terminal
from pawl.output.markdown import print_markdown


async def upgrade(
    *,
    to: str = "",
    etcd: str = "",
    containerd: plan_command.Containerd = "",
    hook: plan_command.Hooks = None,
    reboot: plan_command.Reboot = None,
    yes: Annotated[bool, Parameter(name=["--yes", "-y"], negative=())] = False,
    rehearse: bool | None = None,
    probe: bool = True,
    config: ConfigFile = None,
) -> int:
    """Plan an upgrade, prompt for confirmation, run it, and print a summary of the report.

    This command combines `pawl plan`, `pawl approve`, `pawl run` and `pawl report`. Use the
    separate commands for more options, or if another person approves the plan. pawl prompts again
    at each point of no return, and pauses the run if you decline. Without a terminal and without
    --yes, pawl prints the plan and exits with code 1.

    Before the confirmation, pawl offers to rehearse the plan (see `pawl rehearse`). If the
    rehearsal does not pass, the command ends with the exit code of `pawl rehearse`.

    The exit codes are those of `pawl run`, except that a completed run also returns 1 if it missed
    an availability or latency target.

    For example:

        pawl upgrade --to 1.37
        pawl upgrade --to 1.37 --etcd keep    # do not upgrade etcd
        pawl upgrade --to 1.37 --yes          # unattended

    Parameters
    ----------
    to
        The target Kubernetes minor version (1.37) or release (1.37.0).
    etcd
        The target etcd minor version or release, or `keep`, as in `pawl plan`.
    yes
        Approve the plan and all of its points of no return without prompting.
    rehearse
        Rehearse the plan without prompting, or do not offer a rehearsal. With --yes, the default is
        to rehearse only if `policy.require_rehearsal` is set.
    probe
        Measure the user impact, as in `pawl run`.
    """
    goal = parse_goal(
        to=to,
        etcd=etcd,
        containerd=containerd,
        hook=hook or (),
        reboot=reboot,
        command="pawl upgrade",
    )
    async with wiring.open_session(config, offline=True) as session:
        for run in session.journal.runs()[:1]:
            _require_finished(read_run_state(session.journal, run))
    try:
        plan = await plan_command.plan_live(config, goal)
    except Refused as refused:
        return plan_command.print_refusal(refused, "text")
    if not plan_command.print_plan(plan, "text"):
        return exit_codes.DONE
    print(flush=True)
    async with wiring.open_session(config) as session:
        prompt = confirm if is_interactive() and not yes else None
        if code := await offer_rehearsal(session, plan, requested=rehearse, prompt=prompt):
            return code
    if not (yes or await _confirm_plan(plan)):
        return exit_codes.FINDINGS
    await _approve(config, plan, *(approvals.approval_names(plan) if yes else ()))
    screen = PromptingScreen(plan, config)
    execute = partial(run_in_windows, plan.digest, config, screen, wait=True, probe=probe)
    code = await (execute() if yes else with_background_task(screen.prompt_forever, execute))
    if screen.result is None or not screen.result.done:
        return code
    async with wiring.open_session(config, offline=True) as session:
        report = report_on(session, screen.result.run)
    print()
    print_markdown(markdown.render(report, summary=True))
    print(f"\nFull report: pawl report {report.run}")
    return code or (exit_codes.FINDINGS if report.verdict.ok is False else exit_codes.DONE)


def _require_finished(latest: RunState) -> None:
    """Raise `Refused` if the latest run can still be continued."""
    if latest.outcome not in ENDED:
        outcome = "paused" if latest.paused else latest.outcome
        command = resume_command(latest.run, outcome, aborted=bool(latest.aborted))
        raise Refused(
            [
                f"run {latest.run} is unfinished. Continue it with `{command}`, undo it with "
                "`pawl rollback`, or end it with `pawl abort`."
            ]
        )


async def _confirm_plan(plan: Plan) -> bool:
    """Return whether the operator confirms the plan. If not, print how to run it later."""
    if not is_interactive():
        print("Cannot prompt for confirmation without a terminal; pass --yes.", file=sys.stderr)
    elif await confirm(f"Upgrade the cluster {plan.cluster}?"):
        return True
    digest = plan.digest[:12]
    print(f"Nothing was changed. To run this plan: pawl approve {digest} && pawl run {digest}")
    return False


async def _approve(config: Path | None, plan: Plan, *names: str) -> None:
    async with wiring.open_session(config, offline=True) as session:
        operator_commands.approve(session, plan, *names, by=current_operator())


class PromptingScreen(RunScreen):
    """Displays the progress of an upgrade, and prompts the operator for approval when the upgrade
    reaches a point of no return."""

    def __init__(self, plan: Plan, config: Path | None) -> None:
        super().__init__("table")
        self._plan, self._config = plan, config
        self._points = {
            s.id: s for s in plan.steps if s.approval and isinstance(s.action, PointOfNoReturn)
        }
        self._reached: list[Waiting] = []
        self._changed = anyio.Event()

    def event(self, event: AnyEvent) -> None:
        if isinstance(event, Waiting) and event.approval:
            self._reached.append(event)
            self._changed.set()
        super().event(event)

    async def prompt_forever(self) -> None:
        """Approve each point of no return that the operator confirms, or else pause the run.

        The run keeps its Lease and keeps monitoring the cluster while the question is open.
        """
        while True:
            await self._changed.wait()
            self._changed = anyio.Event()
            while self._reached:
                waiting = self._reached.pop(0)
                if step := self._points.pop(waiting.step, None):
                    await self._prompt(step, waiting.run)

    async def _prompt(self, step: Step, run: str) -> None:
        assert isinstance(step.action, PointOfNoReturn)
        with self.suspended():
            console = terminal.console(stderr=True)
            console.print(f"\nPoint of no return: {step.approval}", style="bold yellow")
            console.print(step.action.consequence)
            is_confirmed = await confirm("Continue? If not, pawl pauses the run.")
        if is_confirmed:
            await _approve(self._config, self._plan, step.approval)
            return
        async with wiring.open_session(self._config, offline=True) as session:
            why = (
                f"{step.approval} was declined. To continue, first run `pawl approve "
                f"{self._plan.digest[:12]} {step.approval}`. To undo the upgrade, run "
                "`pawl rollback`"
            )
            operator_commands.pause(session, run, why=why, by=current_operator())
