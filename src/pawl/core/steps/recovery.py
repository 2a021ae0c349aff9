"""Return components and nodes to service when an upgrade run ends early, or when a pawl process
takes over from one that was interrupted."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

from pawl.core.engine.context import Context
from pawl.core.engine.executor import OutOfService
from pawl.core.model.actions import NodeAction, UpgradeNode
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.run_state import RunState
from pawl.core.steps import api_server, cordons, etcd_health, node_checks, nodes, startup_failure


async def restore_components(ctx: Context, outages: Sequence[OutOfService]) -> list[str]:
    """Restart the components that pawl left stopped, and return drained API servers to the load
    balancer. Return a sentence that describes the result for each component.

    A failure for one component does not prevent the others from being restored.
    """
    notes: dict[OutOfService, str] = {}
    same_cause: dict[tuple[str, str], list[OutOfService]] = {}
    for outage in outages:
        ctx.waiting(f"Restoring {outage}, which was left out of service by {outage.by}.")
        try:
            if outage.component == "etcd" and outage.version:
                found = (await ctx.observe(outage.host)).host(outage.host)
                if mismatch := etcd_health.disk_mismatch(ctx, found):
                    raise StepFailed(
                        f"the host has {mismatch}, and starting a voting member without its Raft "
                        "log is unsafe."
                    )
            if outage.version:
                async with ctx.effect("recover", f"{outage.host}/{outage.component}") as epoch:
                    recover = partial(
                        ctx.tools.runtime.recover, outage.host, outage.component, epoch
                    )
                    await startup_failure.unless_crashing(
                        ctx, outage.host, outage.component, recover
                    )
        except (StepFailed, Unreachable) as error:
            # A kubelet that is down keeps all its static pods down. Report that once.
            failed = same_cause.setdefault(
                (outage.host, str(error).replace(outage.component, "")), []
            )
            failed.append(outage)
            names = ", ".join(each.component for each in failed)
            subject = f"{names} on {outage.host} {'was' if len(failed) == 1 else 'were'}"
            notes |= dict.fromkeys(failed, "")
            notes[outage] = f"{subject} left stopped by {outage.by}, and cannot be started: {error}"
    for outage in outages:
        if outage in notes:
            continue
        outcome = f"runs {outage.version} again" if outage.version else "is in use again"
        notes[outage] = f"{outage} was left out of service by {outage.by}, and {outcome}."
        try:
            await _return_to_service(ctx, outage)
        except (StepFailed, Unreachable) as error:
            notes[outage] = (
                f"{outage} was left out of service by {outage.by}, and is still unhealthy: {error}"
            )
    return [sentence for sentence in notes.values() if sentence]


async def _return_to_service(ctx: Context, outage: OutOfService) -> None:
    if outage.component == "etcd":
        seconds = ctx.timeouts.member_healthy
        condition = partial(etcd_health.unhealthy_reason, outage.host)
        await ctx.until(condition, outage.host, seconds=seconds, parts=etcd_health.ETCD)
    elif outage.component == api_server.COMPONENT:
        await api_server.enter_balancer(ctx, outage.host)


async def uncordon_unchanged_nodes(ctx: Context, view: RunState) -> list[str]:
    """Uncordon the nodes that still run their old kubelet after their upgrade step has used up its
    retries.

    Returns a note for each node that could not be uncordoned.
    """
    notes = []
    for step in ctx.plan.steps:
        action, progress = step.action, view.step(step.id)
        if not isinstance(action, NodeAction) or not progress.attempts or progress.done:
            continue
        if action.node and node_checks.DRAINED in progress.milestones:
            notes.append(f"Node {action.node} stays cordoned until its step is resumed or aborted.")
            continue
        try:
            state = await ctx.observe(action.on(ctx.state), parts=frozenset())
            unchanged = not isinstance(action, UpgradeNode) or nodes.is_unchanged(action, state)
            if action.node not in view.quarantined and unchanged:
                await cordons.uncordon(ctx, action.node)
        except (StepFailed, Unreachable) as error:
            notes.append(f"Node {action.node} may still be cordoned: {error}")
    return notes
