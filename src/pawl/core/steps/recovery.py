"""Return the cluster to service when a run stops early or is aborted.

A step rolls back a version that does not become healthy. For any other error, it only has to raise.
The engine then calls these functions, which act on the observed state and not on the error:

1. `restore_components` restarts stopped components and re-enables drained API servers. A process
   that takes over from an interrupted one also calls it.
2. `revert_unfinished_steps` reinstalls the running kubelet's version, uncordons unchanged nodes,
   removes taints, and lists everything that is still out of service.

An abort first calls `revert_all`, which also reverts the changes that a resumed run would reuse.
Cordons and taints carry an ownership marker, so pawl finds them in the cluster. A load balancer
cannot store such a marker, so pawl uses the journal to find the API servers that this run drained.
An API server that an operator drained stays drained.
"""

from collections.abc import Sequence
from functools import partial

from msgspec.structs import replace

from pawl.core.decision import leftovers
from pawl.core.drain.execution import temporary_changes
from pawl.core.drain.execution.node_markers import NODES
from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.engine.executor import OutOfService
from pawl.core.model.actions import NodeAction, UpgradeControlPlaneNode, UpgradeNode
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.errors import ArtifactError, StepFailed, Temporary, Unreachable
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plan import Plan, Step
from pawl.core.model.run_state import RunState
from pawl.core.rules import diagnosis, health
from pawl.core.steps import (
    api_server,
    component,
    cordons,
    etcd_health,
    hooks,
    kubeadm_objects,
    node_checks,
    nodes,
    startup_failure,
)
from pawl.core.steps.executors import perform
from pawl.core.steps.groups import balancers
from pawl.core.steps.groups.control import GroupControl, restore_groups
from pawl.core.steps.groups.replacement import settle_replacements

REQUIRED_SOURCES = ("nodes", "load balancer")
"""The data sources that an abort must be able to read, to find the nodes that pawl cordoned and the
API servers that it drained."""


async def restore_components(ctx: Context, outages: Sequence[OutOfService]) -> list[str]:
    """Restart the components that pawl left stopped, and return drained API servers to the load
    balancer. Return a sentence that describes the result for each component.

    A failure for one component does not prevent the others from being restored.
    """
    notes: dict[OutOfService, str] = {}
    same_cause: dict[tuple[str, str], list[OutOfService]] = {}
    outages = [*await _stop_new_kubelets(ctx, outages), *outages]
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
                        ctx.ports.runtime.recover, outage.host, outage.component, epoch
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


async def _stop_new_kubelets(ctx: Context, outages: Sequence[OutOfService]) -> list[OutOfService]:
    """Stop each new kubelet whose API server is about to emulate the old version again, and return
    the old kubelets to restore. The skew policy forbids a kubelet that is newer than its server."""
    hosts = {o.host for o in outages if o.component == api_server.COMPONENT and o.version}
    kubelets = []
    for step in leftovers.unfinished_steps(ctx.plan, ctx.view()) if hosts else ():
        action, host = step.action, step.action.host
        if not isinstance(action, UpgradeControlPlaneNode) or host not in hosts:
            continue
        state = await ctx.observe(host, parts=HOSTS_ONLY)
        if state.installed(host, "kubelet").running_version != action.target:
            continue
        # The old kubelet restarts an etcd member that is already running.
        affected = ("etcd",) if state.installed(host, "etcd").up else ()
        try:
            await component.stop(ctx, host, "kubelet", action.source, affected)
            kubelets.append(OutOfService(host, "kubelet", action.source, "this run"))
        except (StepFailed, Unreachable) as error:
            ctx.waiting(f"Could not roll back the kubelet on {host}: {error}")
    return kubelets


async def _return_to_service(ctx: Context, outage: OutOfService) -> None:
    if outage.component == "etcd":
        seconds = ctx.timeouts.member_healthy
        condition = partial(health.unready_reason, outage.host, "etcd", "")
        await ctx.until(condition, outage.host, seconds=seconds, parts=etcd_health.ETCD)
    elif outage.component == api_server.COMPONENT:
        await ctx.observe(outage.host, parts=HOSTS_ONLY)  # Its kubelet may have just restarted.
        await api_server.enter_balancer(ctx, outage.host)


async def revert_unfinished_steps(ctx: Context) -> list[str]:
    """Return the nodes of failed and interrupted steps to their previous state, where possible.

    A node stays cordoned if its new kubelet is unverified, or if its maintenance has begun.

    Returns:
        Notes for the operator. The last one lists what is still out of service, if anything is.
    """
    view, notes = ctx.view(), []
    actions = leftovers.actions_to_inspect(ctx.plan, view)
    await ctx.observe(*sorted({host for action in actions for host in action.affected_hosts}))
    for step in leftovers.unfinished_steps(ctx.plan, view):
        action = step.action
        if not isinstance(action, NodeAction) or not action.node or view.skips(action):
            continue
        is_in_maintenance = node_checks.DRAINED in view.step(step.id).milestones
        try:
            notes += await _revert_kubelet_package(ctx, step)
            if not is_in_maintenance and leftovers.is_unchanged(action, ctx.state):
                await cordons.uncordon(ctx, action.node)
                await ctx.observe(parts=NODES)
        except (StepFailed, Unreachable, ArtifactError) as error:
            notes.append(f"Could not return node {action.node} to service: {error}")
            await ctx.observe(action.on(ctx.state), parts=NODES)
    try:
        await _release_old_nodes(ctx)
    except (StepFailed, Unreachable) as error:
        notes.append(f"Could not return the old nodes of a machine group to service: {error}")
        await ctx.observe(parts=NODES)
    if remaining := leftovers.describe_leftovers(ctx.plan, ctx.view(), ctx.state):
        notes.append(f"Not restored: {'; '.join(remaining)}.")
    return notes


async def _release_old_nodes(ctx: Context) -> None:
    """Return the old nodes whose maintenance or deletion has not begun to service, and stop
    directing pods to the new nodes, which may be the reason why the run has stopped."""
    view, kept = ctx.view(), []
    for group in ctx.ports.groups:
        for record in ctx.fence.progress_of(group).replacements:
            # A machine that the run has chosen has its own milestones.
            drained = {node_checks.DRAINED, f"{record.machine.name}/{node_checks.DRAINED}"}
            if not record.retiring and drained.isdisjoint(view.step(record.step).milestones):
                kept.append(GroupControl(ctx, group, record.step))
    unchanged = [control.record.node for control in kept if control.record.node]
    tainted = [node for node in ctx.state.nodes if markers.has_upgrade_taint(node)]
    for name in unchanged:
        await cordons.uncordon(ctx, name)
    for node in tainted:
        await nodes.remove_upgrade_taint(ctx, node)
    for control in kept:
        await balancers.rejoin(ctx, control)
    if unchanged or tainted:
        await ctx.observe(parts=NODES)


async def _revert_kubelet_package(ctx: Context, step: Step) -> list[str]:
    """Reinstall the old kubelet if it is still running, and return a note about it.

    Otherwise, its next restart would upgrade an undrained node and could violate the skew policy.
    """
    action = step.action
    if not (isinstance(action, UpgradeNode) and leftovers.has_unstarted_kubelet(action, ctx.state)):
        return []
    host = action.on(ctx.state)
    await component.select_version(ctx, host, "kubelet", action.source)
    await ctx.observe(host, parts=NODES)
    return [
        f"Reinstalled kubelet {action.source} on {host}, where {action.target} had not started."
    ]


async def revert_all(ctx: Context, plan: Plan, view: RunState, notes: list[str]) -> str:
    """Uncordon nodes between their hooks, remove taints and return drained API servers to the load
    balancer.

    A step that was interrupted halfway is completed first. A failed step is reverted instead,
    because it would probably fail again.

    Args:
        notes: Receives one sentence per reverted change, so that the caller can report partial
            progress after an error.

    Returns:
        A summary of the reverted changes.

    Raises:
        StepFailed: A half-completed step could not be completed or reverted. All other changes are
            reverted first.
    """
    completed_hosts: set[str] = set()
    unsafe_nodes: set[str] = set()
    first_error: StepFailed | None = None
    state = await ctx.observe_all()
    if not state.has_api and diagnosis.crash_loop(state):
        # The outage needs a repair, and an unfinished run prevents an upgrade that ends it.
        return (
            "The API is down, so any cordons and temporary changes to workloads remain until the "
            "next upgrade or rollback."
        )
    for step in leftovers.unfinished_steps(plan, view):
        try:
            if step.id in view.interrupted and step.action.is_half_complete(state):
                notes.append(await _complete_step(ctx, step))
                completed_hosts.add(step.action.host)
            else:
                notes += await _revert_kubelet_package(ctx, step)
                notes += await kubeadm_objects.restore_during_abort(ctx, step)
        except StepFailed as error:
            first_error = first_error or error
            if step.id not in view.interrupted:
                unsafe_nodes.add(step.action.node)
    try:
        notes += await settle_replacements(ctx)
    except StepFailed as error:
        first_error = first_error or error
    state = await _observe_completely(ctx)
    notes += await hooks.run_during_abort(ctx, "before_uncordon", unsafe_nodes)
    for node in (n for n in state.nodes if n.name not in unsafe_nodes):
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
            try:
                await api_server.enter_balancer(ctx, host)
                notes.append(f"Returned API server {host} to the load balancer.")
            except WaitTimeout as error:  # A broken server must not prevent the abort.
                notes.append(f"API server {host} is still out of service: {error}")
        elif host in _api_server_hosts(plan):
            notes.append(f"API server {host} stays drained, because this run did not drain it.")
    notes += await hooks.run_during_abort(ctx, "after_uncordon", unsafe_nodes)
    if first_error is not None:
        raise first_error
    for found in (h for h in state.hosts if h.reachable):
        if stopped := [it.component for it in found.installed if it.stopped_by_pawl and not it.up]:
            raise StepFailed(f"pawl could not restart {', '.join(stopped)} on {found.name}.")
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
    """Return the hosts whose API server is ready or starting, but drained."""
    ready = {server.host for server in state.api_servers if server.ready}
    drained = (b.host for b in state.balancer if b.admin != "ready")
    return [h for h in drained if h in ready or state.installed(h, api_server.COMPONENT).up]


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
