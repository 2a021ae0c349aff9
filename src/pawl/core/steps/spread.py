"""Spread the replicas that the drains have gathered on fewer nodes or in fewer zones.

Each round moves one pod of some workloads, and only of those whose pods are all Ready. The
scheduler chooses the node. A workload that cannot be spread is reported, and never fails the run.
"""

from datetime import UTC, datetime
from functools import partial

from pawl.core.drain.execution.drain import evict
from pawl.core.drain.execution.drain_messages import format_readiness
from pawl.core.drain.planning.spread import SpreadMove, next_moves, shortfalls
from pawl.core.engine import gate
from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Context
from pawl.core.model.actions.spread import LOST_SPREAD, SpreadReplicas
from pawl.core.model.conditions import HOLDS, Unknown, Verdict
from pawl.core.model.plural import abbreviate, counted
from pawl.core.model.text import single_line
from pawl.core.ports.pod import Pod
from pawl.core.steps.applications import wait_for_applications
from pawl.core.steps.executors import performs

POLL_SECONDS = 1.0
RESTARTED = "restarted "
"""The prefix of the milestone of a Deployment that this step restarts."""


@performs(SpreadReplicas)
async def spread_replicas(action: SpreadReplicas, ctx: Context) -> str:
    """Move pods until each workload is spread as before, or has a recorded reason why it is not."""
    attempted: dict[str, int] = {}
    has_stalled = False
    await _wait_for_rollouts(ctx, action)
    while True:
        ctx.safe_point()
        await wait_for_applications(ctx)
        facts = await ctx.workloads()
        if facts.gaps:
            for spread in action.before:
                _give_up(ctx, spread.workload, f"{facts.gaps[0].source} could not be read")
            break
        missing = shortfalls(facts, action.before)
        for workload, shortfall in missing.items():
            if has_stalled:
                _give_up(ctx, workload, "another moved pod did not become Ready")
            elif shortfall >= attempted.get(workload, shortfall + 1):
                _give_up(ctx, workload, "the scheduler did not choose another node or zone")
        pending = missing.keys() - ctx.milestones(LOST_SPREAD).keys()
        before = [spread for spread in action.before if spread.workload in pending]
        moves = []
        for key, move in (
            next_moves(facts, before, ctx.timeouts.eviction) if before else {}
        ).items():
            if isinstance(move, SpreadMove):
                moves.append(move)
            else:
                _give_up(ctx, key, move)
        if not moves:
            break
        # As in a drain, a workload moves before its clients.
        tier = min(move.tier for move in moves)
        moves = [move for move in moves if move.tier == tier][: ctx.drains.throttle.cap]
        attempted = {move.pod.owner: missing[move.pod.owner] for move in moves}
        has_stalled = not all(await gather(partial(_move, ctx), moves))
        await ctx.sleep(max(POLL_SECONDS, ctx.drains.pace.settle))
    moved = f"{counted(ctx.pods_moved(), 'pod', 'were')} moved"
    if lost := sorted(ctx.milestones(LOST_SPREAD)):
        return f"{moved}. Less spread than before: {abbreviate(lost)}."
    return f"the replicas are spread as before; {moved}."


async def _wait_for_rollouts(ctx: Context, action: SpreadReplicas) -> None:
    """Give a rolling restart that an earlier attempt of this step began the time to complete."""

    async def blocker() -> str | None:
        ctx.safe_point()
        for spread in action.before:
            if ctx.has_reached(RESTARTED + spread.workload):
                status = await ctx.ports.kube.replica_status(spread.workload)
                if status.rolling:
                    return f"waiting for {spread.workload}: {format_readiness(status)}"
        return None

    await ctx.poll(blocker, ctx.timeouts.eviction, POLL_SECONDS)


def _give_up(ctx: Context, workload: str, why: str) -> None:
    if not ctx.has_reached(LOST_SPREAD + workload):
        ctx.reach(LOST_SPREAD + workload, single_line(why).rstrip("."))


async def _move(ctx: Context, move: SpreadMove) -> bool:
    """Move one pod. Return False if its replacement did not become Ready in time."""
    workload = move.pod.owner
    if denial := await _request_move(ctx, move):
        _give_up(ctx, workload, denial)
        return True
    leaving = move.ready if move.restarts else {move.pod.uid}

    async def blocker() -> str | None:
        ctx.safe_point()
        status = await ctx.ports.kube.replica_status(workload)
        expected = min(len(move.ready), status.desired) if status.has_scale else len(move.ready)
        if status.ready_uids.isdisjoint(leaving) and status.ready >= expected:
            return None
        return f"waiting for the moved pod of {workload}: {format_readiness(status)}"

    if reason := await ctx.poll(blocker, ctx.timeouts.eviction, POLL_SECONDS):
        _give_up(ctx, workload, f"pawl stopped {reason}")
    return not reason


async def _request_move(ctx: Context, move: SpreadMove) -> str | None:
    """Evict the pod or restart its Deployment. Return the API server's denial, or None."""
    pod, kube = move.pod, ctx.ports.kube

    async def is_unchanged() -> Verdict:
        if move.ready <= (await kube.replica_status(pod.owner)).ready_uids:
            return HOLDS
        return Unknown(f"the pods of {pod.owner} have changed.")

    if move.restarts:
        ctx.reach(RESTARTED + pod.owner)
        at = datetime.fromtimestamp(ctx.ports.clock.now(), UTC).isoformat()
        async with gate.destructive(ctx, "restart", pod.owner, [is_unchanged], on_host=False):
            return await kube.restart(pod.owner, at)
    evicted = Pod(namespace=pod.namespace, name=pod.name, uid=pod.uid, node=pod.node)
    ((_, result),) = await evict(ctx, [evicted], is_unchanged)
    return None if result.ok else f"the API server denied an eviction: {result.why}"
