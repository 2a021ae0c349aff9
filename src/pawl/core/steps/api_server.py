"""Restart one API server with a new binary or a new `--emulated-version`, without causing any
client request to fail.

The server is drained from the load balancer before it stops, and closes its remaining connections
during its shutdown delay. It rejoins only after it reports ready, with the planned version and
emulation, at its own address.

The old binary remains a valid rollback as long as no data is stored in a newer format, which
emulation ensures. If a server fails to start during finalization, the rollback re-enables emulation
on the new binary.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from pawl.core.drain.execution.node_markers import pause_if_repeated
from pawl.core.engine import gate
from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import Condition, Context, Interrupted, WaitTimeout
from pawl.core.model.actions import (
    EmulateApiServer,
    FinalizeApiServer,
    UpgradeApiServer,
    UpgradeController,
)
from pawl.core.model.actions.api_server import ApiServerAction
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import BalancerMember, ClusterState, Host
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.settings.balancing import BalancerTiming
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.ports.balancer import Balancer
from pawl.core.rules import health, skew
from pawl.core.steps import component, controllers
from pawl.core.steps.control_plane_checks import SERVING, are_crashing, can_drain, serving_blocker
from pawl.core.steps.executors import performs
from pawl.core.steps.reachability import wait_for_host

COMPONENT = "kube-apiserver"
RESTART_AFTER_SECONDS = 15.0
"""The seconds for which a fault elsewhere must last before pawl starts an API server that it has
just stopped. A restart takes about as long, so it would not help during a shorter fault."""
FILE_CHECK_SECONDS = 20.0
"""The seconds (the kubelet's fileCheckFrequency) that pawl waits for a new kubelet to restart a
static pod. A pod that has not been restarted by then keeps running, as happens in a patch upgrade.
"""


@performs(UpgradeApiServer)
async def upgrade_api_server(action: UpgradeApiServer, ctx: Context) -> str:
    installed = (await wait_for_host(ctx, action.host)).component(COMPONENT)
    is_old = installed.selected_version == action.source
    previous = flags.emulated_minor(installed.flags) if is_old else ""
    source, minor = Version.parse(action.source or action.target), Minor.parse(action.target)
    if ctx.plan.target.two_step and skew.can_emulate(source, minor):
        # An earlier attempt may have removed the flag. A failed rollback must not finalize.
        previous = previous or str(minor)
    if not ctx.plan.is_rollback and _was_finalized(action.host, minor, ctx.state):
        action = replace(action, emulate="")
    await _restart(ctx, action, previous)
    emulates = f", emulates {action.emulate}" if action.emulate else ""
    return f"API server {action.host} runs {action.target}{emulates} and is ready."


def _was_finalized(host: str, minor: Minor, state: ClusterState) -> bool:
    """Return whether the host's kubelet and another API server already have a minor version, as
    after another tool has restored an old manifest. Emulation would only cost a second restart."""
    served = (effective_api_server_minor(a, state) for a in state.api_servers if a.host != host)
    kubelet = minor_of(state.installed(host, "kubelet").running_version)
    return bool(kubelet and kubelet >= minor) and any(each and each >= minor for each in served)


@performs(FinalizeApiServer)
async def finalize_api_server(action: FinalizeApiServer, ctx: Context) -> str:
    host = await wait_for_host(ctx, action.host)
    await _restart(ctx, action, previous_emulation_of(ctx, host))
    return f"API server {action.host} serves {action.target} without emulation."


@performs(EmulateApiServer)
async def emulate_api_server(action: EmulateApiServer, ctx: Context) -> str:
    await _restart(ctx, action, "")
    return f"API server {action.host} emulates {action.emulate} again."


async def _restart(ctx: Context, action: ApiServerAction, previous_emulation: str) -> None:
    """Restart the API server with the planned binary version and `--emulated-version`, and roll it
    back if it does not become healthy."""
    host = action.host
    server = component.Upgrade(
        ctx,
        action,
        parts=SERVING,
        timeout=ctx.timeouts.apiserver_ready,
        flags=partial(flags.with_emulation, minor=action.emulate),
        previous_flags=partial(flags.with_emulation, minor=previous_emulation),
    )
    try:
        while await server.needs_stop():
            await server.prepare()
            await _drain(ctx, host)
            await controllers.stop_leaders(ctx, host)
            await server.stop()
        await server.install()
        try:
            await server.start()
            await server.wait_until(partial(unready_reason, host, action.target, action.emulate))
        except WaitTimeout as cause:
            async with server.rollback(cause) as version:
                await server.restart_previous()
                await server.wait_until(partial(unready_reason, host, version, previous_emulation))
        await server.verify_checksum()
    except component.RolledBack:
        await _rejoin(ctx, host)
        raise
    await enter_balancer(ctx, host)
    await _upgrade_controllers(ctx, action)
    await controllers.start_stopped(ctx, host)


async def _upgrade_controllers(ctx: Context, action: ApiServerAction) -> None:
    """Upgrade the controllers that share a server's restart, all at once.

    An error is raised only at the end, so that it cannot interrupt another controller's rollback.
    """

    async def upgrade(change: UpgradeController) -> StepFailed | Unreachable | None:
        try:
            await controllers.upgrade_controller(change, ctx)
        except (StepFailed, Unreachable) as error:
            return error
        return None

    if error := next(filter(None, await gather(upgrade, action.controllers)), None):
        raise error


async def _drain(ctx: Context, host: str) -> None:
    """Drain the API server from the load balancer, and re-enable it if the drain times out."""
    try:
        await leave_balancer(ctx, host)
    except WaitTimeout:
        with suppress(StepFailed, Unreachable):
            await enter_balancer(ctx, host)
        raise


def previous_emulation_of(ctx: Context, host: Host) -> str:
    """Return the minor version that the host's API server emulated before this step.

    If an earlier attempt has already removed its flag, the other API servers' value is used.
    """
    if own := flags.emulated_minor(host.component(COMPONENT).flags):
        return own
    others = {flags.emulated_minor(h.component(COMPONENT).flags) for h in ctx.state.hosts} - {""}
    return min(others, default="")


def unready_reason(host: str, version: str, emulate: str, state: ClusterState) -> str | None:
    """Return why the API server is not ready with the expected binary version and emulated version,
    or None if it is."""
    server = state.api_server(host)
    # Servers before 1.33 do not report their emulated version. Their flags were compared instead.
    emulated = server.emulation_version if server and server.version == version else None
    if emulated and Minor.parse(emulated) != (expected := Minor.parse(emulate or version)):
        return f"API server {host} emulates {emulated}, not {expected}."
    return health.unready_reason(host, COMPONENT, version, state)


async def balancer_entry(
    balancer: Balancer, host: str, state: ClusterState
) -> BalancerMember | None:
    """Return an API server's entry in the load balancer, or None if it has none.

    If the cluster state has no entry, the load balancer is queried directly, so that an unreachable
    one raises `Unreachable` instead of appearing empty.
    """
    found = state.balancer_member(host)
    if found is not None:
        return found
    return next((m for m in await balancer.members() if m.host == host), None)


async def wait_in_service(
    ctx: Context, host: str, blocker: Callable[[], Awaitable[str | None]], seconds: float
) -> None:
    """Wait for a fault on other hosts to end, and return this host's API server to service in the
    meantime if pawl has already drained or stopped it.

    Raises:
        WaitTimeout: `blocker` still returns a reason after `seconds`.
    """
    restart_at: float | None = ctx.now() + RESTART_AFTER_SECONDS

    async def check() -> str | None:
        nonlocal restart_at
        if reason := await blocker():
            with suppress(StepFailed, Unreachable):  # The fault remains the error to report.
                if restart_at is not None and ctx.now() >= restart_at:
                    restart_at = None
                    await _revert_stop(ctx, host)
                await _revert_drain(ctx, host)
        return reason

    await ctx.wait_for(check, seconds)
    if restart_at is None:
        await wait_for_host(ctx, host)  # The caller must see that the server is running again.


async def _revert_stop(ctx: Context, host: str) -> None:
    """Start an API server that pawl has stopped, unless pawl has also stopped its etcd member."""
    state = await ctx.observe(host, parts=SERVING)
    server, etcd = state.installed(host, COMPONENT), state.installed(host, "etcd")
    if server.stopped_by_pawl and etcd.up:
        await start(ctx, host)


async def _revert_drain(ctx: Context, host: str) -> None:
    """Return a drained API server and its controllers to service if the server is ready."""
    state = await ctx.observe(parts=SERVING)
    member = state.balancer_member(host)
    if health.works(state, host, COMPONENT):
        if member and member.admin != "ready":
            await enter_balancer(ctx, host)
        await controllers.start_stopped(ctx, host)


async def leave_balancer(ctx: Context, host: str) -> None:
    """Drain the API server from the load balancer, and wait for in-flight requests to finish.

    The last serving API server is never drained. If this one is already drained and another has
    failed since, it is re-enabled until the other recovers. In a cluster with a single API server,
    nothing is drained.
    """
    state = await ctx.observe(parts=SERVING)
    if [a.host for a in state.api_servers] == [host] or await are_crashing(ctx, host, [COMPONENT]):
        return

    async def blocker() -> str | None:
        return serving_blocker(host, await ctx.observe(parts=SERVING))

    await wait_in_service(ctx, host, blocker, ctx.policy.recovery_timeout)
    await drain(ctx, host)


async def drain(ctx: Context, host: str) -> None:
    """Drain an API server as `leave_balancer` does, but do not wait for the other servers."""
    state = ctx.state
    balancer = ctx.ports.balancer
    if balancer is None:
        return
    entry = await balancer_entry(balancer, host, state)
    if entry is None:
        return
    drained = entry.admin != "ready"
    seconds = min(ctx.timeouts.apiserver_ready, ctx.policy.recovery_timeout)
    config, conditions = ctx.ports.config.load_balancer, [partial(can_drain, ctx, host)]

    async def check_and_drain() -> None:
        async with gate.destructive(
            ctx, "drain-balancer", host, conditions, timed_by=config.host if config else ""
        ) as permit:
            await balancer.drain(entry.name, permit.epoch, permit.uptime)

    while True:
        if not drained:
            await ctx.check_then_act(check_and_drain)
        try:
            await ctx.until(partial(_drain_blocker, host), seconds=seconds, parts=SERVING)
            await _wait_for_idle(ctx, balancer, entry)
            return
        except DrainReverted:
            pause_if_repeated(
                ctx,
                (host, "drain"),
                f"The load balancer sends traffic to {host} again, although pawl has drained it "
                "twice. Find out what re-enables it, then run `pawl run`.",
            )
            drained = False


class DrainReverted(Exception):
    """An API server that pawl drained from the load balancer is receiving new connections again,
    for example after a load balancer restart."""


def _drain_blocker(host: str, state: ClusterState) -> str | None:
    """Return why an API server cannot yet be confirmed as drained from the load balancer, or None
    if it is drained. Raises `DrainReverted` if the drain was undone."""
    member = state.balancer_member(host)
    if member is None:
        return f"the load balancer does not report whether {host} is drained."
    if member.admin == "ready":
        raise DrainReverted
    return None


async def _wait_for_idle(ctx: Context, balancer: Balancer, entry: BalancerMember) -> None:
    """Wait until a drained API server receives no new connections, and its in-flight requests have
    had time to finish.

    Clients such as kubelets and controllers reuse their HTTP/2 connections indefinitely, so a busy
    server never becomes idle. It closes those connections with a GOAWAY after its shutdown delay;
    waiting for them would only prolong the reduced redundancy.

    Some load balancers keep sending new connections for minutes after they report a server as
    drained, so pawl counts the connections. One that reports the end of the last request ends the
    wait, if two polls agree and no connection has arrived between them. If the run is stopped
    during this wait, the server is re-enabled first.
    """
    host, times = entry.host, _balancer_times(ctx)
    drained_at = last_connection_at = ctx.now()
    last_count: int | None = None
    was_released = False
    while True:
        state = await ctx.observe(parts=frozenset({"balancer"}))
        _drain_blocker(host, state)
        member = state.balancer_member(host)
        is_released = times.reports_release and member is not None and member.admin == "maint"
        count = await balancer.connection_count(entry.name)
        now = ctx.now()
        if count is None or count != last_count:
            last_count, last_connection_at = count, now
        elif was_released and is_released:
            return
        was_released = is_released
        elapsed = now - drained_at
        if elapsed >= times.drain_delay and now - last_connection_at >= times.idle_time:
            return
        if elapsed >= times.drain_timeout:
            verb = "may still be" if count is None else "are still"
            ctx.waiting(
                f"New connections {verb} arriving {elapsed:.0f} s after {host} was drained. "
                "Stopping it anyway; its graceful shutdown will close them."
            )
            return
        ctx.waiting(f"waiting for the load balancer to stop sending new connections to {host}.")
        try:
            ctx.safe_point()
        except Interrupted:
            async with ctx.effect("enable-balancer", host) as epoch:
                await balancer.enable(entry.name, epoch)
            raise
        await ctx.sleep(times.poll_interval)


def _balancer_times(ctx: Context) -> BalancerTiming:
    """Return how long the configured type of load balancer takes to take an API server out of
    service and to return it to service."""
    config = ctx.ports.config.load_balancer
    return config.times if config else BalancerTiming()


async def start(ctx: Context, host: str) -> None:
    """Start the API server if it is not running."""
    if not (await wait_for_host(ctx, host)).component(COMPONENT).up:
        await component.start(ctx, host, COMPONENT)


async def start_and_rejoin(ctx: Context, host: str) -> None:
    """Start the API server if needed, and return it to the load balancer once it is ready."""
    await start(ctx, host)
    await _rejoin(ctx, host)


async def _rejoin(ctx: Context, host: str) -> None:
    """Return the API server to the load balancer, and start the controllers that depend on it."""
    await enter_balancer(ctx, host)
    await controllers.start_stopped(ctx, host)


async def enter_balancer(ctx: Context, host: str) -> None:
    """Return the API server to the load balancer once it is ready, and wait until it is in use.

    A load balancer that pawl does not control is given time to notice through its health check.
    """
    state = await ctx.observe(parts=SERVING)
    balancer, config = ctx.ports.balancer, ctx.ports.config.load_balancer
    ready = partial(health.unready_reason, host, COMPONENT, "")
    entry = await balancer_entry(balancer, host, state) if balancer else None
    if balancer and entry:
        await _join(ctx, balancer, entry, ready)
    if config and not config.is_managed:
        seconds = config.detection_time
        timeout = ctx.timeouts.apiserver_ready + seconds
        why = f"API server {host} is ready; waiting {seconds:g} s for the load balancer to use it."
        await ctx.wait_until_stable(
            ready, stable_seconds=seconds, seconds=timeout, parts=frozenset({"api"}), why=why
        )


async def _join(ctx: Context, balancer: Balancer, entry: BalancerMember, ready: Condition) -> None:
    """Enable a server in the load balancer once it is ready, and wait for its health check."""
    host = entry.host
    if entry.admin != "ready":
        await _wait_for_restart_by_kubelet(ctx, host)
    await ctx.until(ready, seconds=ctx.timeouts.apiserver_ready, parts=SERVING)
    if entry.admin != "ready":
        async with ctx.effect("enable-balancer", host) as epoch:
            await balancer.enable(entry.name, epoch)

    def up(state: ClusterState) -> str | None:
        member = state.balancer_member(host)
        if member is None or member.admin != "ready":
            return f"{host} is not in the load balancer yet."
        return None if member.check == "up" else f"the load balancer still reports {host} as down."

    times = _balancer_times(ctx)
    await ctx.until(
        up,
        seconds=ctx.timeouts.apiserver_ready + 2 * times.registration_time,
        times=times.ready_polls,
        every=times.poll_interval,
        parts=SERVING,
    )


async def _wait_for_restart_by_kubelet(ctx: Context, host: str) -> None:
    """Give a kubelet that has just started the time to restart the host's drained API server.

    The wait ends early if the other API servers cannot serve without this one.
    """

    def reason(state: ClusterState) -> str | None:
        server = state.installed(host, COMPONENT)
        is_new = health.uptime(state, host, "kubelet") < FILE_CHECK_SECONDS
        if is_new and server.pod and server.up and not serving_blocker(host, state):
            return pending_restart_reason(host, COMPONENT, state)
        return None

    async def pending() -> str | None:
        return reason(await ctx.observe(host, parts=SERVING))

    if reason(ctx.state):
        await ctx.poll(pending, FILE_CHECK_SECONDS)


def pending_restart_reason(host: str, name: str, state: ClusterState) -> str | None:
    """Return a reason to wait if a static pod is older than its kubelet, or None."""
    if state.installed(host, name).since < state.installed(host, "kubelet").since:
        return f"the kubelet on {host} may still restart {name} (up to {FILE_CHECK_SECONDS:g} s)."
    return None
