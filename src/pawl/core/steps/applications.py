"""The application health check of soaks, points of no return, drains and the final verification."""

from collections.abc import Sequence
from math import inf
from typing import NoReturn

from pawl.core.decision.cluster_status import accept_command
from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.engine.context import Context, Interrupted
from pawl.core.model.events import RegressionsFound
from pawl.core.model.outages import Regression
from pawl.core.model.plural import abbreviate
from pawl.core.model.run_state import APPLICATION_HEALTH

POLL_SECONDS = 1.0
RECOVERY_SECONDS = 360.0
"""The longest wait for a repaired application: the maximum CrashLoopBackOff, plus a minute."""
MAX_DESCRIBED = 10
"""The number of regressions that a pause describes. The journal lists all of them."""


def regression_blocker(ctx: Context, *, since: float = inf) -> str | None:
    """Return the worst application regression, or None.

    A rollback may be the repair, so a regression blocks only its drains. Nothing blocks an abort.
    See `ApplicationMonitor.regressions` for `since`.

    Raises:
        Interrupted: A regression is lasting, and the run was paused.
    """
    if ctx.view().aborted or (ctx.plan.is_rollback and not ctx.step.action.node):
        return None
    found = ctx.applications.regressions(since=since)
    if found and found[0].is_lasting:
        pause_for(ctx, found)
    return found[0].problem if found else None


async def wait_for_applications(ctx: Context, *, outages_only: bool = False) -> bool:
    """Wait until the applications are back at their baseline, and return whether that took time.

    With `outages_only`, do not wait for a workload that has recently lost only some replicas.

    Raises:
        Interrupted: The run was stopped, or it was paused because of a lasting regression.
    """
    since, has_waited = -inf if outages_only else ctx.now() + POLL_SECONDS, False
    while reason := regression_blocker(ctx, since=since):
        ctx.safe_point()
        ctx.waiting(reason)
        await ctx.sleep(POLL_SECONDS)
        has_waited = True
    return has_waited


async def application_outages(drain: PendingDrain) -> list[Regression]:
    """Return the regressions that delay a drain. A recent loss of only some replicas does not."""
    node = drain.ctx.state.node(drain.node)
    if node is not None and not node.ready:
        return []  # The failed node may be the cause.
    return drain.ctx.applications.regressions(since=-inf)


async def wait_for_recovery(ctx: Context) -> bool:
    """Give the applications that are down time to recover, so that the verdict is not premature.

    This never pauses or fails the run. Returns whether there was a wait.
    """

    async def blocker() -> str | None:
        ctx.safe_point()
        down = ctx.applications.unrecovered()
        return f"all changes are complete; waiting for {abbreviate(down)}." if down else None

    if not ctx.applications.unrecovered():
        return False
    seconds = min(RECOVERY_SECONDS, ctx.ports.config.policy.recovery_timeout)
    await ctx.poll(blocker, seconds, POLL_SECONDS)
    return True


def pause_for(
    ctx: Context, regressions: Sequence[Regression], *, before_drain: bool = False
) -> NoReturn:
    """Pause the run with regressions that the operator can accept, and raise `Interrupted`.
    With `before_drain`, they are problems that a drain would cause, so no step is blamed."""
    ctx.safe_point()  # Keep the reason of an earlier pause.
    ctx.record(RegressionsFound(regressions=tuple(regressions), **ctx.stamp()))
    lines = [r.problem for r in regressions[:MAX_DESCRIBED]]
    if len(regressions) > MAX_DESCRIBED:
        lines.append(f"{len(regressions) - MAX_DESCRIBED} more are affected.")
    details = "".join(f"  - {line}\n" for line in lines)
    accept = accept_command(ctx.run)
    if before_drain:
        why = (
            f"A check before the drain failed:\n{details}"
            f"To continue, fix the cause and run `pawl run`, or first accept it with `{accept}`.\n"
            "To end the run, use `pawl runs abort`."
        )
    else:
        why = (
            f"The application health check failed:\n{details}{ctx.rollback_advice()}\n"
            f"To continue instead, fix the cause or accept it with `{accept}`, then run `pawl run`."
        )
    ctx.pause(why, by=APPLICATION_HEALTH)
    raise Interrupted(why)
