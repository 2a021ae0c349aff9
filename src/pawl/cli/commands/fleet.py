"""`pawl fleet`: preview, monitor and start the upgrades of many clusters."""

from __future__ import annotations

import sys
import time
from functools import partial
from typing import Annotated

import anyio
import msgspec
from cyclopts import App, Parameter

from pawl.app.factories.store import shared_database
from pawl.app.fleet.launch import Launcher
from pawl.app.fleet.members import (
    open_tracked_clusters,
    resume_orphaned_runs,
    rollout_calendar,
    rollout_members,
    start_decisions,
    start_ready_runs,
)
from pawl.app.fleet.worker import Worker, execute_run
from pawl.cli import exit_codes
from pawl.cli.commands.fleet_approve import approve_wave
from pawl.cli.fleet_file import DEFAULT_FLEET_FILE, FleetFile, load
from pawl.cli.options import SWITCH, Output
from pawl.cli.screen import stop_on_signals
from pawl.cli.tabular import emit, print_table
from pawl.core.adapters.config.fleet import stores_of
from pawl.core.decision.cluster_status import ClusterStatus
from pawl.core.engine.runner import StopRequest
from pawl.core.model.errors import ConfigError
from pawl.core.scheduling.windows import format_local_time
from pawl.fleet.calendar import CalendarEntry, to_icalendar
from pawl.fleet.scheduler import RolloutMember, StartNow, Wait, decide
from pawl.output.live import LinePrinter

app = App(name="fleet", help="Upgrade many clusters in waves, and preview the schedule.")
app.command(approve_wave, name="approve")


class ClusterStatusRow(msgspec.Struct, frozen=True, kw_only=True):
    """The status of one cluster in a fleet upgrade."""

    cluster: str
    wave: str
    status: str
    reason: str
    until: float | None = None


@app.command
async def plan(
    *,
    output: Output = "table",
    calendar_file: Annotated[bool, Parameter(name="--ics", negative=())] = False,
    fleet: FleetFile = DEFAULT_FLEET_FILE,
) -> int:
    """Print when each cluster's upgrade would start and finish. No approval is needed.

    Durations are predicted from the clusters' plans. For a cluster that has no plan yet, the
    estimate is labeled "about". The exit code is 1 if a cluster would never start or has an invalid
    pawl.yaml, and the output shows the reason.

    For example:

        pawl fleet plan
        pawl fleet plan --ics > upgrades.ics

    Parameters
    ----------
    calendar_file
        Print the schedule in iCalendar format.
    """
    settings, now = load(fleet), time.time()
    async with open_tracked_clusters(settings) as clusters:
        entries = rollout_calendar(
            settings, clusters, await rollout_members(settings, clusters), now
        )
        errors = [
            f"{c.name} cannot start until this is fixed: {c.config_error}"
            for c in clusters
            if c.config_error and not settings.skip_reason(c.name)
        ]
    if calendar_file:
        sys.stdout.write(to_icalendar(entries, now))
    elif output == "table":
        print_table([_row(e) for e in entries], ("cluster", "wave", "start", "end", "reason"))
    else:
        emit(entries, (), output)
    for error in errors:
        print(f"pawl: {error}", file=sys.stderr)
    is_blocked = errors or any(e.reason for e in entries)
    return exit_codes.FINDINGS if is_blocked else exit_codes.DONE


def _row(entry: CalendarEntry) -> tuple[str, ...]:
    if entry.skipped and entry.ends_at is None:
        return entry.cluster, entry.wave, "skipped", "-", entry.skipped
    about = "about " if entry.estimated else ""
    start, end = (
        f"{about}{format_local_time(at, entry.zone)}" if at else unknown
        for at, unknown in ((entry.starts_at, "never"), (entry.ends_at, "-"))
    )
    return entry.cluster, entry.wave, start, end, entry.reason or "-"


@app.command
async def status(*, output: Output = "table", fleet: FleetFile = DEFAULT_FLEET_FILE) -> int:
    """Show the upgrade status of each cluster, and why it is waiting.

    The exit code is 1 if a run failed, or completed with problems that block other clusters.

    For example:

        pawl fleet status
        pawl fleet status -o json
    """
    settings = load(fleet)
    async with open_tracked_clusters(settings) as clusters:
        fleet_members = await rollout_members(settings, clusters)
        decisions = start_decisions(settings, clusters, fleet_members, time.time())
    statuses = {c.name: c.status for c in clusters}
    rows = [_status_row(m, statuses[m.name], decisions.get(m.name)) for m in fleet_members]
    emit(rows, ("cluster", "wave", "status", "reason"), output)
    has_problems = any(m.failed or m.promotion_blocker for m in fleet_members if not m.skipped)
    return exit_codes.FINDINGS if has_problems else exit_codes.DONE


def _status_row(
    member: RolloutMember, current: ClusterStatus, decision: StartNow | Wait | None
) -> ClusterStatusRow:
    until = None
    if member.skipped and member.started_at is None:
        state, why = "skipped", member.skipped
    elif current.kind in ("paused", "failed"):  # The same words as in the web UI and `pawl runs`.
        state, why = current.kind, f"{member.failed or current.why} {member.skipped}".rstrip()
    elif member.failed:
        state, why = "stopped", f"{member.failed} {member.skipped}".rstrip()
    elif member.completed_at:
        state, why = "done", member.promotion_blocker
    elif decision is None:
        state, why = "running", ""
    else:
        state, why = ("ready" if isinstance(decision, StartNow) else "waiting"), decision.why
        until = decision.until if isinstance(decision, Wait) else None
    return ClusterStatusRow(
        cluster=member.name, wave=member.wave, status=state, reason=why, until=until
    )


@app.command
async def run(
    *, dry_run: Annotated[bool, SWITCH] = False, fleet: FleetFile = DEFAULT_FLEET_FILE
) -> int:
    """Start each run that is due as a background process, and exit.

    Run this command periodically from cron or a timer. The command is idempotent: each call starts
    only the runs that have become due. A cluster needs an approved plan. If this command started a
    run and that run's process was killed, the next call resumes the run.

    For example:

        pawl fleet run --dry-run
        */5 * * * *  pawl fleet run -f /srv/fleet.yaml

    Parameters
    ----------
    dry_run
        List the runs that would start, without starting them.
    """
    settings = load(fleet)
    async with open_tracked_clusters(settings) as clusters:
        launcher = None if dry_run else Launcher(fleet=fleet)
        for name in resume_orphaned_runs(clusters, launcher):
            print(f"{name} {'would resume' if dry_run else 'resumed'}")
        answers = decide(settings.waves, await rollout_members(settings, clusters), time.time())
        names = start_ready_runs(clusters, answers, launcher)
        for name in names:
            print(f"{name} {'would start' if dry_run else 'started'}")
        if dry_run and not names:
            print("no cluster can start now; `pawl fleet status` shows why", file=sys.stderr)
    return exit_codes.DONE


@app.command
async def work(*clusters: str, fleet: FleetFile = DEFAULT_FLEET_FILE) -> int:
    """Run a worker that starts due runs and takes over the runs of stopped workers.

    You can run any number of workers on any machines; if one fails, the others continue. The
    workers share one database for the journals (`store` in each pawl.yaml). On the first SIGTERM or
    Ctrl-C, the worker stops its runs at their next safe points, so that other workers can take them
    over. A second signal stops the worker immediately, and the runs can still be resumed.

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
    database, stop = shared_database(stores.pop()), StopRequest()
    database.use_worker_timeout()
    worker = Worker(
        fleet,
        clusters or ("*",),
        database,
        partial(execute_run, fleet),
        LinePrinter(sys.stdout).print_line,
    )
    async with anyio.create_task_group() as group:
        group.start_soon(stop_on_signals, stop, group.cancel_scope)
        await worker.work(stop)
        group.cancel_scope.cancel()
    return exit_codes.DONE
