"""Execute an upgrade plan while running the user's verification checks, probing the cluster's
availability and handling requests to stop."""

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import anyio
from anyio.abc import TaskGroup
from msgspec.structs import replace

import pawl.core.steps
from pawl.app.cluster import Cluster
from pawl.app.planning import own_plans
from pawl.app.planning.plan_verification import verified_plan
from pawl.app.reporting.report import record_verdict
from pawl.app.runs import packs
from pawl.app.runs.monitoring import monitored
from pawl.app.runs.progress import SILENT, Progress, RunResult
from pawl.app.runs.requests import requesting
from pawl.app.runs.selection import require_same_cluster
from pawl.core.engine.concurrent import first_exception, with_background_task
from pawl.core.engine.effects import EffectHook
from pawl.core.engine.identity import holder_identity, known_dead
from pawl.core.engine.run_journal import APPROVALS, close_run, read_run_state
from pawl.core.engine.runner import Runner, StopRequest
from pawl.core.model.errors import PawlError
from pawl.core.model.events import Approved, RunEnded, of_type
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, WAITING
from pawl.core.planning.rollback.advice import control_plane_rollback
from pawl.core.ports.lock import Locked, check_free
from pawl.core.ports.prober import Load, Prober

StopListener = Callable[[StopRequest, anyio.CancelScope], Coroutine[Any, Any, None]]
"""A task that listens for stop requests during a run. Calling `StopRequest.request` ends the run at
the next safe point. Canceling the scope ends it immediately, which is also safe."""


async def no_stop_listener(_: StopRequest, __: anyio.CancelScope) -> None:
    """Do not listen for requests to stop the run, such as Ctrl-C. `pawl runs pause` and
    `pawl runs abort` still work, because the run reads them from its journal."""


async def execute_run(
    cluster: Cluster,
    plan: Plan,
    run: str,
    *,
    progress: Progress,
    stop_listener: StopListener,
    probe: bool,
    wait: bool = True,
    hook: EffectHook | None = None,
) -> RunResult:
    """Execute an upgrade or a rollback with its debug log and the prober, and evaluate the result.

    See `execute_plan` for the arguments.
    """

    async def execute(progress: Progress) -> RunResult:
        steps = partial(
            execute_plan,
            cluster,
            plan,
            run,
            progress=progress,
            stop_listener=stop_listener,
            wait=wait,
            run_packs=not (plan.is_rollback or plan.is_repair),
            hook=hook,
        )
        # The prober would delay a repair, because its start waits for the API.
        can_probe = probe and not plan.is_repair
        return await run_with_prober(cluster, plan, run, progress, steps, probe=can_probe)

    with requesting(cluster, plan.digest, run):
        result = await monitored(cluster, run, progress, execute)
    if not result.done:
        return result
    report = await record_verdict(cluster, run)
    if report.verdict.result != "done" or report.recoveries:
        progress.on_verdict(f"{report.verdict.text()}\nFor details: pawl report {run}", plan)
    is_unresolved = any(each.is_unresolved for each in report.recoveries)
    if is_unresolved and (
        rest := control_plane_rollback(plan, read_run_state(cluster.journal, run))
    ):
        progress.on_message(f"To roll back the control plane too:\n    {rest}")
    return replace(result, report=report)


async def execute_plan(
    cluster: Cluster,
    plan: Plan,
    run: str,
    *,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    wait: bool = True,
    run_packs: bool = False,
    hook: EffectHook | None = None,
) -> RunResult:
    """Execute a plan until it completes or cannot continue. All plans run through this function.

    Args:
        cluster: The cluster to change.
        plan: The plan to execute.
        run: A new run ID, or the ID of a run to resume.
        progress: Receives progress updates.
        stop_listener: Listens for stop requests while the run is active.
        wait: Whether to wait for a missing approval, such as that of the finalization.
        run_packs: Whether to run the verification packs. They never block an abort or a rollback.
        hook: Passed to `Runner`.

    Raises:
        Refused: The plan could not be verified.
    """
    require_same_cluster(plan, cluster.config.cluster)
    approvals = of_type(cluster.journal.events(APPROVALS), Approved)
    if any(e.commit and e.digest == plan.digest for e in approvals) and cluster.templates:
        cluster.templates.keep_files()  # `pawl run` can resume the run of `pawl gitops apply`.
    aborting = bool(read_run_state(cluster.journal, run).aborted)
    plan = await verified_plan(cluster, plan, progress, aborting=aborting)
    if plan.origin is not None and not aborting:
        check_free(cluster.lock)
        # This plan also replaces an earlier attempt at the rollback.
        for earlier in {plan.origin.run, *cluster.journal.runs()[:1]} - {run, ""}:
            abort_upgrade_run(cluster, earlier, by="pawl")
    if run_packs and not aborting:
        packs.require_approved_faults(cluster, plan)
        await packs.require_pre_run_checks(cluster, run, progress.on_message)

    async def execute(runner: Runner, group: TaskGroup) -> RunEnded:
        earlier = read_run_state(cluster.journal, run)
        progress.on_start(plan, frozenset(earlier.done))
        if earlier.run:
            progress.on_resume(earlier)
        recorder = packs.OutcomeRecorder(cluster, run)
        for pack_runner in cluster.pack_runners if run_packs and not aborting else ():
            group.start_soon(pack_runner.repeat, recorder.record, cluster.clock.sleep)
        return await runner.run()

    result = await with_runner(
        cluster,
        plan,
        run,
        execute,
        progress=progress,
        stop_listener=stop_listener,
        hook=hook,
        wait=wait,
    )
    if result.ended is not None and result.ended.outcome in ENDED:
        own_plans.forget(cluster, plan)
    if run_packs and result.done:
        checks = await packs.run_checks(cluster, run, "after", progress.on_message)
        return RunResult(run=run, ended=result.ended, aborted=result.aborted, checks=checks)
    return result


async def with_runner(
    cluster: Cluster,
    plan: Plan,
    run: str,
    operation: Callable[[Runner, TaskGroup], Awaitable[RunEnded]],
    *,
    progress: Progress,
    stop_listener: StopListener,
    hook: EffectHook | None,
    wait: bool = True,
) -> RunResult:
    """Call `operation` with a runner for the plan, and report its result to `progress`.

    `operation` also receives a task group, whose tasks are canceled when it returns. If the stop
    listener cancels the operation, the result has no final event. See `execute_plan` for the other
    arguments.
    """
    stop = StopRequest()
    runner = Runner(
        executor=pawl.core.steps,
        ports=cluster,
        plan=plan,
        run=run,
        holder=holder_identity(),
        known_dead=known_dead,
        lock=cluster.lock,
        hook=hook,
        listener=progress,
        stop=stop,
        wait_for_approval=wait,
    )
    ended: RunEnded | None = None
    result: RunResult | None = None
    try:
        async with anyio.create_task_group() as group:
            group.start_soon(stop_listener, stop, group.cancel_scope)
            ended = await operation(runner, group)
            group.cancel_scope.cancel()
        aborted = bool(read_run_state(cluster.journal, run).aborted)
        result = RunResult(run=run, ended=ended, aborted=aborted)
    except BaseExceptionGroup as errors:
        raise first_exception(errors) from None
    finally:
        progress.on_end(result)
    return result


def abort_upgrade_run(cluster: Cluster, run: str, by: str) -> None:
    """Mark the upgrade run as aborted in the journal, which stops any process still running it."""
    close_run(cluster.journal, run, cluster.clock.now(), "The run was rolled back.", by)


async def run_with_prober(
    cluster: Cluster,
    plan: Plan,
    run: str,
    progress: Progress,
    execute: Callable[[], Awaitable[RunResult]],
    *,
    probe: bool = True,
) -> RunResult:
    """Run an upgrade by calling `execute`, while a background prober measures the cluster's
    availability from before the first step.

    The prober stops when the run finishes. If the run can be resumed, it only reads until
    the next `pawl run` adopts it. Before a new run, a newly started prober
    measures a baseline for `probes.baseline` seconds. A rollback skips the baseline and proceeds
    even if the prober fails to start.

    No prober is started if `probe` is false or another process holds the cluster's lock.
    """
    prober = cluster.prober
    if prober is None:
        return await execute()
    check_free(cluster.lock)
    # It was started manually or left by a resumable run, which a rollback ends.
    was_running = prober.runs() and not plan.is_rollback
    try:
        if probe:
            await _start_prober(cluster, prober, plan, run, progress)
        result = await (with_background_task(prober.keep, execute) if probe else execute())
    except Locked:
        raise  # the process that took the lock now uses the prober and will stop it
    except BaseException:
        prober.set_load(Load.PAUSED)
        state = read_run_state(cluster.journal, run)
        if state.outcome in ENDED or not (state.run or was_running):
            await stop_prober(cluster)
        raise
    await _stop_prober_unless_needed(cluster, run, progress)
    return result


async def _start_prober(
    cluster: Cluster, prober: Prober, plan: Plan, run: str, progress: Progress
) -> None:
    """Start the availability prober. If neither the prober nor the upgrade was running before, wait
    for the prober to measure a baseline."""
    new = not prober.runs()
    failure = None
    try:
        await prober.start()
        prober.set_load(Load.FULL)
    except PawlError as error:
        failure = error
    seconds = cluster.config.probes.baseline
    if plan.is_rollback:  # The prober must neither prevent nor delay a rollback.
        if failure:
            progress.on_message(f"continuing without the prober: {failure}")
    elif failure:
        raise PawlError(f"{failure}\nTo run without the prober, pass --no-probe") from failure
    elif new and seconds and not read_run_state(cluster.journal, run).run:
        progress.on_message(f"measuring the baseline for {seconds:g} s")
        await cluster.clock.sleep(seconds)


async def _stop_prober_unless_needed(cluster: Cluster, run: str, progress: Progress) -> None:
    """Stop the availability prober if the run has finished, is waiting for a maintenance window, or
    has changed nothing.

    Otherwise, suspend its writes, and report that it is still running.
    """
    if cluster.prober is None or not cluster.prober.runs():
        return
    view = read_run_state(cluster.journal, run)
    steps = cluster.journal.plan(view.plan, past=True).steps if view.plan else ()
    changed = any(view.step(s.id).attempts and not s.action.NON_DISRUPTIVE for s in steps)
    if view.outcome in (*ENDED, WAITING) or not changed:
        await stop_prober(cluster)
    else:
        cluster.prober.set_load(Load.PAUSED)
        progress.on_message(
            "the prober sends only reads until the run continues. To stop it: "
            "pawl verify probe stop"
        )


async def stop_prober(cluster: Cluster) -> None:
    """Stop the availability prober if it is running, even if the calling task has been canceled."""
    if cluster.prober is not None and cluster.prober.runs():
        with anyio.CancelScope(shield=True):
            await cluster.prober.stop()
