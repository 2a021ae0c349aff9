"""Run an approved plan, go on with a run that was paused, or end one for good."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from pawl.app import orders as given
from pawl.app.cluster import Cluster
from pawl.app.drive import Orders, drive, measured, no_orders, stop_prober
from pawl.app.fleet.launch import driven
from pawl.app.monitoring import monitored, with_heartbeat
from pawl.app.progress import SILENT, Progress, Result
from pawl.app.report import keep_against
from pawl.app.rollback import after_gates
from pawl.app.selection import choose, of_this_cluster, still_open
from pawl.engine.concurrent import beside
from pawl.engine.effects import EffectHook
from pawl.engine.identity import holder
from pawl.engine.run_journal import view_of
from pawl.engine.runner import TICK
from pawl.model.errors import ConfigError, JournalLost, PawlError
from pawl.model.events import RunEnded
from pawl.model.plan import Plan
from pawl.ports.lock import check_free
from pawl.rules import approvals, hours
from pawl.rules.run_view import ENDED, WAITING, RunView

READ_EVERY = 2.0
"""Seconds after which a run looks whether somebody has written a freeze, or other windows."""


async def run(
    cluster: Cluster,
    what: Plan | str = "",
    *,
    progress: Progress = SILENT,
    orders: Orders = no_orders,
    wait: bool = True,
    probe: bool = True,
    hook: EffectHook | None = None,
) -> Result:
    """Run an approved plan, and return how that ended. Whatever has ended an earlier run of it,
    this one goes on where the cluster stands.

    `what` is a plan, its digest or file, or a run's id; by default what is unfinished, else the
    newest approved plan. `wait`: at a point of no return for its approval. `probe`: measure from
    outside what users notice. `orders` may stop it. Outside of the windows of `policy.window` it
    begins nothing: `Result.until` tells when to call again. Raises `Refused` with every reason.
    """
    if isinstance(what, Plan):
        cluster.journal.save_plan(what)
        what = what.digest
    plan, run_id = choose(cluster.journal, what, cluster.clock.now())
    return await _run(cluster, plan, run_id, progress, orders, wait, probe, hook)


async def resume(
    cluster: Cluster,
    run: str = "",
    *,
    by: str,
    progress: Progress = SILENT,
    orders: Orders = no_orders,
    probe: bool = True,
) -> Result:
    """Lift a pause (or a failure that was repaired) and go on, with all attempts again.

    Raises `Locked` if another pawl runs it; that one goes on.
    """
    run = still_open(cluster.journal, run)
    plan = cluster.journal.plan(view_of(cluster.journal, run).plan)
    of_this_cluster(plan, cluster.config.cluster)
    given.resume(cluster, run, by=by)
    return await _run(cluster, plan, run, progress, orders, True, probe, None)


async def _run(
    cluster: Cluster,
    plan: Plan,
    run: str,
    progress: Progress,
    orders: Orders,
    wait: bool,
    probe: bool,
    hook: EffectHook | None,
) -> Result:
    """Drive the run while its windows let it, and then do what `policy.gates.on_fail` orders.

    What an earlier process has left half done is finished first, whatever the windows say."""

    async def go(progress: Progress) -> Result:
        checked = not plan.goes_back
        result = await drive(
            cluster, plan, run, progress=progress, orders=orders, wait=wait, checked=checked,
            hook=hook,
        )  # fmt: skip
        return await after_gates(cluster, result, progress=progress, orders=orders)

    async def execute(progress: Progress) -> Result:
        works = partial(measured, cluster, plan, run, progress, partial(go, progress), probe=probe)
        drives = partial(beside, partial(_follow_schedule, cluster, progress), works)
        # If another runner began the run and died, watching its Lease early speeds up the takeover.
        return await (beside(cluster.lease.watch, drives) if view.run else drives())

    of_this_cluster(plan, cluster.config.cluster)
    approval = partial(_unapproved, cluster, plan, run, wait=wait)
    if why := await with_heartbeat(cluster, progress, "waiting for plan approval", approval):
        return Result(
            run=run, ended=RunEnded(at=cluster.clock.now(), run=run, outcome="paused", why=why)
        )
    _read_schedule(cluster)  # it may have waited for days
    view = view_of(cluster.journal, run)
    cut_off = view.running and view.outcome != WAITING  # one that waits has left nothing half done
    over = view.aborted or view.outcome in ENDED
    held = None if cut_off or over else _held(cluster, plan, view)
    if held is not None:
        progress.says(f"waiting: {held.why}")
        now, epoch = cluster.clock.now(), view.epoch
        ended = RunEnded(at=now, run=run, epoch=epoch, outcome=WAITING, why=held.why)
        if view.run:
            _tell_that_it_waits(cluster, view, ended, wait=wait)
        return Result(run=run, ended=ended, until=held.until)
    result = await monitored(cluster, run, progress, execute)
    if result.ended and cluster.config.store:
        await keep_against(cluster, run)
    if result.ended is not None and result.ended.outcome == WAITING:
        held = _held(cluster, plan, view_of(cluster.journal, run))
        # None: it has opened since.
        return replace(result, until=held.until if held else cluster.clock.now())
    return result


async def _follow_schedule(cluster: Cluster, progress: Progress) -> None:
    """Keep the windows and freezes as they are written, until cancelled. The engine asks for them
    on each tick, so a new freeze stops the run as one does that was known before."""
    said = ""
    while True:
        await cluster.clock.sleep(READ_EVERY)
        mistake = _read_schedule(cluster)
        if mistake and mistake != said:
            progress.says(f"no new freeze or window counts until this is mended: {mistake}")
        said = mistake


def _read_schedule(cluster: Cluster) -> str:
    """Read the windows and freezes again; return the mistake that keeps them as before, or ""."""
    try:
        cluster.read_schedule()
    except ConfigError as error:
        return str(error)
    return ""


async def _unapproved(
    cluster: Cluster, plan: Plan, run: str, progress: Progress, *, wait: bool
) -> str:
    """Return why nothing of the plan may begin, "" once it is approved; `wait` until it is. Until
    then there is no run: nothing is held, asked or measured."""

    def missing() -> str:
        view = view_of(cluster.journal, run)
        return "" if view.run else approvals.of_plan(plan, view, cluster.config.policy)

    why, said = missing(), ""
    stops = " Ctrl-C ends the wait: nothing has begun." if wait else ""
    while why:
        if why != said:
            progress.says(f"waiting: {why}{stops}")
            said = why
        if not wait:
            break
        await cluster.clock.sleep(TICK)
        try:
            why = missing()
        except JournalLost as lost:  # an approval may be there once it is back
            why = str(lost)
    return why


def _held(cluster: Cluster, plan: Plan, view: RunView) -> hours.Held | None:
    return hours.run_held(plan, view, cluster.clock.now(), cluster.config.policy.schedule)


def _tell_that_it_waits(cluster: Cluster, view: RunView, ended: RunEnded, *, wait: bool) -> None:
    """Leave word that a run waits for its window, also one that was resumed or cut off, and if this
    process does so too, that it goes on with it: the fleet would take the run for one at work, or
    for one that nobody drives. Workers go on with those of a `store` anyway."""
    note = wait and not cluster.config.store and not driven(cluster.lock, view.run)
    stopped = view.outcome in ("", "interrupted") and not view.paused
    if not (note or stopped):
        return
    with suppress(PawlError):  # another process has it by now
        previous = cluster.lock.acquire()
        try:
            if note:
                cluster.lock.note(replace(previous, holder=holder(), run=view.run))
            if stopped:
                cluster.journal.append(ended)
        finally:
            cluster.lock.release()


async def abort(
    cluster: Cluster,
    run: str = "",
    *,
    why: str = "",
    by: str,
    progress: Progress = SILENT,
    orders: Orders = no_orders,
) -> Result:
    """End a run for good and give back what it took: cordons, taints, places in the balancer.

    Raises `Locked` when another pawl runs it: that one ends it.
    """
    run = still_open(cluster.journal, run)
    plan = cluster.journal.plan(view_of(cluster.journal, run).plan)
    of_this_cluster(plan, cluster.config.cluster)
    given.abort(cluster, run, why=why, by=by)
    check_free(cluster.lock)  # else that pawl ends the run, and its prober

    async def execute(progress: Progress) -> Result:
        try:
            return await drive(cluster, plan, run, progress=progress, orders=orders, wait=False)
        finally:
            await stop_prober(cluster)

    return await monitored(cluster, run, progress, execute)
