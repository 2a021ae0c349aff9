"""Upgrade the container runtime of a drained host, reboot it, or restart its control plane.

A host that runs etcd or an API server needs the safety checks of both. The API server leaves the
load balancer, etcd leadership is moved, and the components are stopped in order, because a system
shutdown would stop them all at once.

pawl journals the host's boot ID before it requests a reboot, and a different boot ID proves the
reboot. A resumed run therefore waits for a reboot that is in progress and never repeats it.
"""

from contextlib import suppress
from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import HOSTS_ONLY, Context, Interrupted, WaitTimeout
from pawl.core.model.actions import NodeAction
from pawl.core.model.actions.container_runtime import UpgradeContainerd, containerd_change
from pawl.core.model.actions.maintenance import BOOT_ID
from pawl.core.model.errors import StepFailed, Temporary, Unreachable
from pawl.core.model.facts.cluster import ClusterState, Host
from pawl.core.model.facts.machines import is_release
from pawl.core.model.settings.layout import CONTAINERD
from pawl.core.preflight.checks.boot import unknown_reboot_status
from pawl.core.steps import (
    component,
    container_runtime,
    etcd_health,
    startup,
    startup_failure,
    static_pods,
)
from pawl.core.steps.control_plane_checks import stop_conditions
from pawl.core.steps.daemonsets import wait_for_daemonsets
from pawl.core.steps.node_checks import DRAINED, OUTDATED, is_api_redundant, is_drained
from pawl.core.steps.reachability import wait_for_host

RESTARTING, STOPPED = "restarting", "components stopped"
"""The milestones of a restart, in addition to `BOOT_ID`."""
REBOOT_POLL_SECONDS = 2.0


async def restart_host(ctx: Context, action: NodeAction) -> None:
    """Perform the runtime upgrade, reboot and restarts that the step's maintenance requires, if
    any, and wait until the node and its control plane components are back in service.

    If the node does not become healthy with a new containerd, the previous one is restored.
    """
    change = containerd_change(action, action.on(ctx.state))
    components = action.maintenance.components
    try:
        await _restart(ctx, action, change)
    except Temporary, Interrupted:
        # Another drain can take a long time, so the stopped components return to service first.
        if ctx.milestone(DRAINED) == OUTDATED and ctx.has_reached(RESTARTING):
            await _start_components(ctx, action)
            await static_pods.rejoin(ctx, action.on(ctx.state), components)
        raise
    except startup_failure.StartFailed as cause:
        if change is not None:
            async with container_runtime.rollback(ctx, change, cause, components):
                await _start_components(ctx, action)
                await static_pods.rejoin(ctx, change.host, components)
        name = action.on(ctx.state)
        summary = f"{name} did not become healthy after its restart: {cause}"
        failure = await startup_failure.explain(ctx, name, "kubelet", summary, cause)
        raise StepFailed(failure.message()) from cause


async def _restart(ctx: Context, action: NodeAction, change: UpgradeContainerd | None) -> None:
    name, work = action.on(ctx.state), action.maintenance
    host = await wait_for_host(ctx, name)
    reboots = await _needs_reboot(ctx, action, host)
    runtime = change if change and container_runtime.is_pending(ctx, change) else None

    if runtime or reboots or (work.restart and not ctx.has_reached(STOPPED)):
        ctx.safe_point()
        await _require_restartable(ctx, action, host, reboots=reboots)
        if runtime:
            await container_runtime.prepare(ctx, runtime)
        if work.components:
            await gate.require(ctx, partial(is_drained, ctx, action))
        ctx.reach(RESTARTING)
        await static_pods.leave_service(ctx, name, work.components)
        # Components that are not stopped start with the host, even if pawl is no longer running.
        if runtime or work.restart or is_api_redundant(ctx.state):
            await static_pods.stop_pods(ctx, name, work.components)
            ctx.reach(STOPPED)
        if runtime:
            await container_runtime.install(ctx, runtime, partial(is_drained, ctx, action))
        if reboots:
            await _reboot(ctx, action, host.boot_id)

    if ctx.has_reached(RESTARTING):
        await _start_components(ctx, action)
        await static_pods.rejoin(ctx, name, work.components)
        if action.node:  # Its CNI and storage plugins have restarted too.
            await wait_for_daemonsets(ctx, action.node)


async def _needs_reboot(ctx: Context, action: NodeAction, host: Host) -> bool:
    """Return whether the host still has to reboot in this step."""
    if (previous := ctx.milestone(BOOT_ID)) is not None:
        return host.boot_id == previous
    policy = action.maintenance.reboot
    if policy != "if-required":
        return policy == "always"
    # A hook may have installed updates, and an ordinary poll does not check for them.
    found = (await ctx.observe(host.name, parts=frozenset({"startup"}))).host(host.name)
    host = found if found and found.reachable else await wait_for_host(ctx, host.name)
    if host.awaits_reboot is None:
        unknown = unknown_reboot_status(host)
        if not any(
            (f.code, f.subject) == (unknown.code, unknown.subject) for f in ctx.plan.findings
        ):
            raise StepFailed(f"{unknown.sentence()} After the fix, run `pawl run`.")
    return bool(host.awaits_reboot)


async def _require_restartable(
    ctx: Context, action: NodeAction, host: Host, *, reboots: bool
) -> None:
    """Fail if the host would not return as it is now. A hook may have changed it since the drain
    began."""
    await component.wait_for_package_manager(ctx, host.name)
    restarted = (CONTAINERD, "kubelet") if action.maintenance.containerd else ()
    await startup.require_restartable(ctx, host.name, restarted=restarted, reboots=reboots)
    if why := kubelet_update_blocker(ctx.state, host.name, getattr(action, "target", "")):
        raise StepFailed(why)


def kubelet_update_blocker(state: ClusterState, host: str, target: str) -> str | None:
    """Return an error message if a restart would change the host's kubelet to a version other than
    `target`."""
    kubelet, node = state.installed(host, "kubelet"), state.node_on(host)
    # After a package update has replaced the binary, only the Node has the running version.
    running = kubelet.running_version or (node.kubelet if node else "")
    selected = kubelet.selected_version
    if not running or selected in ("", running, target) or is_release(running, selected):
        return None
    return (
        f"{host} would restart with kubelet {selected} instead of "
        f"{running}. Reinstall {running} and exclude the Kubernetes packages "
        "from operating system updates, then run `pawl run`."
    )


async def _reboot(ctx: Context, action: NodeAction, boot_id: str) -> None:
    """Reboot the host, and wait until it is reachable with a boot ID other than `boot_id`."""
    name, is_requested, began = action.on(ctx.state), False, ctx.now()
    found, components = await wait_for_host(ctx, name), action.maintenance.components
    running = tuple(c for c in components if found.component(c).state not in ("down", "failed"))
    conditions: list[gate.Check] = [
        partial(is_drained, ctx, action),
        *stop_conditions(ctx, name, running),
    ]

    async def request() -> None:
        async with gate.destructive(
            ctx, "reboot", name, conditions, timed_by=name if running else ""
        ) as permit:
            await ctx.ports.hosts.reboot(
                name, boot_id, permit.epoch, checked_at_uptime=permit.uptime
            )

    async def blocker() -> str | None:
        nonlocal is_requested
        host = None
        with suppress(Unreachable):
            if await ctx.ports.hosts.uptime(name) < ctx.now() - began:
                # Reading a host that is still starting can take minutes.
                ctx.waiting(f"{name} has rebooted; pawl is reading its state.")
            host = (await ctx.observe(name, parts=HOSTS_ONLY)).host(name)
        if host is None or not host.reachable:
            if running == components:  # Otherwise pawl has to start the stopped components.
                ctx.safe_point()
            return f"{name} is rebooting."
        if host.boot_id != boot_id:
            return None
        if not is_requested:
            with suppress(Unreachable):  # The shutdown can close the connection.
                await ctx.check_then_act(request)
                is_requested = True
        return f"{name} has not shut down yet."

    ctx.reach(BOOT_ID, boot_id)
    if reason := await ctx.poll(blocker, ctx.timeouts.reboot, REBOOT_POLL_SECONDS):
        # A pause, unlike a failure, never lets the run skip the host and reboot the next one.
        why = (
            f"{reason} The reboot did not complete within {ctx.timeouts.reboot:.0f} s "
            "(`policy.timeouts.reboot`). Check the host's console, then run `pawl run`."
        )
        ctx.pause(why, by="pawl")
        raise Interrupted(why)


async def _start_components(ctx: Context, action: NodeAction) -> None:
    """Start the kubelet and the control plane components, and wait until the node is Ready."""
    name, components = action.on(ctx.state), action.maintenance.components
    host = await wait_for_host(ctx, name)
    if "etcd" in components and (mismatch := etcd_health.disk_mismatch(ctx, host)):
        raise StepFailed(
            f"{name} has {mismatch} after its restart, and starting an etcd member without its "
            "Raft log is unsafe. Mount the original disk, then run `pawl run`."
        )
    node = ctx.state.node(action.node)
    try:
        if node and node.containerd and host.component(CONTAINERD).state not in ("", "up"):
            await component.start(ctx, name, CONTAINERD)  # SSH can be available first.
        needs_kubelet = action.node or any(it.pod for it in host.installed)
        if needs_kubelet and host.component("kubelet").state in ("down", "failed"):
            await component.start(ctx, name, "kubelet")  # The unit may not be enabled.
        await static_pods.start_pods(ctx, name, components)
        if action.node:
            previous = ctx.milestone(BOOT_ID)  # The gate may have refused the reboot.
            ready = partial(_unready_reason, action, None if previous == host.boot_id else previous)
            await ctx.until(
                ready,
                name,
                seconds=ctx.timeouts.node_ready,
                times=3,
                every=1.0,
                parts=HOSTS_ONLY,
                nodes=[action.node],
            )
    except startup_failure.StartFailed:
        raise
    except WaitTimeout as cause:
        raise startup_failure.StartFailed(str(cause), "kubelet") from cause


def _unready_reason(action: NodeAction, old_boot_id: str | None, state: ClusterState) -> str | None:
    """Return why the node is not Ready after its restart, or None.

    After a short reboot, the Node object still has the Ready condition from before it.
    """
    node = state.node(action.node)
    if state.installed(action.on(state), "kubelet").state != "up":
        return f"the kubelet of node {action.node} is not running yet."
    if node is None or (old_boot_id and node.boot_id == old_boot_id):
        return f"node {action.node} has not reported its status since the reboot."
    if action.maintenance.containerd and (why := container_runtime.unreported_reason(node, state)):
        return why
    return None if node.ready else f"node {action.node} is not Ready yet."
