"""The commands that control a run: `pawl approve`, `pawl run` and `pawl runs`.

The upgrade engine is imported only by the commands that need it, so that `pawl runs pause` is fast.
"""

import sys
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Annotated

import anyio
import msgspec
from cyclopts import App

from pawl.app import operator_commands, wiring
from pawl.app.reporting.cluster_facts import read_status
from pawl.app.runs.selection import (
    load_plan,
    require_same_cluster,
    require_unfinished,
    run_reference,
    select_run,
)
from pawl.app.session import complete
from pawl.cli import exit_codes
from pawl.cli.changes import describe_changes
from pawl.cli.command_list import add_subcommands
from pawl.cli.identity import current_operator
from pawl.cli.optional_journal import OptionalJournal
from pawl.cli.options import OUTPUT, SWITCH, ConfigFile, Output, ProgressFormat
from pawl.cli.tabular import emit, print_table
from pawl.core.adapters.config.essentials import load_essential_config
from pawl.core.decision import approvals
from pawl.core.decision.activity import current_activity
from pawl.core.decision.cluster_status import ACTIVE, ClusterFacts, ClusterStatus, cluster_status
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.durations import format_duration
from pawl.core.model.errors import ConfigError, JournalLost, Refused
from pawl.core.model.run_state import ENDED, RunState, resume_command
from pawl.core.model.settings.config import Config
from pawl.core.ports.lock import Locked
from pawl.output.wrapping import print_error
lazy from pawl.app import run as run_service
lazy from pawl.app.dry_run import DryRunResult, simulate_run
lazy from pawl.app.prepare import prepare as stage
lazy from pawl.app.reporting.notifications import run_notifications
lazy from pawl.app.reporting.report import PromotionBlocker, promotion_blocker
lazy from pawl.app.rollbacks.settings import loader_for
lazy from pawl.cli.commands.plan import print_text
lazy from pawl.cli.prompting_screen import PromptingScreen
lazy from pawl.cli.screen import RunScreen, abort_code, exit_code, stop_on_signals
lazy from pawl.core.report.rehearsal import text

WINDOW_POLL_SECONDS = 20.0
"""Interval at which a run that is waiting for its maintenance window reloads the settings."""

runs_app = App(name="runs")
add_subcommands(runs_app)


async def _loader(reference: str, config: Path | None) -> Callable[..., Config] | None:
    """Return how to load pawl.yaml for a plan or a run. A rollback omits broken settings."""
    return await loader_for(reference, config, lambda problem: print_error(f"Warning: {problem}"))


async def approve(
    digest: str, /, *names: str, by: str = "", reason: str = "", config: ConfigFile = None
) -> int:
    """Approve a plan, or a step such as its finalization, by the plan's digest.

    If you pass the ID of a completed run instead of a digest, you accept that run's problems, such
    as a failed post-run check or a missed availability target. `pawl upgrade` reports them
    until they are accepted. If you pass the ID of a run that the application health check
    or a metric check has paused, you accept the regressions that it reported.

    If the plan was rehearsed, pawl prints the result of the rehearsal first.

    For example:

        pawl approve 4f2a91c0                         # the plan itself
        pawl approve 4f2a91c0 etcd-last-member        # etcd's finalization
        pawl approve plan.json plan etcd-last-member --by ana --reason CHG-1234
        pawl approve 20261124-002530-4f2a91 --reason "the smoke test host was down"

    Parameters
    ----------
    digest
        The plan's digest (at least six digits) or file, or the ID of a run.
    names
        The approvals to give: those that the plan lists, `plan` (the default) for the plan itself,
        or `failed-rehearsal` to accept the findings of a rehearsal that the policy requires.
    by
        The name of the approver. Defaults to the current user.
    reason
        The reason to record, such as a change ticket number. Required for a run and for
        `failed-rehearsal`.
    """
    load = await _loader(digest, config)
    async with wiring.open_session(config, offline=True, load=load) as session:
        if not names and digest in session.journal.runs():
            view = read_run_state(session.journal, digest)
            if (view.regressions or view.unaccepted_regressions) and view.outcome not in ENDED:
                by = by or current_operator()
                accepted = operator_commands.accept_regressions(session, digest, by=by, why=reason)
                print(f"{by} accepted the regression of {', '.join(accepted)}")
                print(f"next: {resume_command(digest)}")
                return 0
            blocker, status = promotion_blocker(session, digest), read_status(session)
            if blocker is None and status.run == digest and status.kind in ("mixed", "problems"):
                blocker = PromotionBlocker(run=digest, plan=view.plan, why=status.why)
            if blocker is None:
                raise Refused(
                    [f"run {digest} has no problems to accept; `pawl runs` shows its status"]
                )
            approval = operator_commands.accept(
                session, blocker, by=by or current_operator(), why=reason
            )
            print(f"{approval.by} accepted run {digest}, so it no longer blocks other clusters")
            return 0
        plan = load_plan(session.journal, digest)
        if rehearsal := read_run_state(session.journal, APPROVALS).rehearsals.get(plan.digest):
            print_text(text(rehearsal))
        consequences = approvals.consequences(plan)
        for approval in operator_commands.approve(
            session, plan, *names, by=by or current_operator(), why=reason
        ):
            part = "" if approval.name == "plan" else f"{approval.name} of "
            print(f"approved {part}plan {approval.digest[:12]} by {approval.by}")
            if consequence := consequences.get(approval.name):
                print(f"  {consequence}")
        print(_next_step_hint(session, approval.digest))
    return 0


def _next_step_hint(session: complete.Session, digest: str) -> str:
    """Return the next command to run after an approval, and the next approval that is missing."""
    plan, run_id = select_run(session.journal, digest, session.clock.now())
    view = read_run_state(session.journal, run_id)
    if missing := approvals.plan_blocker(plan, view, session.config.policy):
        return missing
    later = (approvals.step_blocker(plan, step, view) for step in plan.steps)
    prefix = next((f"later, {request}\n" for request in later if request), "")
    status = read_status(session)
    if status.plan == digest and status.kind in (*ACTIVE, "waiting"):
        return f"{prefix}{view.run or 'the run'} continues automatically"
    if view.run:
        return f"{prefix}next: {resume_command(run_id)}"
    return f"{prefix}next: pawl run {digest[:12]}"


async def run(
    plan_or_run: str = "",
    /,
    *,
    wait: bool = True,
    resume: bool = True,
    dry_run: Annotated[bool, SWITCH] = False,
    prepare: Annotated[bool, SWITCH] = False,
    probe: bool = True,
    now: str = "",
    output: Annotated[ProgressFormat, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Run an approved plan, or continue a run that was paused, failed or was killed.

    A failed step is retried, and a failed metric check is evaluated again. An inconclusive metric
    check that has paused the run is waived. On a terminal, pawl prompts for each approval that is
    still missing.

    Ctrl-C stops the run at the next safe point and prints how to continue. A second Ctrl-C stops
    the run immediately, and you can still resume it. `-o table` shows a live view, or plain lines
    without a terminal. `-o json` prints one event per line (with --dry-run, one change per line).

    Exit codes: 0 done, 1 paused, waiting for a window or an approval, or done with problems (an
    outage, a skipped node, a missed target or a failed check), 2 refused or aborted, 3 done but the
    final checks could not run, 4 failed, 75 another pawl process is running on this cluster,
    130 stopped by a signal.

    For example:

        pawl run                      # the unfinished run or the approved plan
        pawl run 4f2a91c0             # a plan by digest
        pawl run plan.json --no-wait  # exit with 1 if an approval is missing
        pawl run 4f2a91c0 --dry-run   # list the changes without making them
        pawl run --prepare            # stage binaries and images, restart nothing
        pawl run -o json              # one event per line
        pawl run --now CVE-2027-1234  # outside of policy.window, with a reason

    Parameters
    ----------
    plan_or_run
        A plan file, a plan digest or a run ID. Defaults to the unfinished run, or else to the
        latest approved plan.
    wait
        Prompt or wait for each missing approval, and wait for the next maintenance window
        in `policy.window`.
    resume
        End a pause, and reset the attempts of a failed step. Pass --no-resume in jobs that retry
        automatically, so that they cannot override an operator or a metric check.
    probe
        Send small synthetic requests during the run to measure the user impact.
    dry_run
        Run against a simulated copy of the cluster and list the changes, without making any.
    prepare
        Only copy the plan's binaries and images to the hosts, so that the run is shorter. This
        starts no run, and works outside of maintenance windows. If you name the plan, it needs no
        approval.
    now
        Ignore maintenance windows and change freezes until the run finishes. The value is the
        reason, which is recorded in the journal.
    """
    if prepare and (dry_run or now):
        raise Refused(["--prepare cannot be combined with --dry-run or --now."])
    journal, load = OptionalJournal(), await _loader(plan_or_run, config)
    fallback = journal if dry_run else None
    async with wiring.open_session(config, fallback=fallback, load=load) as session:
        if prepare:
            progress = RunScreen(output)
            return exit_code(
                await stage(session, plan_or_run, progress=progress, stop_listener=stop_on_signals)
            )
        if dry_run:
            return journal.exit_code(
                print_dry_run(await simulate_run(session, plan_or_run), output)
            )
        plan, run_id = select_run(session.journal, plan_or_run, session.clock.now())
        require_same_cluster(plan, session.config.cluster)
        if now:
            operator_commands.run_now(session, plan, why=now, by=current_operator())
        view = read_run_state(session.journal, run_id)
        if is_resumed := resume and operator_commands.needs_resume(plan, view):
            operator_commands.resume(session, run_id, by=current_operator())
            reason = (view.paused or view.outcome_why).partition("\n")[0]
            print(f"resuming {run_id}, which had stopped with: {reason}", file=sys.stderr)
    screen, reference = PromptingScreen(output, plan, config), plan_or_run or plan.digest
    try:
        return await screen.prompt_during(
            lambda: run_in_windows(reference, config, screen, wait=wait, probe=probe, load=load)
        )
    except Locked as other:
        if not is_resumed:
            raise
        _report_delegated(other, run_id, "will be resumed by")
        return 0


async def run_in_windows(
    reference: str,
    config: Path | None,
    screen: RunScreen,
    *,
    wait: bool,
    probe: bool,
    poll_seconds: float = WINDOW_POLL_SECONDS,
    load: Callable[..., Config] | None = None,
) -> int:
    """Run a plan or continue a run, and return the exit code.

    With `wait`, also wait for the next maintenance window. No lock is held during that wait, and
    pawl.yaml is reloaded so that a new change freeze takes effect.
    """
    run_id = ""
    while True:
        async with _open_session_with_retry(
            config, screen, poll_seconds if wait else None, load
        ) as session:
            reference = run_reference(session.journal, run_id, reference)
            plan, _ = select_run(session.journal, reference, session.clock.now())
            async with run_notifications(session, plan.digest):
                result = await run_service.run(
                    session,
                    reference,
                    progress=screen,
                    stop_listener=stop_on_signals,
                    wait=wait,
                    probe=probe,
                )
            if result.until is None or not wait:
                return exit_code(result)
            run_id, remaining = result.run, result.until - session.clock.now()
        await anyio.sleep(min(poll_seconds, max(0.0, remaining)))


@asynccontextmanager
async def _open_session_with_retry(
    config: Path | None,
    screen: RunScreen,
    retry_seconds: float | None,
    load: Callable[..., Config] | None,
) -> AsyncIterator[complete.Session]:
    """Open a session, retrying every `retry_seconds` seconds while pawl.yaml or the journal is
    unreadable.

    A run can wait days for its maintenance window and must survive an edit of pawl.yaml or a
    database restart. If `retry_seconds` is None, ConfigError or JournalLost is raised instead.
    """
    while True:
        async with AsyncExitStack() as stack:
            try:
                session = await stack.enter_async_context(wiring.open_session(config, load=load))
                session.journal.runs()
            except (ConfigError, JournalLost) as error:
                if retry_seconds is None:
                    raise
                screen.on_message(f"waiting until this is fixed: {error}")
            else:
                yield session
                return
        await anyio.sleep(retry_seconds)


def print_dry_run(result: DryRunResult, output: str) -> int:
    """Print the changes from a dry run, and return the exit code."""
    start = result.changes[0].at if result.changes else 0.0
    code = (
        exit_codes.ERROR
        if result.violations
        else exit_codes.BY_RESULT.get(result.ended.outcome, exit_codes.ERROR)
    )
    if output == "json":
        for change in result.changes:
            seconds = round(change.at - start, 3)
            line = {"seconds": seconds, "effect": change.verb, "target": change.target}
            print(msgspec.json.encode(line).decode())
        end = {
            "outcome": result.ended.outcome, "why": result.ended.why,
            "violations": result.violations,
        }  # fmt: skip
        print(msgspec.json.encode(end).decode())
        return code
    for change in result.changes:
        print(f"{format_duration(change.at - start):>8}  {change.verb:<18} {change.target}")
    if any(change.verb == "cordon" for change in result.changes):
        print("Drains are not listed, because a dry run does not simulate the cluster's pods.")
    for violation in result.violations:
        print(f"would violate: {violation}")
    print(f"{result.ended.outcome}: {result.ended.why} {describe_changes(None)}")
    return code


async def pause(run: str = "", /, *, reason: str = "", config: ConfigFile = None) -> int:
    """Pause a run at its next safe point. A step that stops there continues when the run does.

    For example:

        pawl runs pause
        pawl runs pause 20261124-002530-4f2a91 --reason "incident in payments"

    Parameters
    ----------
    run
        The ID of the run. Defaults to the latest run.
    reason
        The reason to record in the journal and the report.
    """
    async with wiring.open_session(config, offline=True, load=load_essential_config) as session:
        run_id = require_unfinished(session.journal, run)
        view = read_run_state(session.journal, run_id)
        operator_commands.pause(session, run_id, why=reason, by=current_operator())
    if operator_commands.is_already_paused(view):
        status = f"was already paused by {view.paused_by} ({view.paused.rstrip('.')})"
    else:
        status = "is paused" if view.outcome else "will pause at its next safe point"
    print(f"{run_id} {status}; continue with: pawl run {run_id}")
    return 0


async def abort(run: str = "", /, *, reason: str = "", config: ConfigFile = None) -> int:
    """Abort a run, and revert its cordons, taints and load balancer changes.

    An aborted run cannot be resumed. Upgraded components stay upgraded; use `pawl rollback` to
    restore their old versions, if a rollback path is available. The exit code is 0 if all temporary
    changes were reverted, and 4 otherwise.

    If a run still waits for its first maintenance window, pawl cancels it and withdraws the
    approval of its plan.

    For example:

        pawl runs abort --reason "wrong window"

    Parameters
    ----------
    run
        The ID of the run. Defaults to the latest run.
    reason
        The reason to record in the journal and the report.
    """
    async with wiring.open_session(config, load=await _loader(run, config)) as session:
        if not run and (status := read_status(session)).kind == "waiting" and not status.run:
            operator_commands.cancel(session, status.plan, why=reason, by=current_operator())
            print(f"canceled plan {status.plan[:12]}; it needs a new approval to run")
            return 0
        run_id = require_unfinished(session.journal, run)
        try:
            result = await run_service.abort(
                session,
                run_id,
                why=reason,
                by=current_operator(),
                progress=RunScreen("table"),
                stop_listener=stop_on_signals,
            )
        except Locked as other:
            _report_delegated(other, run_id, "will be aborted by")
            return 0
    return abort_code(result)


def _report_delegated(locked: Locked, run_id: str, action: str) -> None:
    """Print that the operator's command was recorded in the journal, and that the pawl process that
    is executing the run will carry it out.

    If the lock holder is executing a different run, the `Locked` error is raised again.
    """
    if locked.note.run != run_id:
        raise locked
    print(f"{run_id} {action} the pawl process that is running it; `pawl runs` shows its status")


@runs_app.default
async def runs(
    *,
    output: Output = "table",
    config: ConfigFile = None,
) -> int:
    """List runs and their status, newest first.

    For example:

        pawl runs
        pawl runs -o json
    """
    async with wiring.open_session(config, offline=True) as session:
        views = [read_run_state(session.journal, r) for r in session.journal.runs()]
        current, now = read_status(session), session.clock.now()
        statuses = [
            current
            if view.run and view.run == current.run
            else cluster_status(ClusterFacts(latest=view, view=view), now, session.config.policy)
            for view in views
        ]
    if not views and not current.plan:
        sibling_clusters = (p.parent.name for p in session.state_dir.parent.glob("*/journal.db"))
        others = ", ".join(sorted({*sibling_clusters} - {session.state_dir.name}))
        hint = f" for {session.config.cluster} (there are journals for {others})" if others else ""
        print(f"no run yet{hint}; `pawl run` starts one", file=sys.stderr)
    if output == "table" and views:
        columns = ("run", "plan", "started (UTC)", "duration", "steps", "status")
        print_table([_row(*each, now) for each in zip(views, statuses, strict=True)], columns)
    if output == "table":
        _print_next_step(current)
    else:
        emit([_document(*each) for each in zip(views, statuses, strict=True)], (), output)
    return 0


def _print_next_step(status: ClusterStatus) -> None:
    """Print what the table of runs omits: a plan without a run, the concerns and the command."""
    if status.plan and not status.run:
        print(f"plan {status.plan[:12]}, {status.kind}: {status.why}", file=sys.stderr)
    for concern in status.concerns if status.needs_attention else ():
        print(concern, file=sys.stderr)
    if status.needs_attention and status.command:
        print(f"continue with: {status.command}", file=sys.stderr)


def _document(view: RunState, status: ClusterStatus) -> dict[str, object]:
    own = {digest: result for digest, result in view.rehearsals.items() if digest == view.plan}
    fields = msgspec.structs.asdict(msgspec.structs.replace(view, rehearsals=own))
    return fields | {"state": status.kind}


def _row(view: RunState, status: ClusterStatus, now: float) -> tuple[str, ...]:
    started = view.started_at or 0.0
    activity = current_activity(view, now) if status.kind == "running" else None
    state = f"{status.kind}: {activity or status.why}"
    return (
        view.run,
        view.plan[:12],
        time.strftime("%Y-%m-%d %H:%M", time.gmtime(started)),
        format_duration((view.ended_at or started) - started) if view.ended_at else "-",
        str(len(view.done)),
        state,
    )
