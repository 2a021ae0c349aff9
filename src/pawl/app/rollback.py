"""Go back: find the nearest way that is open for a run, and take it."""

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
"""Who orders a way back that no person has asked for."""


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """The way back of a run that was asked for, and the others that are open."""

    run: str
    taken: Taken
    others: tuple[Way, ...]


async def find_back(cluster: Cluster, run: str = "", to_step: str = "") -> Found:
    """Return how a run (default: the newest) goes back to `to_step` (default: before its newest
    part). A plan for it is kept in the journal; nothing is changed.

    Raises `Refused` when the run is under way, when that way is closed (the reasons name those that
    are open), and when no run is named and the newest is a way back itself.
    """
    journal = cluster.journal
    run_id = latest(journal, run)
    view = view_of(journal, run_id)
    if journal.plan(view.plan).goes_back and not run:
        raise Refused([_gone_back(run_id, view.outcome)])
    check_free(cluster.lock)
    found = await ways_back(cluster, run_id)
    try:
        taken = await take(found, cluster, to_step)
    except Refused as closed:
        raise Refused([*closed.reasons, *found.lost, *offered(found.ways, run_id)]) from None
    if taken.plan is not None:
        journal.save_plan(taken.plan)
    others = tuple(w for w in found.ways if w.kept != taken.way.kept)
    return Found(run=run_id, taken=taken, others=others)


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
    """End `run`, approve its rollback plan as `by`, run that plan, and return the result.

    `back` must come directly from `find_back`, never from the journal: it is not verified again.
    """
    _end_forward(cluster, run, by)
    own_plans.remember(cluster, back)
    approve(cluster, back, by=by)
    new = f"{new_run(back, cluster.clock.now())}-back"

    async def execute(progress: Progress) -> Result:
        go = partial(drive, cluster, back, new, progress=progress, orders=orders)
        return await measured(cluster, back, new, progress, go, probe=probe)

    return await monitored(cluster, new, progress, execute)


async def after_gates(
    cluster: Cluster, result: Result, *, progress: Progress = SILENT, orders: Orders = no_orders
) -> Result:
    """Take the nodes back by themselves, where a gate has paused the run and
    `policy.gates.on_fail: roll-back-nodes` orders it; return the result with that run in it."""
    view = view_of(cluster.journal, result.run)
    ordered = cluster.config.policy.gates.on_fail == "roll-back-nodes"
    if not ordered or view.paused_by != "gates" or view.gates is None or not view.gates.failed:
        return result  # what cannot be told, or not be read, is no reason to go back
    try:
        back = await nodes_back(await ways_back(cluster, result.run), cluster)
    except Refused as refused:
        progress.says(f"the nodes do not go back by themselves: {refused}")
        return result
    cluster.journal.save_plan(back)
    progress.says(f"the nodes go back by themselves, as {BY_GATES} says")
    went = await go_back(
        cluster, result.run, back, by=BY_GATES, progress=progress, orders=orders, probe=False
    )
    return msgspec.structs.replace(result, back=went)


def offered(ways: tuple[Way, ...], run: str) -> list[str]:
    """Return a sentence for each way that is open, with the command that shows it."""
    return [
        f"open: pawl rollback {run}{f' --to-step {way.kept}' if way.kept else ''}   "
        f"({way.exit.name}: {way.exit.how})"
        for way in ways
    ]


def _gone_back(run: str, outcome: str) -> str:
    """Return why a run that is itself a rollback is not rolled back."""
    if outcome in ENDED:
        return (
            f"the newest run, {run}, is a way back already, and {outcome}. To go forward again, "
            "make a new plan; to take back an older run, name it (`pawl runs`)."
        )
    return (
        f"the newest run, {run}, is a way back already, and is not finished: go on with it, "
        f"pawl resume {run}, or name the run that you mean (`pawl runs`)."
    )


def _end_forward(cluster: Cluster, run: str, by: str) -> None:
    """Write down that the way there is over: a pawl that still runs it reads this and ends."""
    view = view_of(cluster.journal, run)
    if view.outcome in ENDED:
        return
    why = "It is rolled back."
    now, epoch = cluster.clock.now(), view.epoch
    cluster.journal.append(Aborted(at=now, run=run, epoch=epoch, why=why, by=by))
    cluster.journal.append(expired_approvals(view.plan, now))
    cluster.journal.append(RunEnded(at=now, run=run, epoch=epoch, outcome="aborted", why=why))
