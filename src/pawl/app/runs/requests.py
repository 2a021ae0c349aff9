"""Record in the journal which process is about to run a plan, and find that process again.

A run exists only once its process holds the cluster. Before that, the process can wait days for an
approval or a maintenance window, and only its request shows that the plan will start.
"""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pawl.app.runs.launch import has_live_runner, launch_output
from pawl.core.decision.cluster_status import Runner
from pawl.core.engine.identity import holder_identity, is_alive_locally, known_dead
from pawl.core.engine.run_journal import APPROVALS, read_run_state
from pawl.core.model.errors import Busy, JournalLost, PawlError
from pawl.core.model.events import PlanCanceled, RequestState, StartRequested
from pawl.core.model.plan_history import PlanHistory
from pawl.core.model.run_state import WAITING, RunState
lazy from pawl.app.cluster import Cluster

HANDOVER_SECONDS = 30.0
"""The longest wait for the exit of a process that has stopped its run."""


def record_request(
    cluster: Cluster,
    digest: str,
    epoch: int,
    state: RequestState = "waiting",
    *,
    holder: str = "",
    by: str = "",
    error: str = "",
) -> None:
    """Record that a process, by default this one, wants to run a plan. A repeated request is not
    recorded, because a job may ask every minute. See `StartRequested` for the arguments."""
    holder = holder or holder_identity()
    for earlier in PlanHistory(cluster.journal.events(APPROVALS)).open_requests(digest, epoch):
        if earlier.state == state and (earlier.holder == holder or state == "scheduled"):
            return
    request = StartRequested(
        at=cluster.clock.now(),
        run=APPROVALS,
        digest=digest,
        holder=holder,
        after_epoch=epoch,
        state=state,
        by=by,
        error=error,
    )
    cluster.journal.append(request)


@contextmanager
def requesting(cluster: Cluster, digest: str, run: str) -> Iterator[None]:
    """Record that this process is about to execute a run, and the error that prevents its start."""
    epoch = read_run_state(cluster.journal, run).epoch
    record_request(cluster, digest, epoch)
    try:
        yield
    except Busy, JournalLost:  # Another process has the cluster, or nothing can be recorded.
        raise
    except PawlError as error:
        with suppress(JournalLost):
            record_request(cluster, digest, epoch, "failed", error=str(error))
        raise


def own_cancellation(cluster: Cluster, digest: str) -> PlanCanceled | None:
    """Return the cancellation of a plan that this process was waiting to start, if any."""
    history, holder = PlanHistory(cluster.journal.events(APPROVALS)), holder_identity()
    has_waited = any(request.holder == holder for request in history.open_requests(digest, 0))
    return history.canceled.get(digest) if has_waited else None


async def wait_for_handover(cluster: Cluster, view: RunState) -> None:
    """Wait for the exit of the process that has just stopped a run. It no longer reads commands,
    but it still holds the lock and controls the prober for a few seconds."""
    if view.stopped_as in ("", WAITING) or view.operator == holder_identity():
        return
    deadline = cluster.clock.now() + HANDOVER_SECONDS
    while is_alive_locally(view.operator) and cluster.clock.now() < deadline:
        await cluster.clock.sleep(0.2)


def find_runner(cluster: Cluster, history: PlanHistory, digest: str, view: RunState) -> Runner:
    """Return the process that is responsible for a plan. `view` is the state of the plan's run.

    Without a shared database, a process on another machine counts as exited.
    """
    requests, is_shared = history.open_requests(digest, view.epoch), bool(cluster.config.store)
    waiting = [r.holder for r in requests if r.state == "waiting" and not known_dead(r.holder)]
    alive = [holder for holder in waiting if is_alive_locally(holder)]
    if view.run and has_live_runner(cluster.lock, view.run):
        # A process takes the lock before it journals its start.
        if not view.stopped_as and not (alive and cluster.lock.read().holder in alive):
            return Runner(presence="executing")
        if view.outcome == "done" and not view.verdict:
            return Runner(presence="executing")
        if view.stopped_as == WAITING and view.waits:
            return Runner(presence="waiting")
    if view.outcome == "done" and not view.verdict and known_dead(view.operator):
        return Runner(error="Its process exited during the final checks.")
    if alive:
        return Runner(presence="waiting")
    if requests and (last := requests[-1]).state == "failed":
        return Runner(error=last.error)
    if requests and last.by and known_dead(last.holder):
        return Runner(error=launch_output(Path(cluster.config.state)))
    is_scheduled = any(request.state == "scheduled" for request in requests)
    awaits_job = view.outcome == WAITING and (is_shared or not view.waits)
    if is_scheduled or awaits_job or (waiting and is_shared):
        return Runner(presence="expected")
    return Runner()
