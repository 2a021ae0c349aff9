"""Gives a test the `Context` of a running step, so that it can check one safety rule at a time."""

import asyncio
import copy
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import reduce
from types import SimpleNamespace
from typing import Any

import anyio
from msgspec.structs import replace

import pawl.core.steps
from pawl.core.engine.context import Context
from pawl.core.model.actions.action import Action
from pawl.core.model.conditions import Violated
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Finding
from pawl.core.model.plan import Target
from pawl.simulator.cluster import SimCluster
from support.sim.harness import build_plan, run_plan

Edit = Callable[[ClusterState], ClusterState]
PATCH = Target(kubernetes="1.36.1")


@asynccontextmanager
async def step_context(
    cluster: SimCluster | None = None, target: Target = PATCH
) -> AsyncIterator[Context]:
    """Start a simulated run, and yield the context of its first step instead of performing it.

    The context has its own `ports`, so a test can replace them without affecting the control loop.
    """
    cluster = cluster or SimCluster(elections=None, workloads=False)
    started: asyncio.Future[Context] = asyncio.Future()

    async def perform(_: Action, ctx: Context) -> None:
        started.set_result(ctx)
        await asyncio.Future()

    executor: Any = SimpleNamespace(**vars(pawl.core.steps) | {"perform": perform})
    plan, scope = build_plan(cluster, target), anyio.CancelScope()

    async def run_until_canceled() -> None:
        with scope:
            await run_plan(cluster, plan, executor=executor)

    run = asyncio.create_task(run_until_canceled())
    await asyncio.wait((run, started), return_when=asyncio.FIRST_COMPLETED)
    assert started.done(), run.exception() or cluster.journal.entries[-1]
    ctx = started.result()
    ctx.ports = copy.copy(ctx.ports)
    try:
        yield ctx
    finally:
        scope.cancel()
        await run


def use(ctx: Context, **ports: object) -> None:
    """Replace ports of the context, such as `kube`."""
    vars(ctx.ports).update(ports)


def returning(*results: object) -> Callable[..., Any]:
    """Return an async method that gives the results in turn, and then repeats the last one. A
    result that is an exception is raised."""
    remaining = list(results)

    async def method(*_: object, **__: object) -> object:
        result = remaining.pop(0) if len(remaining) > 1 else remaining[0]
        if isinstance(result, Exception):
            raise result
        return result

    return method


def show(ctx: Context, *states: ClusterState) -> None:
    """Make the first state the current one, and return the states from the next observations."""
    ctx.state, read = states[0], returning(*states)
    use(ctx, observer=SimpleNamespace(observe=read, refresh=read))


def edit(function: Callable[..., ClusterState], *names: object, **changes: object) -> Edit:
    """Bind all arguments of a function of `edits`, or of `replace`, except for the state."""
    return lambda state: function(state, *names, **changes)


def edited(state: ClusterState, *changes: Edit) -> ClusterState:
    return reduce(lambda result, change: change(result), changes, state)


def lose_members(state: ClusterState, *hosts: str) -> ClusterState:
    """Return what pawl observes without SSH after these etcd members have exited."""
    running = [m for m in state.members if m.host not in hosts and m.version]
    versions = dict.fromkeys(("version", "cluster_version", "storage_version"))
    evidence = {"endpoint": "closed", "is_connected": False if running else None}
    for host in hosts:
        if edits.is_leader(state, host):
            state = edits.move_leader(state, host)
        state = edits.member(state, host, healthy=False, leader=False, **versions, **evidence)
    if 2 * len(running) <= len(state.members):
        state = replace(state, members=tuple(replace(m, healthy=False) for m in state.members))
    return state


def waive(ctx: Context, found: Finding) -> None:
    ctx.plan = replace(ctx.plan, findings=(*ctx.plan.findings, replace(found, waived="tested")))


def perform_as(ctx: Context, action: Any, *, is_last: bool = False) -> None:
    """Give the context's step another action, and optionally make it the plan's last step."""
    ctx.step = replace(ctx.step, action=action)
    if is_last:
        ctx.plan = replace(ctx.plan, steps=(*ctx.plan.steps, ctx.step))


def outcome(verdict: object) -> str:
    """Return "holds", "unknown", or the response to a violation: "retry", "pause" or "fail"."""
    return verdict.response if isinstance(verdict, Violated) else type(verdict).__name__.lower()
