"""The verbs of a run: approve, run, pause, resume, abort, runs.

What drives a run is imported by those that do: a pause must not wait for that.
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
"""Seconds after which a run that waits for its window looks whether anything has changed."""


async def approve(
    digest: str, /, *names: str, by: str = "", why: str = "", config: ConfigFile = None
) -> int:
    """Approve a plan, or a point of no return in it, by the plan's digest.

    With a run's id it accepts what speaks against a run that has landed: a check that failed
    afterwards, or a missed target. In a fleet that holds the next wave until then.

    For example:

        pawl approve 4f2a91c0                         # the plan itself
        pawl approve 4f2a91c0 etcd-last-member        # a point of no return in it
        pawl approve plan.json plan control-plane-finish --by ana --why "change 1234"
        pawl approve 20261124-002530-4f2a91 --why "the smoke test's own host was down"

    Parameters
    ----------
    digest
        The plan's digest (six digits are enough) or its file; or the id of a run that has landed.
    names
        What is approved: `plan` if nothing is named, or the names of points of no return.
    by
        Who approves; by default the user of this shell.
    why
        The reason, such as a change's number. It is kept, and needed for a run that has landed.
    """
    async with wiring.open_session(config, offline=True) as session:
        if not names and digest in session.journal.runs():
            from pawl.app.report import against

            if (doubt := against(session, digest)) is None:
                raise Refused(
                    [f"nothing speaks against run {digest}; `pawl runs` shows how it stands"]
                )
            given = orders.accept(session, doubt, by=by or who(), why=why)
            print(f"accepted run {digest} by {given.by}: it holds no other cluster any more")
            return 0
        for given in orders.approve(session, digest, *names, by=by or who(), why=why):
            part = "" if given.name == "plan" else f"{given.name} of "
            print(f"approved {part}plan {given.digest[:12]} by {given.by}")
        print(_after_approval(session, given.digest))
    return 0


def _after_approval(session: wiring.Session, digest: str) -> str:
    """Return what to type next: approvals that are still missing, and the run."""
    plan, run_id = choose(session.journal, digest, session.clock.now())
    view = view_of(session.journal, run_id)
    if asks := approvals.of_plan(plan, view, session.config.policy):
        return asks
    later = dict.fromkeys(s.approval for s in plan.steps if approvals.of_step(plan, s, view))
    then = f"; it will wait for: pawl approve {digest[:12]} {' '.join(later)}" if later else ""
    if driven(session.lock, run_id):
        return f"{run_id} goes on by itself{then}"
    if view.run:
        return f"next: {goes_on(run_id, 'paused' if view.paused else view.outcome)}{then}"
    return f"next: pawl run {digest[:12]}{then}"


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
    """Run an approved plan, or go on with a run that was stopped or killed.

    Ctrl-C stops at the next safe point and says how to go on; a second one stops at once, which is
    safe too. `-o table` is a live view, or plain lines where there is no terminal; `-o json` is one
    event a line (with --dry-run one change).

    Exit codes: 0 done, 1 paused, no window open or an approval missing, 2 refused or aborted, 3
    done, but a verification pack could not be checked afterwards, 4 failed, 75 another pawl works
    on this cluster, 130 stopped by a signal.

    For example:

        pawl run                      # an unfinished run, else the approved plan
        pawl run 4f2a91c0             # a plan by digest
        pawl run plan.json --no-wait  # ends with 1 where an approval is missing
        pawl run 4f2a91c0 --dry-run   # lists every change, and makes none
        pawl run -o json              # one event a line
        pawl run --now CVE-2027-1234  # outside of policy.window, with a reason

    Parameters
    ----------
    what
        A plan's file or digest, or a run's id; by default the run that is not over, else the newest
        approved plan.
    wait
        Wait at a point of no return for its approval (`pawl approve` in another shell), and for the
        next window of `policy.window`.
    probe
        Send small requests meanwhile, and measure what users notice.
    dry_run
        Change nothing: run on a simulated copy of the cluster, and list the changes.
    now
        Run outside of windows and in freezes too, for this reason, which is kept. It counts until
        the run is over.
    fleet
        A fleet.yaml whose windows and freezes hold this run too, and whose `page.url` is in the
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
    """Run a plan or go on with a run, and return the exit code; `wait`: for its windows too.

    Nothing is held meanwhile, and pawl.yaml is read again, so that a new freeze counts."""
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
                await keep_against(session, result.run)  # its campaign asks for it again and again
            if result.until is None or not wait:
                return exit_code(result)
            run_id, left = result.run, result.until - session.clock.now()
        await anyio.sleep(min(every, max(0.0, left)))


@asynccontextmanager
async def _opened(
    config: Path | None, fleet: Path | None, screen: RunScreen, every: float | None
) -> AsyncIterator[wiring.Session]:
    """Yield the cluster. Where its settings or its journal cannot be read that is tried again after
    `every` seconds, for a run that waits days for its window must not end while somebody edits
    pawl.yaml, or the database starts anew; without `every` raises ConfigError or JournalLost."""
    while True:
        async with AsyncExitStack() as stack:
            try:
                session = await stack.enter_async_context(wiring.open_session(config, fleet=fleet))
                session.journal.runs()
            except (ConfigError, JournalLost) as error:
                if every is None:
                    raise
                screen.says(f"waiting until this is mended: {error}")
            else:
                yield session
                return
        await anyio.sleep(every)


def show_rehearsal(tried: Rehearsal, output: str) -> int:
    """Print what a run would change, and return the exit code."""
    from pawl.cli.screen import EXIT

    began = tried.changes[0].at if tried.changes else 0.0
    code = exit_codes.ERROR if tried.broken else EXIT.get(tried.ended.outcome, exit_codes.ERROR)
    if output == "json":
        for change in tried.changes:
            seconds = round(change.at - began, 3)
            line = {"seconds": seconds, "effect": change.verb, "target": change.target}
            print(msgspec.json.encode(line).decode())
        end = {
            "outcome": tried.ended.outcome, "why": tried.ended.why, "would_break": tried.broken
        }  # fmt: skip
        print(msgspec.json.encode(end).decode())
        return code
    for change in tried.changes:
        print(f"{duration(change.at - began):>8}  {change.verb:<18} {change.target}")
    for violation in tried.broken:
        print(f"would break: {violation}")
    print(f"{tried.ended.outcome}: {tried.ended.why} Nothing was changed.")
    return code


async def pause(run: str = "", /, *, why: str = "", config: ConfigFile = None) -> int:
    """Pause a run at its next safe point: the present step ends, and no other begins.

    For example:

        pawl pause
        pawl pause 20261124-002530-4f2a91 --why "incident in payments"

    Parameters
    ----------
    run
        The run's id; by default the newest.
    why
        The reason, kept in the journal and the report.
    """
    async with wiring.open_session(config, offline=True) as session:
        run_id = orders.pause(session, run, why=why, by=who())
        print(f"{run_id} pauses at its next safe point; go on with: pawl resume {run_id}")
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
    """Go on with a run that has paused or failed; a failed step gets all its attempts again.

    For example:

        pawl resume
        pawl resume 20261124-002530-4f2a91

    Parameters
    ----------
    run
        The run's id; by default the newest.
    probe
        As in `pawl run`.
    fleet
        As in `pawl run`.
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
            _by_the_other(other, run_id, "goes on in")
            return 0
    if result.until is None:
        return exit_code(result)
    return await in_windows(run_id, config, screen, wait=True, probe=probe, fleet=fleet)


async def abort(run: str = "", /, *, why: str = "", config: ConfigFile = None) -> int:
    """End a run for good, and undo its cordons, taints and changes to the load balancer.

    What is upgraded stays so; `pawl rollback` takes it back, as far as a way back is open.
    Exit code 0 when all was given back, 4 when something could not be.

    For example:

        pawl abort --why "wrong window"

    Parameters
    ----------
    run
        The run's id; by default the newest.
    why
        The reason, kept in the journal and the report.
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
            _by_the_other(other, run_id, "is being ended by")
            return 0
    return abort_code(result)


def _by_the_other(other: Locked, run_id: str, what: str) -> None:
    """Say that the pawl which runs it will obey the order, because it reads the journal.

    A pawl that runs something else does not, so its lock is raised as an error.
    """
    if other.note.run != run_id:
        raise other
    print(f"{run_id} {what} the pawl that runs it; `pawl runs` tells how it stands")


async def runs(
    *,
    output: Output = "table",
    config: ConfigFile = None,
) -> int:
    """List runs, newest first, and how they stand.

    For example:

        pawl runs
        pawl runs -o json
    """
    async with wiring.open_session(config, offline=True) as session:
        views = [view_of(session.journal, r) for r in session.journal.runs()]
        alive = {v.run for v in views if v.outcome not in ENDED and driven(session.lock, v.run)}
    if not views:
        beside = (p.parent.name for p in session.state_dir.parent.glob("*/journal.db"))
        others = ", ".join(sorted({*beside} - {session.state_dir.name}))
        told = f" of {session.config.cluster}; runs of {others} lie beside it" if others else ""
        print(f"no run yet{told}; `pawl run` starts one", file=sys.stderr)
    if output == "table" and views:
        columns = ("run", "plan", "began (UTC)", "took", "steps", "stands")
        lines([_row(view, alive=view.run in alive) for view in views], columns)
        if (newest := views[0]).outcome not in ("", *ENDED) and newest.run not in alive:
            stands = "paused" if newest.paused else newest.outcome
            go = goes_on(newest.run, stands, aborted=bool(newest.aborted))
            print(f"go on with: {go}", file=sys.stderr)
    elif output != "table":
        emit(views, (), output)
    return 0


def _row(view: RunView, *, alive: bool) -> tuple[str, ...]:
    began = view.started_at or 0.0
    at = current_activity(view, time.time()) or "between two steps"
    if view.outcome:
        stands = f"{view.outcome}: {view.outcome_why}"
    else:
        stands = cut_off(view, alive=alive) or f"running: {at}"
    return (
        view.run,
        view.plan[:12],
        time.strftime("%Y-%m-%d %H:%M", time.gmtime(began)),
        duration((view.ended_at or began) - began) if view.ended_at else "-",
        str(len(view.done)),
        stands,
    )
