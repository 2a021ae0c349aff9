"""The gate: the last check before every destructive action (docs/explanation/safety.md).

    async with gate.destructive(ctx, "reboot", host, conditions) as permit:
        await ctx.ports.hosts.reboot(host, boot_id, permit.epoch)

The gate extends a guarded effect (`pawl.core.engine.effects`). After the intent is journaled, it
checks the action's conditions, the cluster's identity and the Lease. Slow work belongs before the
gate, and the block contains only the action.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass

import anyio

from pawl.core.engine.context import Context, Interrupted
from pawl.core.engine.fence import Fence
from pawl.core.model.conditions import Holds, Unknown, Verdict, Violated
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.ports.groups import Gate
from pawl.core.rules.drift import same_cluster

Check = Callable[[], Awaitable[Verdict]]
"""Reads the current data for one condition. If it raises `Unreachable`, the result is unknown."""

MAX_CHECK_SECONDS = 5.0
"""If an action's checks take longer, their first results are outdated, and the gate repeats them.
The next pass may take twice as long as the last one, so a slow cluster still makes progress."""
RETRY_SECONDS = 2.0


@dataclass(frozen=True)
class Permit:
    """The values with which a host rejects a late command.

    Attributes:
        epoch: The fencing token.
        uptime: The host's uptime in seconds before the last check, or None for no time limit.
    """

    epoch: int
    uptime: float | None


@asynccontextmanager
async def destructive(
    ctx: Context,
    name: str,
    target: str,
    conditions: Sequence[Check],
    *,
    on_host: bool = True,
    timed_by: str = "",
) -> AsyncIterator[Permit]:
    """Run the block only if every condition holds. See `require` for the errors.

    Args:
        name: The effect's name in the journal, such as "stop".
        target: The affected object.
        conditions: The checks, with the most time-sensitive one last.
        on_host: Whether a host checks the fencing token. Otherwise, the Lease is checked last.
        timed_by: The host that rejects the command if the last check is too old, if any.
    """
    if (host := ctx.state.host(target)) and not host.ssh:
        on_host = False
    async with ctx.effect(name, target, on_host=on_host) as epoch:
        for _ in _passes():
            if isinstance(_same_cluster(ctx), Unknown):
                await ctx.observe_all()
            await require(ctx, *conditions[:-1])
            uptime = await ctx.ports.hosts.uptime(timed_by) if timed_by else None
            await require(ctx, *conditions[-1:])
            enforce(ctx, _same_cluster(ctx))
            if not on_host:
                await ctx.fence.check(on_host=False)
        yield Permit(epoch, uptime)


async def permit_restore(fence: Fence, hosts: Sequence[str], conditions: Sequence[Check]) -> None:
    """Check the conditions of one command of an etcd restore, which has no plan or journal. The
    API may be down, so each of the `hosts` must accept the fencing token.

    Raises:
        StepFailed: A condition does not hold.
        Unreachable: A host does not respond.
        Fenced: Another pawl process has taken over.
    """
    for _ in _passes():
        for check in conditions:
            if not isinstance(verdict := await check(), Holds):
                raise StepFailed(verdict.reason)
        for error in await fence.claim(hosts):
            raise error


def _passes() -> Iterator[None]:
    """Yield once for each pass over an action's checks (see `MAX_CHECK_SECONDS`)."""
    limit = MAX_CHECK_SECONDS
    while True:
        began = anyio.current_time()
        yield
        if (seconds := anyio.current_time() - began) <= limit:
            return
        limit = 2 * seconds


@asynccontextmanager
async def deferred(action: AbstractAsyncContextManager[object]) -> AsyncIterator[Gate]:
    """Yield the function with which a driver enters a `destructive` action after its preparation.
    The action lasts until the end of the block."""
    async with AsyncExitStack() as stack:
        yield lambda: stack.enter_async_context(action)


async def require(ctx: Context, *conditions: Check) -> None:
    """Check conditions in order. Steps also call this to refuse before they begin disruptive work.

    Raises:
        Temporary: A condition is unknown, or is violated and may hold again soon.
        Interrupted: A condition needs an operator, and the run was paused.
        StepFailed: A condition is violated permanently.
    """
    for check in conditions:
        try:
            verdict = await check()
        except Unreachable as error:
            verdict = Unknown(str(error))
        enforce(ctx, verdict)


def enforce(ctx: Context, verdict: Verdict) -> None:
    """Raise one of the errors of `require` unless the condition holds."""
    match verdict:
        case Holds():
            return
        case Violated(reason, "pause"):
            if not ctx.view().paused:
                ctx.pause(reason, by="pawl")
            raise Interrupted(reason)
        case Violated(reason, "fail"):
            raise StepFailed(reason)
    raise Temporary(verdict.reason, RETRY_SECONDS)


def _same_cluster(ctx: Context) -> Verdict:
    return same_cluster(ctx.plan.source, ctx.state, may_be_restored=bool(ctx.view().aborted))
