"""Run an approved plan, resume a paused run, or abort a run."""

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from pawl.app import operator_commands
from pawl.app.cluster import Cluster
from pawl.app.rollback import continue_rollback, roll_back_if_checks_failed
from pawl.app.runs.execution import (
    StopListener,
    execute_plan,
    execute_run,
    no_stop_listener,
    stop_prober,
)
from pawl.app.runs.monitoring import monitored, with_heartbeat
from pawl.app.runs.progress import SILENT, Progress, RunResult
from pawl.app.runs.requests import own_cancellation, record_request, requesting, wait_for_handover
from pawl.app.runs.selection import (
    plan_to_resume,
    require_same_cluster,
    require_unfinished,
    select_run,
)
from pawl.core.decision import approvals
from pawl.core.engine.concurrent import with_background_task
from pawl.core.engine.effects import EffectHook
from pawl.core.engine.run_journal import read_run_state
from pawl.core.engine.runner import TICK_SECONDS
from pawl.core.model.errors import ConfigError, JournalLost, PawlError
from pawl.core.model.events import RunEnded
from pawl.core.model.plan import Plan
from pawl.core.model.run_state import ENDED, WAITING, RunState
from pawl.core.ports.lock import check_free
from pawl.core.scheduling import scheduling

SCHEDULE_RELOAD_SECONDS = 2.0
"""Interval at which a run reloads the maintenance windows and change freezes."""


async def run(
    cluster: Cluster,
    reference: Plan | str = "",
    *,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    wait: bool = True,
    probe: bool = True,
    hook: EffectHook | None = None,
) -> RunResult:
    """Run an approved plan and return the result.

    If an earlier run of the plan stopped for any reason, it continues from the cluster's current
    state. Outside the maintenance windows in `policy.window`, no step starts and `RunResult.until`
    is the time at which to call this function again.

    Args:
        cluster: The cluster to upgrade.
        reference: A plan, a plan digest, a plan file or a run ID. Defaults to the unfinished run,
            or else to the latest approved plan.
        progress: Receives progress updates.
        stop_listener: Listens for stop requests while the run is active.
        wait: Whether to wait for a missing approval, such as that of the finalization.
        probe: Whether to measure the user impact with the prober.
        hook: Passed to `Runner`.

    Raises:
        Refused: The plan cannot be run. The error lists every reason.
    """
    if isinstance(reference, Plan):
        cluster.journal.save_plan(reference)
        reference = reference.digest
    plan, run_id = select_run(cluster.journal, reference, cluster.clock.now())
    return await _run(cluster, plan, run_id, progress, stop_listener, wait, probe, hook)


async def resume(
    cluster: Cluster,
    run: str = "",
    *,
    by: str,
    progress: Progress = SILENT,
    stop_listener: StopListener = no_stop_listener,
    probe: bool = True,
) -> RunResult:
    """Resume a paused or failed run (default: the latest), with its retry counts reset.

    Raises:
        Locked: Another pawl process is executing the run. That process resumes it instead.
    """
    run = require_unfinished(cluster.journal, run)
    plan = plan_to_resume(cluster.journal, read_run_state(cluster.journal, run))
    require_same_cluster(plan, cluster.config.cluster)
    operator_commands.resume(cluster, run, by=by)
    return await _run(cluster, plan, run, progress, stop_listener, True, probe, None)


async def _run(
    cluster: Cluster,
    plan: Plan,
    run: str,
    progress: Progress,
    stop_listener: StopListener,
    wait: bool,
    probe: bool,
    hook: EffectHook | None,
) -> RunResult:
    """Execute an upgrade run within its maintenance windows. If metric checks fail, take the action
    that `policy.metric_checks.on_fail` configures.

    A step that an earlier process left incomplete is finished first, even outside a window.
    """

    async def execute(progress: Progress) -> RunResult:
        steps = partial(
            execute_run,
            cluster,
            plan,
            run,
            progress=progress,
            stop_listener=stop_listener,
            probe=probe,
            wait=wait,
            hook=hook,
        )
        work = partial(
            with_background_task, partial(_reload_schedule_forever, cluster, progress), steps
        )
        # If another runner began the run and died, watching its Lease early speeds up the takeover.
        result = await (with_background_task(cluster.lease.watch, work) if view.run else work())
        if _has_missed_command(view, read_run_state(cluster.journal, run)):
            result = await work()
        result = await continue_rollback(
            cluster, plan, result, progress=progress, stop_listener=stop_listener, probe=probe
        )
        return await roll_back_if_checks_failed(
            cluster, result, progress=progress, stop_listener=stop_listener, probe=probe
        )

    require_same_cluster(plan, cluster.config.cluster)
    view = read_run_state(cluster.journal, run)
    if wait:
        record_request(cluster, plan.digest, view.epoch)
    await wait_for_handover(cluster, view)
    approval = partial(_wait_for_approval, cluster, plan, run, wait=wait)
    why = await with_heartbeat(cluster, progress, "waiting for plan approval", approval)
    if not view.run and (canceled := own_cancellation(cluster, plan.digest)):
        why = f"Plan {plan.digest[:12]} was canceled by {canceled.by}: {canceled.why}"
        progress.on_message(why)
        ended = RunEnded(at=cluster.clock.now(), run=run, outcome="aborted", why=why)
        return RunResult(run=run, ended=ended, aborted=True)
    if why:
        return RunResult(
            run=run, ended=RunEnded(at=cluster.clock.now(), run=run, outcome="paused", why=why)
        )
    _read_schedule(cluster)  # the wait for approval may have taken days
    view = read_run_state(cluster.journal, run)
    was_interrupted = (
        view.running and view.outcome != WAITING
    )  # a waiting run has no incomplete step
    is_finished = view.aborted or view.outcome in ENDED
    hold = None if was_interrupted or is_finished else _schedule_hold(cluster, plan, view)
    if hold is not None:
        progress.on_message(f"waiting: {hold.why}")
        now, epoch = cluster.clock.now(), view.epoch
        ended = RunEnded(at=now, run=run, epoch=epoch, outcome=WAITING, why=hold.why)
        if view.run:
            _record_window_wait(cluster, view, ended)
        if not wait:
            record_request(cluster, plan.digest, epoch, "scheduled")
        return RunResult(run=run, ended=ended, until=hold.until)
    result = await with_heartbeat(cluster, progress, "preparing the run", execute)
    if result.ended is not None and result.ended.outcome == WAITING:
        hold = _schedule_hold(cluster, plan, read_run_state(cluster.journal, run))
        # If there is no hold, the window has opened in the meantime.
        return replace(result, until=hold.until if hold else cluster.clock.now())
    return result


def _has_missed_command(before: RunState, after: RunState) -> bool:
    """Return whether an operator aborted or resumed a run when it had already decided to stop.

    No other process carries out that command, because this one still appeared to be running.
    """
    if after.aborted:
        return after.outcome in ("paused", WAITING)
    return after.outcome == "paused" and after.resumes > before.resumes and not after.paused


async def _reload_schedule_forever(cluster: Cluster, progress: Progress) -> None:
    """Reload the maintenance windows and change freezes periodically until canceled.

    The engine checks them on every tick, so a freeze that is added during a run also stops it.
    """
    last_error = None
    while True:
        await cluster.clock.sleep(SCHEDULE_RELOAD_SECONDS)
        error = _read_schedule(cluster)
        if error and error != last_error:
            progress.on_message(
                f"using the previous windows and freezes until this is fixed: {error}"
            )
        last_error = error


def _read_schedule(cluster: Cluster) -> str | None:
    """Reload the maintenance windows and change freezes; return the error message or None."""
    try:
        cluster.read_schedule()
    except ConfigError as error:
        return str(error)
    return None


async def _wait_for_approval(
    cluster: Cluster, plan: Plan, run: str, progress: Progress, *, wait: bool
) -> str | None:
    """Return None if the plan is approved, or else a message about the missing approval.

    With `wait`, block until the plan is approved or canceled. No run exists before that, so pawl
    takes no locks, sends no queries and does not start the prober.
    """

    def missing() -> str | None:
        view = read_run_state(cluster.journal, run)
        if view.run or own_cancellation(cluster, plan.digest):
            return None
        return approvals.plan_blocker(plan, view, cluster.config.policy)

    why, last_reported = missing(), ""
    hint = "\nPress Ctrl-C to stop waiting; nothing has started yet." if wait else ""
    while why:
        if why != last_reported:
            progress.on_message(f"waiting: {why}{hint}")
            last_reported = why
        if not wait:
            break
        await cluster.clock.sleep(TICK_SECONDS)
        try:
            why = missing()
        except JournalLost as error:  # keep polling, since the journal may become reachable again
            why = str(error)
    return why


def _schedule_hold(cluster: Cluster, plan: Plan, view: RunState) -> scheduling.ScheduleDelay | None:
    return scheduling.run_delay(plan, view, cluster.clock.now(), cluster.config.policy.schedule)


def _record_window_wait(cluster: Cluster, view: RunState, ended: RunEnded) -> None:
    """Record that a resumed or interrupted run is waiting for its maintenance window."""
    if view.outcome not in ("", "interrupted") or view.paused:
        return
    with suppress(PawlError):  # another process has taken the lock
        cluster.lock.acquire()
        try:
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
    stop_listener: StopListener = no_stop_listener,
) -> RunResult:
    """Abort a run and revert its temporary changes: cordons, taints and load balancer drains.

    Raises:
        Locked: Another pawl process is executing the run. That process aborts it instead.
    """
    run = require_unfinished(cluster.journal, run)
    view = read_run_state(cluster.journal, run)
    plan = cluster.journal.plan(view.plan, past=True)
    require_same_cluster(plan, cluster.config.cluster)
    operator_commands.abort(cluster, run, why=why, by=by)
    await wait_for_handover(cluster, view)
    check_free(cluster.lock)  # if locked, the lock holder stops the run and its prober

    async def execute(progress: Progress) -> RunResult:
        try:
            return await execute_plan(
                cluster, plan, run, progress=progress, stop_listener=stop_listener, wait=False
            )
        finally:
            await stop_prober(cluster)

    with requesting(cluster, plan.digest, run):
        return await monitored(cluster, run, progress, execute)
