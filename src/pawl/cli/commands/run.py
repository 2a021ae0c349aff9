"""The commands that control a run: approve, run, pause, resume, abort and runs.

The upgrade engine is imported only by the commands that need it, so that `pawl pause` is fast.
"""

from __future__ import annotations

import sys
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import anyio
import msgspec

from pawl.app import orders, wiring
from pawl.app.fleet.launch import driven
from pawl.app.selection import again, choose, still_open
from pawl.cli import exit_codes
from pawl.cli.options import OUTPUT, SWITCH, ConfigFile, Live, Output
from pawl.cli.tabular import emit, lines
from pawl.cli.who import who
from pawl.engine.run_journal import view_of
from pawl.model.durations import duration
from pawl.model.errors import ConfigError, JournalLost, Refused
from pawl.ports.lock import Locked
from pawl.rules import approvals
from pawl.rules.activity import current_activity
from pawl.rules.run_view import ENDED, RunView, goes_on
from pawl.rules.standing import cut_off

if TYPE_CHECKING:
    from pawl.app.rehearsal import Rehearsal
    from pawl.cli.screen import RunScreen

LOOK_AGAIN = 20.0
"""Interval at which a run that is waiting for its maintenance window reloads the settings."""


async def approve(
    digest: str, /, *names: str, by: str = "", why: str = "", config: ConfigFile = None
) -> int:
    """Approve a plan, or a point of no return in it, by the plan's digest.

    Given the ID of a completed run, accept its problems instead: a failed post-run check or a
    missed target. In a fleet, such problems block the next wave until they are accepted.

    For example:

        pawl approve 4f2a91c0                         # the plan itself
        pawl approve 4f2a91c0 etcd-last-member        # a point of no return in it
        pawl approve plan.json plan control-plane-finish --by ana --why "change 1234"
        pawl approve 20261124-002530-4f2a91 --why "the smoke test's own host was down"

    Parameters
    ----------
    digest
        The plan's digest (at least six digits) or file, or the ID of a completed run.
    names
        The points of no return to approve, or `plan` (the default) for the plan itself.
    by
        The name of the approver. Defaults to the current user.
    why
        The reason to record, such as a change ticket number. Required for a completed run.
    """
    async with wiring.open_session(config, offline=True) as session:
        if not names and digest in session.journal.runs():
            from pawl.app.report import against

            if (blocker := against(session, digest)) is None:
                raise Refused(
                    [f"run {digest} has no problems to accept; `pawl runs` shows its status"]
                )
            approval = orders.accept(session, blocker, by=by or who(), why=why)
            print(f"accepted run {digest} by {approval.by}: it no longer blocks other clusters")
            return 0
        for approval in orders.approve(session, digest, *names, by=by or who(), why=why):
            part = "" if approval.name == "plan" else f"{approval.name} of "
            print(f"approved {part}plan {approval.digest[:12]} by {approval.by}")
        print(_after_approval(session, approval.digest))
    return 0


def _after_approval(session: wiring.Session, digest: str) -> str:
    """Return the next command to run after an approval, and any approvals still missing."""
    plan, run_id = choose(session.journal, digest, session.clock.now())
    view = view_of(session.journal, run_id)
    if missing := approvals.of_plan(plan, view, session.config.policy):
        return missing
    later = dict.fromkeys(s.approval for s in plan.steps if approvals.of_step(plan, s, view))
    suffix = f"; it will wait for: pawl approve {digest[:12]} {' '.join(later)}" if later else ""
    if driven(session.lock, run_id):
        return f"{run_id} continues automatically{suffix}"
    if view.run:
        return f"next: {goes_on(run_id, 'paused' if view.paused else view.outcome)}{suffix}"
    return f"next: pawl run {digest[:12]}{suffix}"


async def run(
    what: str = "",
    /,
    *,
    wait: bool = True,
    dry_run: Annotated[bool, SWITCH] = False,
    probe: bool = True,
    now: str = "",
    fleet: Path | None = None,
    output: Annotated[Live, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Run an approved plan, or continue a run that was stopped or killed.

    Ctrl-C stops the run at the next safe point and prints how to continue. A second Ctrl-C stops it
    immediately, which is also safe. `-o table` shows a live view, or plain lines without a
    terminal. `-o json` prints one event per line (with --dry-run, one change per line).

    Exit codes: 0 done, 1 paused or waiting for a window or an approval, 2 refused or aborted,
    3 done but a verification pack could not run afterward, 4 failed, 75 another pawl process is
    running on this cluster, 130 stopped by a signal.

    For example:

        pawl run                      # the unfinished run or the approved plan
        pawl run 4f2a91c0             # a plan by digest
        pawl run plan.json --no-wait  # exit with 1 if an approval is missing
        pawl run 4f2a91c0 --dry-run   # list every change without making it
        pawl run -o json              # one event per line
        pawl run --now CVE-2027-1234  # outside of policy.window, with a reason

    Parameters
    ----------
    what
        A plan file, a plan digest or a run ID. Defaults to the unfinished run, or else to the
        latest approved plan.
    wait
        Wait for approval at a point of no return (run `pawl approve` in another shell), and for the
        next maintenance window in `policy.window`.
    probe
        Send small synthetic requests during the run to measure the user impact.
    dry_run
        Run against a simulated copy of the cluster and list the changes, without making any.
    now
        Ignore maintenance windows and change freezes until the run finishes. The value is the
        reason, which is recorded in the journal.
    fleet
        A fleet.yaml whose windows and freezes also apply to this run, and whose `page.url` is used
        for links in notifications.
        links of notifications.
    """
    from pawl.cli.screen import RunScreen

    async with wiring.open_session(config, fleet=fleet) as session:
        if dry_run:
            from pawl.app.rehearsal import rehearse

            return show_rehearsal(await rehearse(session, what), output)
        plan, _ = choose(session.journal, what, session.clock.now())
        if now:
            orders.run_now(session, plan, why=now, by=who())
    what, screen = what or plan.digest, RunScreen(output)
    return await in_windows(what, config, screen, wait=wait, probe=probe, fleet=fleet)


async def in_windows(
    what: str,
    config: Path | None,
    screen: RunScreen,
    *,
    wait: bool,
    probe: bool,
    fleet: Path | None = None,
    every: float = LOOK_AGAIN,
) -> int:
    """Run a plan or continue a run, and return the exit code.

    With `wait`, also wait for the next maintenance window. No lock is held during that wait, and
    pawl.yaml is reloaded so that a new change freeze takes effect.
    """
    from pawl.app import run as runs_of
    from pawl.app.fleet.notifications import telling
    from pawl.app.report import keep_against
    from pawl.cli.screen import exit_code, signals

    run_id = ""
    while True:
        async with _opened(config, fleet, screen, every if wait else None) as session:
            what = again(session.journal, run_id, what)
            plan, _ = choose(session.journal, what, session.clock.now())
            async with telling(session, plan.digest):
                result = await runs_of.run(
                    session, what, progress=screen, orders=signals, wait=wait, probe=probe
                )
            if result.done and fleet and not session.config.store:
                await keep_against(session, result.run)  # the fleet polls this result often
            if result.until is None or not wait:
                return exit_code(result)
            run_id, remaining = result.run, result.until - session.clock.now()
        await anyio.sleep(min(every, max(0.0, remaining)))


@asynccontextmanager
async def _opened(
    config: Path | None, fleet: Path | None, screen: RunScreen, every: float | None
) -> AsyncIterator[wiring.Session]:
    """Open a session, retrying every `every` seconds while pawl.yaml or the journal is unreadable.

    A run can wait days for its maintenance window and must survive an edit of pawl.yaml or a
    database restart. If `every` is None, ConfigError or JournalLost is raised instead.
    """
    while True:
        async with AsyncExitStack() as stack:
            try:
                session = await stack.enter_async_context(wiring.open_session(config, fleet=fleet))
                session.journal.runs()
            except (ConfigError, JournalLost) as error:
                if every is None:
                    raise
                screen.says(f"waiting until this is fixed: {error}")
            else:
                yield session
                return
        await anyio.sleep(every)


def show_rehearsal(tried: Rehearsal, output: str) -> int:
    """Print the changes from a dry run, and return the exit code."""
    from pawl.cli.screen import EXIT

    start = tried.changes[0].at if tried.changes else 0.0
    code = exit_codes.ERROR if tried.broken else EXIT.get(tried.ended.outcome, exit_codes.ERROR)
    if output == "json":
        for change in tried.changes:
            seconds = round(change.at - start, 3)
            line = {"seconds": seconds, "effect": change.verb, "target": change.target}
            print(msgspec.json.encode(line).decode())
        end = {
            "outcome": tried.ended.outcome, "why": tried.ended.why, "would_break": tried.broken
        }  # fmt: skip
        print(msgspec.json.encode(end).decode())
        return code
    for change in tried.changes:
        print(f"{duration(change.at - start):>8}  {change.verb:<18} {change.target}")
    for violation in tried.broken:
        print(f"would violate: {violation}")
    print(f"{tried.ended.outcome}: {tried.ended.why} Nothing was changed.")
    return code


async def pause(run: str = "", /, *, why: str = "", config: ConfigFile = None) -> int:
    """Pause a run at its next safe point. The current step finishes and no new step starts.

    For example:

        pawl pause
        pawl pause 20261124-002530-4f2a91 --why "incident in payments"

    Parameters
    ----------
    run
        The ID of the run. Defaults to the latest run.
    why
        The reason to record in the journal and the report.
    """
    async with wiring.open_session(config, offline=True) as session:
        run_id = orders.pause(session, run, why=why, by=who())
        print(f"{run_id} will pause at its next safe point; continue with: pawl resume {run_id}")
    return 0


async def resume(
    run: str = "",
    /,
    *,
    probe: bool = True,
    fleet: Path | None = None,
    output: Annotated[Live, OUTPUT] = "table",
    config: ConfigFile = None,
) -> int:
    """Resume a paused or failed run. A failed step is retried with its attempts reset.

    For example:

        pawl resume
        pawl resume 20261124-002530-4f2a91

    Parameters
    ----------
    run
        The ID of the run. Defaults to the latest run.
    probe
        Measure the user impact, as in `pawl run`.
    fleet
        A fleet.yaml whose windows and freezes also apply, as in `pawl run`.
    """
    from pawl.app import run as runs_of
    from pawl.app.fleet.notifications import telling
    from pawl.cli.screen import RunScreen, exit_code, signals

    async with wiring.open_session(config, fleet=fleet) as session:
        run_id, screen = still_open(session.journal, run), RunScreen(output)
        try:
            async with telling(session):
                result = await runs_of.resume(
                    session, run_id, by=who(), progress=screen, orders=signals, probe=probe
                )
        except Locked as other:
            _by_the_other(other, run_id, "will be resumed by")
            return 0
    if result.until is None:
        return exit_code(result)
    return await in_windows(run_id, config, screen, wait=True, probe=probe, fleet=fleet)


async def abort(run: str = "", /, *, why: str = "", config: ConfigFile = None) -> int:
    """Abort a run, and revert its cordons, taints and load balancer changes.

    An aborted run cannot be resumed. Upgraded components stay upgraded; use `pawl rollback` to undo
    that, if a rollback path is available. The exit code is 0 if all temporary changes were
    reverted, and 4 otherwise.

    For example:

        pawl abort --why "wrong window"

    Parameters
    ----------
    run
        The ID of the run. Defaults to the latest run.
    why
        The reason to record in the journal and the report.
    """
    from pawl.app import run as runs_of
    from pawl.cli.screen import RunScreen, abort_code, signals

    async with wiring.open_session(config) as session:
        run_id = still_open(session.journal, run)
        try:
            result = await runs_of.abort(
                session, run_id, why=why, by=who(), progress=RunScreen("table"), orders=signals
            )
        except Locked as other:
            _by_the_other(other, run_id, "will be aborted by")
            return 0
    return abort_code(result)


def _by_the_other(other: Locked, run_id: str, what: str) -> None:
    """Report that the process executing the run will pick up the command from the journal.

    If the lock holder is executing a different run, the `Locked` error is raised again.
    """
    if other.note.run != run_id:
        raise other
    print(f"{run_id} {what} the pawl process that is running it; `pawl runs` shows its status")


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
        views = [view_of(session.journal, r) for r in session.journal.runs()]
        alive = {v.run for v in views if v.outcome not in ENDED and driven(session.lock, v.run)}
    if not views:
        sibling_clusters = (p.parent.name for p in session.state_dir.parent.glob("*/journal.db"))
        others = ", ".join(sorted({*sibling_clusters} - {session.state_dir.name}))
        hint = f" for {session.config.cluster} (there are journals for {others})" if others else ""
        print(f"no run yet{hint}; `pawl run` starts one", file=sys.stderr)
    if output == "table" and views:
        columns = ("run", "plan", "started (UTC)", "duration", "steps", "status")
        lines([_row(view, alive=view.run in alive) for view in views], columns)
        if (newest := views[0]).outcome not in ("", *ENDED) and newest.run not in alive:
            state = "paused" if newest.paused else newest.outcome
            command = goes_on(newest.run, state, aborted=bool(newest.aborted))
            print(f"continue with: {command}", file=sys.stderr)
    elif output != "table":
        emit(views, (), output)
    return 0


def _row(view: RunView, *, alive: bool) -> tuple[str, ...]:
    started = view.started_at or 0.0
    activity = current_activity(view, time.time()) or "between two steps"
    if view.outcome:
        state = f"{view.outcome}: {view.outcome_why}"
    else:
        state = cut_off(view, alive=alive) or f"running: {activity}"
    return (
        view.run,
        view.plan[:12],
        time.strftime("%Y-%m-%d %H:%M", time.gmtime(started)),
        duration((view.ended_at or started) - started) if view.ended_at else "-",
        str(len(view.done)),
        state,
    )
