"""Find the nearest available rollback path for a run and execute it."""

from __future__ import annotations

from functools import partial

import msgspec

from pawl.app import own_plans
from pawl.app.cluster import Cluster
from pawl.app.drive import Orders, drive, measured, no_orders
from pawl.app.monitoring import monitored
from pawl.app.orders import approve
from pawl.app.progress import SILENT, Progress, Result
from pawl.app.selection import latest, new_run
from pawl.app.ways_back import Taken, nodes_back, take, ways_back
from pawl.engine.run_journal import expired_approvals, view_of
from pawl.model.errors import Refused
from pawl.model.events import Aborted, RunEnded
from pawl.model.plan import Plan
from pawl.planning.ways_back.ways import Way
from pawl.ports.lock import check_free
from pawl.rules.run_view import ENDED

BY_GATES = "policy.gates.on_fail"
"""The name recorded as the approver of an automatic rollback."""


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """The rollback path selected for a run, and the other available paths."""

    run: str
    taken: Taken
    others: tuple[Way, ...]


async def find_back(cluster: Cluster, run: str = "", to_step: str = "") -> Found:
    """Select a rollback path for a run and save its plan in the journal, without running it.

    Args:
        cluster: The cluster to roll back.
        run: The ID of the run. Defaults to the latest run.
        to_step: The step to roll back to. By default, the run's latest phase is rolled back.

    Raises:
        Refused: The run is in progress, the requested path is unavailable (the error lists the
            available ones), or no run was specified and the latest run is itself a rollback.
    """
    journal = cluster.journal
    run_id = latest(journal, run)
    view = view_of(journal, run_id)
    if journal.plan(view.plan).goes_back and not run:
        raise Refused([_gone_back(run_id, view.outcome)])
    check_free(cluster.lock)
    found = await ways_back(cluster, run_id)
    try:
        selected = await take(found, cluster, to_step)
    except Refused as refused:
        raise Refused([*refused.reasons, *found.lost, *offered(found.ways, run_id)]) from None
    if selected.plan is not None:
        journal.save_plan(selected.plan)
    alternatives = tuple(w for w in found.ways if w.kept != selected.way.kept)
    return Found(run=run_id, taken=selected, others=alternatives)


async def go_back(
    cluster: Cluster,
    run: str,
    back: Plan,
    *,
    by: str,
    progress: Progress = SILENT,
    orders: Orders = no_orders,
    probe: bool = True,
) -> Result:
    """Abort `run`, approve its rollback plan as `by`, execute that plan, and return the result.

    `back` must come directly from `find_back`, never from the journal: it is not verified again.
    """
    _end_forward(cluster, run, by)
    own_plans.remember(cluster, back)
    approve(cluster, back, by=by)
    rollback_run = f"{new_run(back, cluster.clock.now())}-back"

    async def execute(progress: Progress) -> Result:
        go = partial(drive, cluster, back, rollback_run, progress=progress, orders=orders)
        return await measured(cluster, back, rollback_run, progress, go, probe=probe)

    return await monitored(cluster, rollback_run, progress, execute)


async def after_gates(
    cluster: Cluster, result: Result, *, progress: Progress = SILENT, orders: Orders = no_orders
) -> Result:
    """Roll back the nodes automatically if failed metric checks paused the run.

    This requires `policy.gates.on_fail: roll-back-nodes`. Returns the run's result, with the result
    of the rollback attached if there was one.
    """
    view = view_of(cluster.journal, result.run)
    is_enabled = cluster.config.policy.gates.on_fail == "roll-back-nodes"
    if not is_enabled or view.paused_by != "gates" or view.gates is None or not view.gates.failed:
        return result  # inconclusive or unavailable metrics do not trigger a rollback
    try:
        rollback_plan = await nodes_back(await ways_back(cluster, result.run), cluster)
    except Refused as refused:
        progress.says(f"cannot roll back the nodes automatically: {refused}")
        return result
    cluster.journal.save_plan(rollback_plan)
    progress.says(f"rolling back the nodes automatically, as configured in {BY_GATES}")
    rollback_result = await go_back(
        cluster,
        result.run,
        rollback_plan,
        by=BY_GATES,
        progress=progress,
        orders=orders,
        probe=False,
    )
    return msgspec.structs.replace(result, back=rollback_result)


def offered(ways: tuple[Way, ...], run: str) -> list[str]:
    """Return one line per available rollback path, including the command that selects it."""
    return [
        f"available: pawl rollback {run}{f' --to-step {way.kept}' if way.kept else ''}   "
        f"({way.exit.name}: {way.exit.how})"
        for way in ways
    ]


def _gone_back(run: str, outcome: str) -> str:
    """Return the error message for an attempt to roll back a run that is itself a rollback."""
    if outcome in ENDED:
        return (
            f"the latest run, {run}, is already a rollback ({outcome}). To upgrade again, create "
            "a new plan. To roll back an older run, specify its ID (see `pawl runs`)."
        )
    return (
        f"the latest run, {run}, is already a rollback and has not finished. Continue it with "
        f"pawl resume {run}, or specify another run (see `pawl runs`)."
    )


def _end_forward(cluster: Cluster, run: str, by: str) -> None:
    """Mark the upgrade run as aborted in the journal, which stops any process still running it."""
    view = view_of(cluster.journal, run)
    if view.outcome in ENDED:
        return
    why = "The run was rolled back."
    now, epoch = cluster.clock.now(), view.epoch
    cluster.journal.append(Aborted(at=now, run=run, epoch=epoch, why=why, by=by))
    cluster.journal.append(expired_approvals(view.plan, now))
    cluster.journal.append(RunEnded(at=now, run=run, epoch=epoch, outcome="aborted", why=why))
