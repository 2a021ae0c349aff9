"""The condition for starting a controller manager that restarts workloads."""

from pawl.core.engine.context import Context
from pawl.core.model.actions.action import Action
from pawl.core.model.conditions import HOLDS, Verdict, Violated
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.waivers import format_blockers
from pawl.core.rules.rollback_restarts import restart_findings, restarts_workloads


async def new_pods_are_admitted(action: Action, ctx: Context) -> Verdict:
    """Check that the API server admits the pods that the action's controller manager recreates."""
    if not restarts_workloads(action):
        return HOLDS
    try:
        restarts = await ctx.ports.kube.forced_restarts()
    except StepFailed, Unreachable:
        if ctx.plan.is_repair:  # A repair must work without the API. Its plan has a warning.
            return HOLDS
        raise
    if blockers := [f for f in restart_findings(restarts) if f.is_blocking and not ctx.accepts(f)]:
        return Violated("\n".join(format_blockers(blockers)), "fail")
    return HOLDS
