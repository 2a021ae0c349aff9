"""`pawl fleet`: preview, monitor and start the upgrades of many clusters."""

from __future__ import annotations

import sys
import time
from functools import partial
from typing import Annotated

import anyio
import msgspec
from cyclopts import App, Parameter

from pawl.adapters.config.fleet import stores_of
from pawl.app.fleet.launch import Launcher
from pawl.app.fleet.members import answered, begin, followed, foreseen, go_on, members
from pawl.app.fleet.worker import Worker, drive
from pawl.app.wired.store import shared
from pawl.cli import exit_codes
from pawl.cli.commands.fleet_approve import approve_wave
from pawl.cli.fleet_file import HERE, FleetFile, load
from pawl.cli.live import Voice
from pawl.cli.options import SWITCH, Output
from pawl.cli.screen import signals
from pawl.cli.tabular import emit, lines
from pawl.engine.runner import Stop
from pawl.fleet.calendar import Entry, ics
from pawl.fleet.decide import Begin, Member, Wait, decide
from pawl.model.errors import ConfigError
from pawl.rules.windows import shown

app = App(name="fleet", help="Upgrade many clusters in waves, and preview the schedule.")
app.command(approve_wave, name="approve")


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """The status of one cluster in a fleet upgrade."""

    cluster: str
    wave: str
    stands: str
    why: str
    until: float | None = None


@app.command
async def plan(
    *,
    output: Output = "table",
    calendar_file: Annotated[bool, Parameter(name="--ics", negative=())] = False,
    fleet: FleetFile = HERE,
) -> int:
    """Print when each cluster's upgrade would start and finish. No approval is needed.

    Durations are predicted from the clusters' plans; "about" marks a cluster without a plan. The
    exit code is 1 if a cluster would never start or has an invalid pawl.yaml; the reason is shown.

    For example:

        pawl fleet plan
        pawl fleet plan --ics > upgrades.ics

    Parameters
    ----------
    calendar_file
        Print the schedule in iCalendar format.
    """
    settings, now = load(fleet), time.time()
    async with followed(settings) as clusters:
        entries = foreseen(settings, clusters, await members(settings, clusters), now)
        errors = [
            f"{c.name} cannot start until this is fixed: {c.mistake}"
            for c in clusters
            if c.mistake and not settings.skips(c.name)
        ]
    if calendar_file:
        sys.stdout.write(ics(entries, now))
    elif output == "table":
        lines([_row(e) for e in entries], ("cluster", "wave", "start", "end"))
    else:
        emit(entries, (), output)
    for error in errors:
        print(f"pawl: {error}", file=sys.stderr)
    is_blocked = errors or any(e.why for e in entries)
    return exit_codes.FINDINGS if is_blocked else exit_codes.DONE


def _row(entry: Entry) -> tuple[str, ...]:
    if entry.skipped and entry.done is None:
        return entry.cluster, entry.wave, "skipped", entry.skipped
    if entry.begins is None:
        return entry.cluster, entry.wave, "never", entry.why
    about = "about " if entry.guessed else ""
    done = f"{about}{shown(entry.done, entry.zone)}" if entry.done else entry.why
    return entry.cluster, entry.wave, f"{about}{shown(entry.begins, entry.zone)}", done


@app.command
async def status(*, output: Output = "table", fleet: FleetFile = HERE) -> int:
    """Show the upgrade status of each cluster, and why it is waiting.

    The exit code is 1 if a run failed, or completed with problems that block other clusters.

    For example:

        pawl fleet status
        pawl fleet status -o json
    """
    settings = load(fleet)
    async with followed(settings) as clusters:
        fleet_members = await members(settings, clusters)
        decisions = answered(settings, clusters, fleet_members, time.time())
    rows = [_stands(m, decisions.get(m.name)) for m in fleet_members]
    emit(rows, ("cluster", "wave", "stands", "why"), output)
    has_problems = any(m.failed or m.against for m in fleet_members if not m.skipped)
    return exit_codes.FINDINGS if has_problems else exit_codes.DONE


def _stands(member: Member, answer: Begin | Wait | None) -> Row:
    until = None
    if member.skipped and member.begun is None:
        state, why = "skipped", member.skipped
    elif member.failed:
        state, why = "stopped", f"{member.failed} {member.skipped}".rstrip()
    elif member.done:
        state, why = "done", member.against
    elif answer is None:
        state, why = "at work", ""
    else:
        state, why = ("may begin" if isinstance(answer, Begin) else "waits"), answer.why
        until = answer.until if isinstance(answer, Wait) else None
    return Row(cluster=member.name, wave=member.wave, stands=state, why=why, until=until)


@app.command
async def run(*, dry_run: Annotated[bool, SWITCH] = False, fleet: FleetFile = HERE) -> int:
    """Start each run that is due as a background process, and exit.

    Run this command periodically from cron or a timer. It is idempotent: each call starts only the
    runs that have become due. A cluster needs an approved plan. If the process of a run started by
    this command was killed, the run is resumed.

    For example:

        pawl fleet run --dry-run
        */5 * * * *  pawl fleet run -f /srv/fleet.yaml

    Parameters
    ----------
    dry_run
        List the runs that would start, without starting them.
    """
    settings = load(fleet)
    async with followed(settings) as clusters:
        launcher = None if dry_run else Launcher(fleet=fleet)
        for name in go_on(clusters, launcher):
            print(f"{name} {'would resume' if dry_run else 'resumed'}")
        answers = decide(settings.waves, await members(settings, clusters), time.time())
        names = begin(clusters, answers, launcher)
        for name in names:
            print(f"{name} {'would start' if dry_run else 'started'}")
        if dry_run and not names:
            print("no cluster can start now; `pawl fleet status` shows why", file=sys.stderr)
    return exit_codes.DONE


@app.command
async def work(*clusters: str, fleet: FleetFile = HERE) -> int:
    """Run a worker that starts due runs and takes over the runs of stopped workers.

    You can run any number of workers on any machines; if one fails, the others continue. They share
    one database for the journals (`store` in each pawl.yaml). The first signal hands over the runs
    at their next safe points. A second signal stops the worker immediately, which is also safe.

    For example:

        pawl fleet work
        pawl fleet work 'eu-*' shop-1 -f /srv/fleet.yaml

    Parameters
    ----------
    clusters
        Names or patterns of the clusters that this machine can reach. Defaults to all clusters.
    """
    stores = stores_of(load(fleet))
    if len(stores) != 1 or "" in stores:
        raise ConfigError(
            str(fleet), ["clusters: workers need the same `store` in every pawl.yaml"]
        )
    database, stop = shared(stores.pop()), Stop()
    database.asks_often()
    worker = Worker(
        fleet, clusters or ("*",), database, partial(drive, fleet), Voice(sys.stdout).say
    )
    async with anyio.create_task_group() as group:
        group.start_soon(signals, stop, group.cancel_scope)
        await worker.work(stop)
        group.cancel_scope.cancel()
    return exit_codes.DONE
