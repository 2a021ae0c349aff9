"""Upgrade an etcd member in place, keeping its data and member ID.

After a crash, the next attempt continues from the observed process state, selected version, health
and leadership. A member that is already stopped is completed first, because no other member may
stop while it is down.
"""

from contextlib import suppress
from functools import partial

from pawl.core.engine import gate
from pawl.core.engine.context import Context, WaitTimeout
from pawl.core.model.actions import (
    DefragmentEtcd,
    FinalizeControlPlane,
    UpgradeApiServerAndEtcd,
    UpgradeEtcdMember,
)
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.rules import health
from pawl.core.rules.etcd_data import old_binary_blocker
from pawl.core.steps import api_server, component, controllers, etcd_health, static_pods, v2_store
from pawl.core.steps.control_plane_checks import SERVING, stop_conditions
from pawl.core.steps.etcd_links import with_link_sampling
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import wait_for_host

PATCHED = "etcd-patched"
"""The milestone at which a member has caught up with the patch release that its upgrade needs."""


@performs(UpgradeEtcdMember)
async def upgrade_etcd_member(action: UpgradeEtcdMember, ctx: Context) -> str:
    """Upgrade one etcd member. If an API server uses only this member, it is taken out of service
    until the member is back."""
    host = (await wait_for_host(ctx, action.host)).name
    with_api_server = action.leaves_balancer(ctx.state)
    try:
        await _restart(ctx, action, with_api_server)
    except StepFailed:
        if with_api_server and health.works(ctx.state, host, "etcd"):
            with suppress(StepFailed, Unreachable):
                await api_server.start_and_rejoin(ctx, host)
        raise
    await etcd_health.wait_until_caught_up(ctx, host)
    if with_api_server:
        await api_server.start_and_rejoin(ctx, host)
    return f"etcd member {host} runs {action.target} with its original data."


@performs(UpgradeApiServerAndEtcd)
async def upgrade_api_server_and_etcd(action: UpgradeApiServerAndEtcd, ctx: Context) -> str:
    note = await _upgrade_local_member(ctx, action)
    return f"{await api_server.upgrade_api_server(action, ctx)} {note}"


@performs(FinalizeControlPlane)
async def finalize_control_plane(action: FinalizeControlPlane, ctx: Context) -> str:
    notes = [await _upgrade_local_member(ctx, action)] if action.members else []
    notes += [f"{c.component} runs {c.target}." for c in action.controllers]
    return " ".join((await api_server.finalize_api_server(action, ctx), *notes))


async def _upgrade_local_member(ctx: Context, action: ApiServerAction) -> str:
    """Stop an API server and upgrade its etcd member. The caller starts the server again.

    Only the component that fails is rolled back. If that is etcd, it returns to the last release
    that worked, and the engine restores the server.
    """
    host = await wait_for_host(ctx, action.host)
    if host.component(api_server.COMPONENT).up:
        timeout = ctx.timeouts.apiserver_ready
        await component.Upgrade(ctx, action, parts=SERVING, timeout=timeout).prepare()
    selected = host.component("etcd").selected_version
    *patches, last = action.members
    for patch in patches:
        # The host cannot show whether a stopped member has already run its selected release.
        if selected == last.target or (selected == patch.target and ctx.has_reached(PATCHED)):
            continue
        await _restart_and_catch_up(ctx, patch)
        ctx.reach(PATCHED)
    await _restart_and_catch_up(ctx, last)
    return f"Its etcd member runs {last.target} with its original data."


async def _restart_and_catch_up(ctx: Context, action: UpgradeEtcdMember) -> None:
    await _restart(ctx, action, with_api_server=True)
    await etcd_health.wait_until_caught_up(ctx, action.host, can_pause=False)


async def _restart(ctx: Context, action: UpgradeEtcdMember, with_api_server: bool) -> None:
    """Restart an etcd member with the new binary, and roll it back if it does not become
    healthy."""
    host, installed = action.host, ctx.state.installed(action.host, "etcd")
    affected = ("etcd", api_server.COMPONENT) if with_api_server else ("etcd",)
    is_only_api_server = with_api_server and len(ctx.state.api_servers) == 1
    rollback_blocker = partial(
        old_binary_blocker,
        new=action.target,
        old=action.source or action.target,
        is_first_start=True,
    )
    member = component.Upgrade(
        ctx,
        action,
        parts=etcd_health.ETCD | SERVING if with_api_server else etcd_health.ETCD,
        timeout=ctx.timeouts.member_healthy,
        flags=partial(etcd_flags.next_start, action.target, ctx.state.members, etcd=installed),
        previous_flags=partial(etcd_flags.for_rollback, action.source, installed.flags),
    )

    async def stop() -> None:
        while await member.needs_stop():
            await member.prepare(can_roll_back=not rollback_blocker(ctx.state))
            await v2_store.require_empty(ctx, host, action.target)
            prefer = upgraded_hosts(ctx.state, action.target)
            if with_api_server:
                leave = partial(_stop_api_server, ctx, host)
                await static_pods.prepare_stacked_stop(ctx, host, prefer, leave)
            else:
                await etcd_health.prepare_stop(ctx, host, prefer, ctx.policy.recovery_timeout)
            await member.stop(affected)

    await with_link_sampling(ctx.ports.etcd, ctx.state, host, stop)
    await member.install()
    try:
        await member.start()
        if is_only_api_server:
            await _start_api_server(ctx, host)
        await member.wait_until(partial(health.unready_reason, host, "etcd", action.target))
    except WaitTimeout as cause:
        async with member.rollback(cause, rollback_blocker) as version:
            if is_only_api_server:
                await _stop_api_server(ctx, host)
            # A slow member may have started, and raised the cluster version, since the last check.
            if reason := rollback_blocker(await ctx.observe(parts=etcd_health.ETCD)):
                raise StepFailed(reason) from cause
            await member.restart_previous()
            if is_only_api_server:
                await _start_api_server(ctx, host)
            await member.wait_until(partial(health.unready_reason, host, "etcd", version))
    await member.verify_checksum()


async def _stop_api_server(ctx: Context, host: str) -> None:
    """Drain the API server on an etcd member's host from the load balancer, and also stop it if
    both it and etcd are static pods.

    The kubelet calls the local API server before it starts a changed pod, and that call hangs while
    etcd is down. The member's downtime was 41 to 46 s with the API server running, and 12 s with it
    stopped (measured in the lab).
    """
    await api_server.leave_balancer(ctx, host)
    server = ctx.state.installed(host, api_server.COMPONENT)
    if server.pod and server.up and ctx.state.installed(host, "etcd").pod:
        await controllers.stop_leaders(ctx, host)
        await component.stop(ctx, host, api_server.COMPONENT, server.version)


async def _start_api_server(ctx: Context, host: str) -> None:
    """Start the cluster's only API server right after its etcd member, to shorten the downtime.

    A timeout is ignored here, so that it does not roll back etcd. `api_server.start_and_rejoin`
    retries the start later and reports any failure.
    """
    with suppress(WaitTimeout):
        await api_server.start(ctx, host)


@performs(DefragmentEtcd)
async def defragment_etcd(action: DefragmentEtcd, ctx: Context) -> str:
    """Defragment one etcd member, with the same safety checks as for stopping it."""
    host = action.host
    if (found := ctx.state.host(host)) and found.ssh:
        await wait_for_host(ctx, host)
    before = (await etcd_health.observe_members(ctx)).member(host)
    with_api_server = action.leaves_balancer(ctx.state)
    affected = ("etcd", api_server.COMPONENT) if with_api_server else ("etcd",)
    if not ctx.has_reached("defragmented"):
        await static_pods.leave_service(ctx, host, affected)
        conditions = stop_conditions(ctx, host, affected)
        async with gate.destructive(ctx, "defragment", host, conditions, on_host=False):
            await ctx.ports.etcd.defragment(host, ctx.timeouts.stage)
        ctx.reach("defragmented")
    await etcd_health.wait_until_caught_up(ctx, host)
    if with_api_server:
        await api_server.enter_balancer(ctx, host)
    old, new = (m.db_size / 1e6 if m else 0.0 for m in (before, ctx.state.member(host)))
    return f"defragmented etcd member {host} from {old:.0f} MB to {new:.0f} MB."


def upgraded_hosts(state: ClusterState, version: str) -> tuple[str, ...]:
    """Return the hosts of the voting etcd members that run the given version."""
    return tuple(m.host for m in state.voters if m.version == version)
