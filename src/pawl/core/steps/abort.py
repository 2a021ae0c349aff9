"""Revert the temporary changes of a run when the run is aborted.

Cordons and taints carry an ownership marker, so pawl finds them in the cluster. A load balancer
cannot store such a marker, so pawl uses the journal to find the API servers that this run drained.
An API server that an operator drained stays drained. A half-completed step is completed first.
"""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.drain.execution import temporary_changes
from pawl.core.engine.context import Context
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.steps import api_server, component, cordons, nodes
from pawl.core.steps.executors import perform
from pawl.core.steps.groups.control import restore_groups
from pawl.core.steps.groups.replacement import settle_replacements

REQUIRED_SOURCES = ("nodes", "load balancer")
"""The data sources that an abort must be able to read, to find the nodes that pawl cordoned and the
API servers that it drained."""


async def revert_all(ctx: Context, plan: Plan, view: RunState, notes: list[str]) -> str:
    """Uncordon nodes, remove taints and return drained API servers to the load balancer.

    Args:
        notes: Receives one sentence per reverted change, so that the caller can report partial
            progress after an error.

    Returns:
        A summary of the reverted changes.

    Raises:
        StepFailed: A half-completed step could not be completed. All other changes are reverted
            first.
    """
    completed_hosts: set[str] = set()
    first_error: StepFailed | None = None
    state = await ctx.observe_all()
    for step_id in view.interrupted:
        step = next((s for s in plan.steps if s.id == step_id), None)
        if step is not None and step.action.is_half_complete(state):
            try:
                notes.append(await _complete_step(ctx, step))
                completed_hosts.add(step.action.host)
            except StepFailed as error:
                first_error = first_error or error
    try:
        notes += await settle_replacements(ctx)
    except StepFailed as error:
        first_error = first_error or error
    state = await _observe_completely(ctx)
    for node in state.nodes:
        if node.cordoned_by == ctx.owner or markers.has_deletion_taint(node):
            await cordons.uncordon(ctx, node.name)
            notes.append(f"Node {node.name} is schedulable again.")
        if await nodes.remove_upgrade_taint(ctx, node):
            notes.append(f"Removed pawl's taint from node {node.name}.")
    notes += await cordons.restore_scale_down(ctx)
    notes += await restore_groups(ctx)
    notes += await temporary_changes.revert_changes(ctx, include_in_use=True)
    for host in _drained_hosts(state):
        if host in {*view.drained, *completed_hosts}:
            await api_server.enter_balancer(ctx, host)
            notes.append(f"Returned API server {host} to the load balancer.")
        elif host in _api_server_hosts(plan):
            notes.append(f"API server {host} stays drained, because this run did not drain it.")
    if first_error is not None:
        raise first_error
    return " ".join(notes) or "There were no temporary changes to revert."


async def _observe_completely(ctx: Context) -> ClusterState:
    """Observe the cluster, and raise `Unreachable` if the nodes or the load balancer cannot be
    read.

    Without the node list, pawl would miss its cordons, and a completed abort cannot be repeated.
    """
    state = await ctx.observe_all()
    for unread in state.unread:
        if unread.source in REQUIRED_SOURCES:
            raise Unreachable(f"{unread.source} could not be read: {unread.why}")
    return state


def _drained_hosts(state: ClusterState) -> list[str]:
    """Return the hosts whose API server is ready but drained in the load balancer."""
    return [
        b.host
        for b in state.balancer
        if b.admin != "ready" and (server := state.api_server(b.host)) is not None and server.ready
    ]


def _api_server_hosts(plan: Plan) -> set[str]:
    """Return the hosts whose API server the plan restarts."""
    return {s.action.host for s in plan.steps if isinstance(s.action, ApiServerAction)}


async def _complete_step(ctx: Context, step: Step) -> str:
    """Complete or roll back an upgrade step that was interrupted, and return a description of the
    outcome."""
    ctx.step = replace(ctx.step, id=step.id)
    for is_last_attempt in (False, False, True):
        try:
            await perform(step.action, ctx)
            return f"Completed the interrupted step {step.id}."
        except component.RolledBack as error:
            return f"Rolled back the interrupted step {step.id}: {error}"
        except (StepFailed, Unreachable) as error:
            if is_last_attempt or not isinstance(error, Temporary | Unreachable):
                message = f"Cannot complete the interrupted step {step.id}: {error}"
                raise StepFailed(message) from error
            await ctx.sleep(2.0)
    raise AssertionError("unreachable")
