"""Record the workloads that the drains have gathered on fewer nodes or in fewer zones."""

from pawl.core.drain.planning.spread import less_spread
from pawl.core.engine.context import Context
from pawl.core.model.actions.spread import LOST_SPREAD, CheckSpread
from pawl.core.model.plural import abbreviate
from pawl.core.steps.executors import performs


@performs(CheckSpread)
async def check_spread(action: CheckSpread, ctx: Context) -> str:
    """Record each workload for the report. A lost spread never fails the run."""
    facts = await ctx.workloads()
    if gap := next((g for g in facts.gaps if g.source in ("Node", "Pod")), None):
        return f"the spread is unknown, because {gap.source} could not be read: {gap.why}"
    lost = less_spread(facts, action.before)
    for workload in lost:
        if not ctx.has_reached(LOST_SPREAD + workload):
            ctx.reach(LOST_SPREAD + workload)
    return f"less spread than before: {abbreviate(lost)}." if lost else "as spread as before."
