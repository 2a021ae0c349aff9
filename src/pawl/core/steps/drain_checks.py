"""The checks before a drain, in the order in which they run.

A check returns its problems as `Regression`s, worst first. pawl waits until there are none. If
they are lasting and do not become fewer in time, it pauses the run, and the operator can accept
them. To add a check, write one such function, and add it to `CHECKS`.

Each eviction also passes the gate (`pawl.core.drain.execution.move_checks`).
"""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Literal

from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.drain.execution.switchovers import moving_operators
from pawl.core.model.outages import Regression
from pawl.core.model.settings.policy import TimeoutConfig
from pawl.core.steps.applications import application_outages, pause_for
from pawl.core.steps.destinations import failing_copies, unusable_destinations
from pawl.core.steps.storage import MEASUREMENT_SECONDS, unhealthy_replicas, unmeasured_empty_dirs

Stage = Literal["node", "hooks", "cordon", "evictions"]
"""What a check precedes: all work on the node, its `before_drain` hooks, its cordon, or its first
eviction. A step that only cordons its node has the stages "hooks" and "cordon"."""


@dataclass(frozen=True)
class DrainCheck:
    """One condition for draining a node.

    Attributes:
        patience: Returns the seconds for which a lasting problem may persist without progress.
        poll_seconds: The time between two calls of `problems`.
        is_forecast: Whether the drain would cause the problems. Otherwise, they already exist,
            and the pause suggests a rollback.
        delays_abort: Whether the check also applies to the drains of an abort.
    """

    before: Stage
    problems: Callable[[PendingDrain], Awaitable[Sequence[Regression]]]
    patience: Callable[[TimeoutConfig], float] = lambda timeouts: 0.0
    poll_seconds: float = 5.0
    is_forecast: bool = True
    delays_abort: bool = False


CHECKS = (
    DrainCheck("node", unhealthy_replicas, lambda timeouts: timeouts.eviction),
    DrainCheck("hooks", application_outages, poll_seconds=1.0, is_forecast=False),
    DrainCheck("cordon", moving_operators, poll_seconds=1.0, delays_abort=True),
    DrainCheck("evictions", unmeasured_empty_dirs, lambda timeouts: MEASUREMENT_SECONDS, 15.0),
    # Device plugins and node labelers are DaemonSets.
    DrainCheck("evictions", unusable_destinations, lambda timeouts: timeouts.daemonsets_ready),
    DrainCheck("evictions", failing_copies),
)


async def pass_checks(
    drain: PendingDrain, before: Stage, checks: Sequence[DrainCheck] = CHECKS
) -> None:
    """Wait until each check of a stage has passed.

    Raises:
        Interrupted: The run was stopped, or it was paused because of a lasting problem.
    """
    is_abort = drain.ctx.view().aborted
    for check in checks:
        if check.before == before and (check.delays_abort or not is_abort):
            await _wait_for(check, drain)


async def _wait_for(check: DrainCheck, drain: PendingDrain) -> None:
    ctx = drain.ctx
    fewest, progressed_at = inf, ctx.now()
    while True:
        found = await check.problems(drain)
        accepted = ctx.view().accepted_regressions
        problems = [p for p in found if p.healthy < accepted.get(p.subject, inf)]
        if not problems:
            return
        if not problems[0].is_lasting:
            fewest = inf
        else:
            if len(problems) < fewest:
                fewest, progressed_at = len(problems), ctx.now()
            if ctx.now() - progressed_at >= check.patience(ctx.timeouts):
                pause_for(ctx, problems, before_drain=check.is_forecast)
        ctx.waiting(problems[0].problem)
        await ctx.sleep(check.poll_seconds)
        ctx.safe_point()
        drain.forget_order()
