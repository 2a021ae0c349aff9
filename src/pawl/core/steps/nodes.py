"""Upgrade nodes in place.

pawl's cordon records the run that set it. A cordon from another owner is never taken over or
removed. A node that cannot be drained is uncordoned before the step fails.

One drain covers all the work on a node, in this order:

    before_drain hooks, cordon, drain, after_drain hooks, runtime upgrade, reboot,
    kubelet upgrade, before_uncordon hooks, uncordon, after_uncordon hooks

A drained node with maintenance stays cordoned if its step fails or is paused. The resumed step then
needs no second drain, and no pod returns before the `before_uncordon` hooks have succeeded.
"""

from functools import partial

from pawl.core.drain.execution.node_markers import NODES, observe_node, observe_nodes
from pawl.core.drain.execution.pending_drain import PendingDrain
from pawl.core.drain.execution.unavailable_pods import wait_for_node_bound_pods
from pawl.core.engine import gate
from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.model.actions import (
    MaintainNode,
    NodeAction,
    ReplaceMachine,
    UntaintNodes,
    UpgradeNode,
)
from pawl.core.model.actions.action import is_unread
from pawl.core.model.actions.maintenance import BOOT_ID
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import markers
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.plural import counted
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import KUBEADM_INSTANCE_CONFIG_SINCE
from pawl.core.rules.health import STARTUP_SECONDS
from pawl.core.rules.outages import has_crashed_kubelet
from pawl.core.steps import component, hooks, host_restart, startup, startup_failure, static_pods
from pawl.core.steps.cordons import (
    NodeQuarantined,
    cordon,
    cordon_and_drain,
    uncordon,
)
from pawl.core.steps.drain_checks import pass_checks
from pawl.core.steps.executors import performs
from pawl.core.steps.kubeadm import run_upgrade
from pawl.core.steps.node_checks import DRAINED, OUTDATED, is_drained
from pawl.core.steps.pod_network import require_pod_network
from pawl.core.steps.reachability import wait_for_host
from pawl.core.steps.service_load_balancers import exclude_node

MAINTAINED = "maintained"
"""The milestone of a step with maintenance that has completed the work that follows the drain."""


def node_unready_reason(name: str, version: str, state: ClusterState) -> str | None:
    """Return why the node is not Ready at this kubelet version, or None."""
    node = state.node(name)
    if node is None:
        return f"node {name} is not registered yet."
    if node.kubelet != version:
        return f"node {name} reports kubelet {node.kubelet}, not {version}."
    return None if node.ready else f"node {name} is not Ready yet."


def _registration_blocker(
    action: UpgradeNode, ctx: Context, began: float, state: ClusterState
) -> str | None:
    """Return why the node is not Ready at its target version. Raise `StepFailed` if the API stays
    down in a crash loop, because the kubelet is not at fault, and waiting delays the repair."""
    is_lasting = is_unread(state, "nodes") and ctx.now() - began >= STARTUP_SECONDS
    if is_lasting and not action.restarts and (cause := ctx.control_plane_crash()):
        raise StepFailed(f"node {action.node} cannot report its status, because {cause}")
    return node_unready_reason(action.node, action.target, state)


@performs(UpgradeNode)
async def upgrade_node(action: UpgradeNode, ctx: Context) -> str:
    """Drain a node, upgrade its kubelet and uncordon it."""
    name = action.node
    if await observe_node(ctx, name) is None:
        raise StepFailed(f"node {name} no longer exists. Create a new plan.")
    host = action.on(ctx.state)
    before = (await wait_for_host(ctx, host)).component("kubelet")
    pods = action.pods_to_stop_first(ctx.state)
    parts = NODES | static_pods.PARTS if action.restarts else HOSTS_ONLY
    kubelet = component.Upgrade(
        ctx, action, parts=parts, nodes=[name], timeout=ctx.timeouts.node_ready
    )

    is_untouched = before.up and before.selected_version != action.target
    has_crashed = before.selected_version != action.target and has_crashed_kubelet(ctx.state, host)
    if has_crashed:
        # No pod can terminate, so there is no drain. The next kubelet restarts the static pods.
        await kubelet.prepare()
        await run_kubeadm(ctx, host, action)
        await static_pods.leave_service(ctx, host, action.restarts, action.target)
        await kubelet.stop(action.restarts)
    elif is_untouched or is_in_maintenance(ctx):
        try:
            await drain_and_maintain(ctx, action)
        except NodeQuarantined as quarantine:
            return quarantine.note(name)

    while await kubelet.needs_stop():
        await kubelet.prepare()
        # If pawl has stopped a static pod, an earlier attempt has already migrated the files.
        if not any(ctx.state.installed(host, pod).stopped_by_pawl for pod in action.restarts):
            await run_kubeadm(ctx, host, action)
        drained = [partial(is_drained, ctx, action)] if is_untouched else []
        if action.restarts:  # Another drain must not begin while the control plane is stopped.
            await gate.require(ctx, *drained)
        await static_pods.leave_service(ctx, host, action.restarts, action.target)
        await static_pods.stop_pods(ctx, host, pods)
        # The stopped pods have passed their gates. Another refusal would only keep them down.
        running = [name for name in action.restarts if name not in pods]
        await kubelet.stop(running, () if action.restarts else drained)
    await kubelet.install()
    try:
        await kubelet.start()
        await static_pods.start_pods(ctx, host, pods)
        await kubelet.wait_until(partial(_registration_blocker, action, ctx, ctx.now()))
    except WaitTimeout as cause:
        if has_crashed:  # The previous kubelet would only crash again.
            failure = await startup_failure.explain(ctx, host, "kubelet", str(cause), cause)
            raise StepFailed(failure.message()) from cause
        async with kubelet.rollback(cause) as version:
            await kubelet.restart_previous()
            await static_pods.start_pods(ctx, host, pods)
            await kubelet.wait_until(partial(node_unready_reason, name, version))
            await static_pods.rejoin(ctx, host, action.restarts)
    await kubelet.verify_checksum()

    await static_pods.rejoin(ctx, host, action.restarts)
    await return_to_service(ctx, action)
    moved = counted(ctx.pods_moved(), "pod", "were")
    return f"node {name} runs kubelet {action.target}; {moved} moved."


@performs(MaintainNode)
async def maintain_node(action: MaintainNode, ctx: Context) -> str:
    """Drain a node, run its hooks, restart its host if required, and uncordon it."""
    await wait_for_host(ctx, action.host)
    if not ctx.has_reached(MAINTAINED):
        try:
            await drain_and_maintain(ctx, action)
        except NodeQuarantined as quarantine:
            return quarantine.note(action.node)
    await return_to_service(ctx, action)
    reboot = " after a reboot" if ctx.has_reached(BOOT_ID) else ""
    moved = counted(ctx.pods_moved(), "pod", "were")
    return f"{action.node or action.host} is back in service{reboot}; {moved} moved for it."


def is_in_maintenance(ctx: Context) -> bool:
    """Return whether an earlier attempt drained the step's node and did not complete its
    maintenance."""
    return ctx.has_reached(DRAINED) and not ctx.has_reached(MAINTAINED)


async def drain_and_maintain(ctx: Context, action: NodeAction, *, required: bool = False) -> None:
    """Drain the node, run its hooks, and restart its host if the step requires that. See
    `cordon_and_drain` for `required` and the errors."""
    if not ctx.has_reached(DRAINED):
        if action.drain:
            await pass_checks(PendingDrain(ctx, action.node), before="node")
        # A hook may repair the boot configuration, which is checked again after the hooks.
        reboots = action.maintenance.reboot == "always" and not action.maintenance.hooks
        await startup.require_restartable(ctx, action.on(ctx.state), reboots=reboots)
    await drain_with_hooks(ctx, action, required=required)
    # The newer kubelet may not work with the older containerd, so it is downgraded first.
    source, target = action.maintenance.previous_containerd, action.maintenance.containerd
    reverts_runtime = source and target and Version.parse(target) < Version.parse(source)
    if reverts_runtime and isinstance(action, UpgradeNode) and not action.is_at_target(ctx.state):
        return
    if action.maintenance and not ctx.has_reached(MAINTAINED):
        await host_restart.restart_host(ctx, action)
        ctx.reach(MAINTAINED)


async def drain_with_hooks(
    ctx: Context, action: hooks.HookedAction, *, required: bool = False
) -> None:
    """Drain the node between its drain hooks, unless this step has drained it and it has stayed
    cordoned."""
    node, began = ctx.state.node(action.node), ctx.now()
    if ctx.milestone(DRAINED) in (None, OUTDATED) or (node is not None and not node.unschedulable):
        if node is None or not node.unschedulable or node.cordoned_by != ctx.owner:
            if action.node:
                await pass_checks(PendingDrain(ctx, action.node), before="hooks")
            await hooks.run(ctx, action, "before_drain")
        if not isinstance(action, ReplaceMachine) and not action.drain:
            await cordon(ctx, action.node)
        elif action.node:
            will_delete = isinstance(action, ReplaceMachine)
            await cordon_and_drain(ctx, action.node, will_delete=will_delete, required=required)
        if action.maintenance:
            ctx.reach(DRAINED)
    await exclude_node(ctx, action.node, began)
    await hooks.run(ctx, action, "after_drain")


async def return_to_service(ctx: Context, action: NodeAction) -> None:
    """Uncordon the node between its uncordon hooks.

    If the step found the kubelet upgrade half complete, it had to complete that upgrade first, and
    performs the maintenance now.
    """
    if action.maintenance and not ctx.has_reached(MAINTAINED):
        await observe_nodes(ctx)
        await drain_and_maintain(ctx, action, required=True)
    await hooks.run(ctx, action, "before_uncordon")
    if action.node:
        await require_pod_network(ctx, action.node)
        await uncordon(ctx, action.node)
    await hooks.run(ctx, action, "after_uncordon")
    await wait_for_node_bound_pods(ctx, action.node)


async def run_kubeadm(ctx: Context, host: str, action: UpgradeNode) -> None:
    """Prepare the node's kubeadm configuration for the kubelet's next version."""
    kubeadm = ctx.ports.kubeadm
    source = Minor.parse(action.source or action.target)
    if kubeadm and Minor.parse(action.target) < KUBEADM_INSTANCE_CONFIG_SINCE <= source:
        async with ctx.effect("restore-cri-socket", host) as epoch:
            await kubeadm.restore_cri_socket(host, action.node, epoch)
    if action.kubeadm:
        await run_upgrade(ctx, host, action.kubeadm, action.target)


async def remove_upgrade_taint(ctx: Context, node: Node) -> bool:
    """Remove pawl's PreferNoSchedule taint from the node, and return whether it had one."""
    taints = [t for t in node.taints if t.key == markers.UPGRADE_TAINT.key]
    for taint in taints:
        async with ctx.effect("untaint", node.name, on_host=False):
            await ctx.ports.kube.untaint(node.name, taint)
    return bool(taints)


@performs(UntaintNodes)
async def untaint_nodes(action: UntaintNodes, ctx: Context) -> str:
    state = await observe_nodes(ctx)
    for name in action.nodes:
        if node := state.node(name):
            await remove_upgrade_taint(ctx, node)
        await uncordon(ctx, name)
    return f"{counted(len(action.nodes), 'node', 'take')} pods again."
