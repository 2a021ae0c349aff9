"""One run of one plan: with the packs around it, the prober beside it, and a way to stop it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

import anyio

import pawl.steps
from pawl.app import own_plans, packs
from pawl.app.cluster import Cluster
from pawl.app.plan_verification import executable
from pawl.app.progress import SILENT, Progress, Result
from pawl.app.selection import of_this_cluster
from pawl.engine.concurrent import beside, innermost
from pawl.engine.effects import EffectHook
from pawl.engine.identity import holder, known_dead
from pawl.engine.run_journal import view_of
from pawl.engine.runner import Runner, Stop
from pawl.model.errors import PawlError
from pawl.model.events import RunEnded
from pawl.model.plan import Plan
from pawl.ports.lock import Locked, check_free
from pawl.ports.prober import Prober
from pawl.rules.run_view import ENDED, WAITING

Orders = Callable[[Stop, anyio.CancelScope], Coroutine[Any, Any, None]]
"""Listens to whoever may stop a run, for as long as it goes: `Stop.ask` ends it at the next safe
point, and cancelling the scope at once, which is safe too."""


async def no_orders(_: Stop, __: anyio.CancelScope) -> None:
    """Give no orders: the run is stopped by the journal alone (`pawl pause`, `pawl abort`)."""


async def drive(
    cluster: Cluster,
    plan: Plan,
    run: str,
    *,
    progress: Progress = SILENT,
    orders: Orders = no_orders,
    wait: bool = True,
    checked: bool = False,
    hook: EffectHook | None = None,
) -> Result:
    """Run the plan as `run` (a new id, or one that goes on) until it is done or cannot go on.

    `wait`: at a point of no return for its approval. `checked`: with the verification packs; they
    never stand in the way of an abort or a way back. `hook` as in `Runner`.

    Every plan is executed through this function, which raises `Refused` unless it can verify it.
    """
    of_this_cluster(plan, cluster.config.cluster)
    aborting = bool(view_of(cluster.journal, run).aborted)
    plan = await executable(cluster, plan, progress, aborting=aborting)
    if checked:
        await packs.before(cluster, run, progress.says)
    stop = Stop()
    runner = Runner(
        executor=pawl.steps,
        tools=cluster,
        plan=plan,
        run=run,
        holder=holder(),
        known_dead=known_dead,
        lock=cluster.lock,
        hook=hook,
        narrator=progress,
        stop=stop,
        wait_for_approval=wait,
    )
    ended: RunEnded | None = None
    result: Result | None = None
    progress.begins(plan, frozenset(view_of(cluster.journal, run).done))
    try:
        async with anyio.create_task_group() as group:
            group.start_soon(orders, stop, group.cancel_scope)
            during = packs.During(cluster, run)
            for packer in cluster.packers if checked else ():
                group.start_soon(packer.repeat, during.hear, cluster.clock.sleep)
            ended = await runner.run()
            group.cancel_scope.cancel()
        aborted = bool(view_of(cluster.journal, run).aborted)
        result = Result(run=run, ended=ended, aborted=aborted)
    except BaseExceptionGroup as errors:
        raise innermost(errors) from None
    finally:
        progress.ends(result)
    if ended is not None and ended.outcome in ENDED:
        own_plans.forget(cluster, plan)
    if checked and result.done:
        checks = await packs.make(cluster, run, "after", progress.says)
        return Result(run=run, ended=ended, aborted=aborted, checks=checks)
    return result


async def measured(
    cluster: Cluster,
    plan: Plan,
    run: str,
    progress: Progress,
    go: Callable[[], Awaitable[Result]],
    *,
    probe: bool = True,
) -> Result:
    """Do `go` with the prober beside it, from before the first step; without `probe` start none.

    The prober ends with a run that is over; one that is to go on keeps it, and the next `pawl run`
    or `resume` adopts it. Before a run that has not begun, one that is new measures the cluster as
    it is for `probes.baseline`. A way back waits for none of this, nor for a prober that cannot
    start. Nothing is measured for a run that cannot begin."""
    prober = cluster.prober
    if prober is None:
        return await go()
    check_free(cluster.lock)
    left = prober.runs() and not plan.goes_back  # that of a run which goes on, or of a person
    try:
        if probe:
            await _start(cluster, prober, plan, run, progress)
        result = await (beside(prober.keep, go) if probe else go())
    except Locked:
        raise  # by now: whoever has the cluster measures with it, and ends it
    except BaseException:
        view = view_of(cluster.journal, run)
        if view.outcome in ENDED or not (view.run or left):
            await stop_prober(cluster)
        raise
    await _end_prober(cluster, (result.back or result).run, progress)
    return result


async def _start(
    cluster: Cluster, prober: Prober, plan: Plan, run: str, progress: Progress
) -> None:
    """Start the prober, and let a new one measure the cluster as it is before a new run."""
    new = not prober.runs()
    try:
        await prober.start()
    except PawlError as error:
        if not plan.goes_back:
            raise PawlError(f"{error}\nTo go without measuring: --no-probe") from error
        progress.says(f"not measured: {error}")
    seconds = cluster.config.probes.baseline
    if new and seconds and not plan.goes_back and not view_of(cluster.journal, run).run:
        progress.says(f"measuring the cluster as it is for {seconds:g} s")
        await cluster.clock.sleep(seconds)


async def _end_prober(cluster: Cluster, run: str, progress: Progress) -> None:
    """End the prober when the run is over, or has stopped before it changed anything; otherwise say
    that its traffic goes on."""
    if cluster.prober is None or not cluster.prober.runs():
        return
    view = view_of(cluster.journal, run)
    steps = cluster.journal.plan(view.plan).steps if view.plan else ()
    changed = any(view.step(s.id).attempts and not s.action.ALWAYS for s in steps)
    if view.outcome in (*ENDED, WAITING) or not changed:
        await stop_prober(cluster)
    else:
        progress.says(
            "the prober goes on measuring until the run is over; to end it: pawl probe stop"
        )


async def stop_prober(cluster: Cluster) -> None:
    """End the traffic of the prober if one runs, also where what called this was cancelled."""
    if cluster.prober is not None and cluster.prober.runs():
        with anyio.CancelScope(shield=True):
            await cluster.prober.stop()
