"""Upgrade the controller manager, scheduler or kube-proxy on one host.

These components need no drain. Another replica takes over a controller's Lease, and kube-proxy's
rules stay in place during its restart. A controller manager does not release its Lease when it
exits, which would stall pod creation and endpoint updates for 15 seconds. pawl therefore releases
the Lease once the process has exited, and waits for a new leader.

A leader that depends on its local API server is also stopped while that server restarts.
"""

from collections.abc import Callable
from functools import partial

from pawl.core.drain.execution.node_markers import observe_nodes
from pawl.core.engine import gate
from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.model.actions import UpgradeController, UpgradeKubeProxy
from pawl.core.model.actions.controllers import CORE_CONTROLLERS
from pawl.core.model.errors import StepFailed
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.lease_identity import belongs_to, names_of
from pawl.core.rules import health, skew
from pawl.core.rules.rollback_restarts import restarts_workloads
from pawl.core.steps import component
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import wait_for_host
from pawl.core.steps.restart_checks import new_pods_are_admitted

CONTROLLER_SECONDS = 60.0
LEADER_ELECTION_SECONDS = 60.0
"""The timeout for a standby controller to become the leader. A leader election Lease that is not
released lasts 15 s, and standbys poll it every 2 s."""


@performs(UpgradeController)
async def upgrade_controller(action: UpgradeController, ctx: Context) -> str:
    name, host = action.component, action.host
    installed = (await wait_for_host(ctx, host)).component(name)
    emulated = (
        flags.emulated_minor(installed.flags) if installed.selected_version == action.source else ""
    )
    controller = component.Upgrade(
        ctx,
        action,
        parts=HOSTS_ONLY,
        timeout=CONTROLLER_SECONDS,
        flags=partial(flags.with_emulation, minor=action.emulate),
        previous_flags=partial(flags.with_emulation, minor=emulated),
    )

    admission = partial(new_pods_are_admitted, action, ctx)
    if not installed.up:  # There is no stop whose gate would check this.
        await gate.require(ctx, admission)
    while await controller.needs_stop():
        await controller.prepare()
        await controller.stop(conditions=[admission] if restarts_workloads(action) else [])
    is_replaced = (
        not controller.installed.up and controller.installed.selected_version != action.target
    )
    former_leader = await release_lease(ctx, name, host) if is_replaced else None
    await controller.install()
    await _start(controller, action, partial(health.unready_reason, host, name))

    if former_leader is not None:
        await _wait_for_leader(ctx, name, host, former_leader)
    return f"{name} on {host} runs {action.target}."


@performs(UpgradeKubeProxy)
async def upgrade_kube_proxy(action: UpgradeKubeProxy, ctx: Context) -> str:
    host = action.host
    if ctx.state.node_on(host) is None and (await observe_nodes(ctx)).node_on(host) is None:
        raise StepFailed(f"no node runs on {host}, so it has no kube-proxy to upgrade.")
    proxy = component.Upgrade(ctx, action, parts=HOSTS_ONLY, timeout=CONTROLLER_SECONDS)

    while await proxy.needs_stop():
        await proxy.prepare()
        await proxy.stop()
    await proxy.install()
    await _start(proxy, action, partial(_proxy_unhealthy_reason, host))
    return f"kube-proxy on {host} runs {action.target}."


async def _start(
    upgrade: component.Upgrade,
    action: UpgradeController | UpgradeKubeProxy,
    unhealthy_reason: Callable[[str, ClusterState], str | None],
) -> None:
    """Start and verify the component's new version, or roll it back. `unhealthy_reason` is called
    with the expected version and the cluster state."""
    try:
        await upgrade.start()
        await upgrade.wait_until(partial(unhealthy_reason, action.target))
    except WaitTimeout as cause:
        async with upgrade.rollback(cause) as version:
            await upgrade.restart_previous()
            await upgrade.wait_until(partial(unhealthy_reason, version))
    await upgrade.verify_checksum()


async def stop_leaders(ctx: Context, host: str) -> None:
    """Stop the leading controllers that depend on this host's API server, which is about to stop,
    and release their Leases. `start_stopped` starts them again.

    A leader keeps its Lease through an outage of less than 10 s, but its watches reconnect with a
    backoff that grows to 60 s and resets after 2 minutes (client-go, tools/cache/reflector.go).
    A controller manager then misses the heartbeats of all nodes, and marks every pod as not Ready.
    A standby controller manager has no watches. A controller without a Lease counts as a leader.
    """
    if not health.works(ctx.state, host, health.API_SERVER):
        return  # Its clients cannot renew their Leases, and pawl may be unable to read them.

    async def stop_leader(name: str) -> None:
        installed = ctx.state.installed(host, name)
        if installed.up:
            holder = await ctx.ports.holders.holder(name)
            if holder and not _is_on_host(holder, host, ctx.state):
                return
            await component.stop_unchanged(ctx, host, installed)
        if installed.up or installed.stopped_by_pawl:
            await release_lease(ctx, name, host)

    await gather(stop_leader, skew.dependent_controllers(host, ctx.state))


async def start_stopped(ctx: Context, host: str) -> None:
    """Start the controllers that pawl has stopped on this host, once its API server is ready. A
    controller exits if it cannot reach an API server while it starts."""
    stopped = [name for name in CORE_CONTROLLERS if ctx.state.installed(host, name).stopped_by_pawl]
    if not stopped:
        return

    async def start(name: str) -> None:
        version = ctx.state.installed(host, name).selected_version
        await component.start(ctx, host, name)
        unhealthy_reason = partial(health.unready_reason, host, name, version)
        await ctx.until(unhealthy_reason, host, seconds=CONTROLLER_SECONDS, parts=HOSTS_ONLY)

    unready_reason = partial(health.unready_reason, host, health.API_SERVER, "")
    await ctx.until(unready_reason, seconds=ctx.timeouts.apiserver_ready, parts=frozenset({"api"}))
    await gather(start, stopped)


async def release_lease(ctx: Context, name: str, host: str) -> str | None:
    """Release the leader election Lease of a controller that was stopped on this host, so that
    another instance can become the leader.

    Returns:
        The identity of the former holder, "" if the Lease was already free, or None if it does not
        exist or belongs to another host.
    """
    holder = await ctx.ports.holders.holder(name)
    if holder is None or (holder and not _is_on_host(holder, host, ctx.state)):
        return None
    if holder:
        async with ctx.effect("free-lease", f"{name} of {host}", on_host=False):
            await ctx.ports.holders.free(name, holder)
    return holder


def _is_on_host(holder: str, host: str, state: ClusterState) -> bool:
    return belongs_to(holder, *names_of(host, state.hosts, state.nodes))


async def _wait_for_leader(ctx: Context, name: str, host: str, former_leader: str) -> None:
    """Wait until a running instance of the controller holds its leader election Lease."""

    async def has_leader() -> str | None:
        holder = await ctx.ports.holders.holder(name)
        if holder in ("", former_leader):
            return f"{name} has no leader; its Lease holder is {holder or 'empty'}."
        return None

    if await ctx.poll(has_leader, LEADER_ELECTION_SECONDS):
        raise WaitTimeout(
            f"{name} has had no leader for {LEADER_ELECTION_SECONDS:.0f} s. Check "
            f"{ctx.state.installed(host, name).log_hint} on the control plane nodes, then run "
            "`pawl run`."
        )


def _proxy_unhealthy_reason(host: str, version: str, state: ClusterState) -> str | None:
    node = state.node_on(host)
    if node is None or node.kube_proxy is None:
        return f"kube-proxy on {host} does not respond yet."
    if node.kube_proxy != version:
        return f"kube-proxy on {host} reports version {node.kube_proxy}, not {version}."
    return None
