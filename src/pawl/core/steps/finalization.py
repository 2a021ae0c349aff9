"""Check the cluster one last time before an approved finalization, which cannot be undone."""

from pawl.core.engine.context import Context
from pawl.core.model.actions import (
    Finalization,
)
from pawl.core.steps import etcd_health, startup
from pawl.core.steps.applications import (
    wait_for_applications,
)
from pawl.core.steps.backup import refresh_snapshot
from pawl.core.steps.etcd_links import with_link_sampling
from pawl.core.steps.evictions import require_evictions
from pawl.core.steps.executors import performs
from pawl.core.steps.expected_versions import require_condition


@performs(Finalization)
async def approve_finalization(action: Finalization, ctx: Context) -> str:
    """Record the approval to pass a point of no return. Take a new etcd snapshot if the approval
    came long after the last one.

    The checkpoint's condition is verified both before and after the snapshot.
    """
    ctx.progress("checking the hosts, the applications and the links between etcd members.")

    async def check() -> None:
        await require_condition(action, ctx)
        await startup.require_restartable(ctx, *(server.host for server in ctx.state.api_servers))
        await wait_for_applications(ctx)
        await require_evictions(ctx)
        await etcd_health.wait_for_links(ctx)

    if ctx.state.etcd_access:
        await with_link_sampling(ctx.ports.etcd, ctx.state, "", check)
    else:
        await check()
    snapshot_note = await refresh_snapshot(ctx)
    if snapshot_note:  # A snapshot can take minutes.
        await etcd_health.wait_for_links(ctx)
    await wait_for_applications(ctx, outages_only=True)
    condition = await require_condition(action, ctx)
    note = f"passed with the approval {action.approval}{condition}. {action.consequence}"
    return f"{note} {snapshot_note}".rstrip()
