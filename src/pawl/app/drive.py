"""Execute one run of a plan, with its verification packs, the prober and stop requests."""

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
"""A task that listens for stop requests during a run. Calling `Stop.ask` ends the run at the next
safe point. Canceling the scope ends it immediately, which is also safe."""


async def no_orders(_: Stop, __: anyio.CancelScope) -> None:
    """Ignore stop requests. `pawl pause` and `pawl abort` still work, through the journal."""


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
    """Execute a plan until it completes or cannot continue. All plans run through this function.

    Args:
        cluster: The cluster to change.
        plan: The plan to execute.
        run: A new run ID, or the ID of a run to resume.
        progress: Receives progress updates.
        orders: Listens for stop requests while the run is active.
        wait: Whether to wait for approval at a point of no return.
        checked: Whether to run the verification packs. They never block an abort or a rollback.
        hook: Passed to `Runner`.

    Raises:
        Refused: The plan could not be verified.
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
            recorder = packs.During(cluster, run)
            for pack_runner in cluster.packers if checked else ():
                group.start_soon(pack_runner.repeat, recorder.hear, cluster.clock.sleep)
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
    """Call `go` while the prober measures availability, starting before the first step.

    The prober stops when the run finishes. If the run can be resumed, the prober keeps running and
    the next `pawl run` or `pawl resume` adopts it. Before a new run, a newly started prober
    measures a baseline for `probes.baseline` seconds. A rollback skips the baseline and proceeds
    even if the prober fails to start.

    No prober is started if `probe` is false or another process holds the cluster's lock.
    """
    prober = cluster.prober
    if prober is None:
        return await go()
    check_free(cluster.lock)
    was_running = (
        prober.runs() and not plan.goes_back
    )  # left by a resumable run or started manually
    try:
        if probe:
            await _start(cluster, prober, plan, run, progress)
        result = await (beside(prober.keep, go) if probe else go())
    except Locked:
        raise  # the process that took the lock now uses the prober and will stop it
    except BaseException:
        state = view_of(cluster.journal, run)
        if state.outcome in ENDED or not (state.run or was_running):
            await stop_prober(cluster)
        raise
    await _end_prober(cluster, (result.back or result).run, progress)
    return result


async def _start(
    cluster: Cluster, prober: Prober, plan: Plan, run: str, progress: Progress
) -> None:
    """Start the prober, and measure a baseline if both the prober and the run are new."""
    new = not prober.runs()
    try:
        await prober.start()
    except PawlError as error:
        if not plan.goes_back:
            raise PawlError(f"{error}\nTo run without the prober, pass --no-probe") from error
        progress.says(f"continuing without the prober: {error}")
    seconds = cluster.config.probes.baseline
    if new and seconds and not plan.goes_back and not view_of(cluster.journal, run).run:
        progress.says(f"measuring the baseline for {seconds:g} s")
        await cluster.clock.sleep(seconds)


async def _end_prober(cluster: Cluster, run: str, progress: Progress) -> None:
    """Stop the prober if the run has finished, is waiting for a window, or has changed nothing.

    Otherwise, report that the prober is still sending traffic.
    """
    if cluster.prober is None or not cluster.prober.runs():
        return
    view = view_of(cluster.journal, run)
    steps = cluster.journal.plan(view.plan).steps if view.plan else ()
    changed = any(view.step(s.id).attempts and not s.action.ALWAYS for s in steps)
    if view.outcome in (*ENDED, WAITING) or not changed:
        await stop_prober(cluster)
    else:
        progress.says(
            "the prober keeps running until the run finishes. To stop it: pawl probe stop"
        )


async def stop_prober(cluster: Cluster) -> None:
    """Stop the prober if it is running, even if the calling task has been canceled."""
    if cluster.prober is not None and cluster.prober.runs():
        with anyio.CancelScope(shield=True):
            await cluster.prober.stop()
