"""Check that the remaining drains can evict their pods, before a run commits to them."""

from pawl.core.drain.execution.dry_runs import with_eviction_denials
from pawl.core.drain.execution.empty_dirs import with_empty_dir_sizes
from pawl.core.drain.planning.forecast import DrainForecast, forecast_drains
from pawl.core.engine.context import Context
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.findings import Code
from pawl.core.model.kube.facts import Workloads
from pawl.core.model.outages import Regression
from pawl.core.steps.applications import pause_for
from pawl.core.steps.patience import CHECK_INTERVAL_SECONDS, TRANSIENT_SECONDS

_CODES = (Code.PDB_NEVER_ALLOWS, Code.PDB_EXHAUSTED, Code.EVICTION_DENIED)


async def tested_forecast(ctx: Context, facts: Workloads, state: ClusterState) -> DrainForecast:
    """Return the forecast of the remaining drains, with dry runs and the sizes of emptyDirs."""
    facts = await with_empty_dir_sizes(ctx.ports.workloads, facts, _pending_nodes(ctx))
    facts = await with_eviction_denials(ctx.ports.kube, facts, _pending_nodes(ctx))
    return forecast_drains(
        facts,
        state,
        ctx.plan.target,
        pace=ctx.plan.pace,
        eviction_timeout=ctx.timeouts.eviction,
        hooks=ctx.plan.hooks,
    )


async def require_evictions(ctx: Context) -> None:
    """Pause the run if a remaining drain could not evict a pod. Hours can pass between the
    preflight and an approval, and the new API servers may respond differently.

    Raises:
        Interrupted: The run was stopped or paused.
    """
    problems: list[Regression] = []

    async def blocker() -> str | None:
        ctx.safe_point()
        state = ctx.exclusion().apply(ctx.state)
        forecast = await tested_forecast(ctx, await ctx.workloads(), state)
        found = (
            Regression(subject=f"eviction/{o.workload}", problem=o.sentence())
            for o in forecast.obstacles
            if o.code in _CODES and o.is_blocking and not ctx.accepts(o)
        )
        problems[:] = (p for p in found if p.subject not in ctx.accepted_regressions)
        return problems[0].problem if problems else None

    if ctx.plan.is_rollback or not _pending_nodes(ctx):
        return
    seconds = max(TRANSIENT_SECONDS, ctx.policy.recovery_timeout)
    if await ctx.poll(blocker, seconds, CHECK_INTERVAL_SECONDS):
        pause_for(ctx, problems, before_drain=True)


def _pending_nodes(ctx: Context) -> set[str]:
    view = ctx.view()
    return {s.action.node for s in ctx.plan.steps if not view.step(s.id).done} - {""}
