"""Stop and start the static pods that restart with a control plane node's kubelet.

Upgrading such a kubelet restarts the node's etcd member and API server, so it needs the safety
checks of both. The API server leaves the load balancer and etcd leadership is moved before the pods
stop, and the API server rejoins only after it and etcd are healthy.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from functools import partial

from pawl.core.engine.concurrent import gather
from pawl.core.engine.context import HOSTS_ONLY, Context, WaitTimeout
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.plural import abbreviate
from pawl.core.ports.observer import StatePart
from pawl.core.rules import health
from pawl.core.rules.health import CRASHES
from pawl.core.steps import api_server, controllers, etcd_health, startup_failure
from pawl.core.steps.component import (
    HOST_POLL_SECONDS,
    start,
    start_failure_check,
    stop,
)
from pawl.core.steps.control_plane_checks import SERVING
from pawl.core.steps.reachability import wait_for_host

PARTS: frozenset[StatePart] = SERVING | etcd_health.ETCD
_HEALTH_PARTS: dict[str, frozenset[StatePart]] = {
    "etcd": etcd_health.ETCD,
    api_server.COMPONENT: frozenset({"api"}),
}
"""The parts of the cluster state that show the health of a single static pod."""
DRAINED_WAIT_SECONDS = 5.0
"""The seconds for which a step waits for etcd with its API server out of service. This outlasts a
leader election."""
MIRROR_POD_SECONDS = 100.0
"""The longest wait for a mirror pod's status. The kubelet syncs each pod every 60 to 90 seconds."""


async def leave_service(ctx: Context, host: str, pods: Collection[str], kubelet: str = "") -> None:
    """Drain the host's API server from the load balancer, and move etcd leadership away.

    `pods` are the components that will stop. Nodes that run the version `kubelet` are preferred as
    the new leader, because they do not restart again.

    Raises:
        StepFailed: This was not possible. The API server is returned to the load balancer.
    """
    if not pods:
        return
    found = await wait_for_host(ctx, host)

    async def drain() -> None:
        if api_server.COMPONENT in pods and ctx.state.installed(host, api_server.COMPONENT).up:
            await api_server.leave_balancer(ctx, host)

    try:
        if "etcd" in pods and found.component("etcd").up:
            upgraded = (n.host or n.name for n in ctx.state.nodes if n.kubelet == kubelet)
            await prepare_stacked_stop(ctx, host, tuple(upgraded), drain)
        else:
            await drain()
    except StepFailed:  # Nothing was stopped, so the API server can serve again.
        if api_server.COMPONENT in pods and found.component(api_server.COMPONENT).up:
            with suppress(StepFailed, Unreachable):
                await api_server.enter_balancer(ctx, host)
        raise


async def prepare_stacked_stop(
    ctx: Context, host: str, prefer: tuple[str, ...], leave: Callable[[], Awaitable[None]]
) -> None:
    """Take an API server out of service, and prepare the etcd member on its host for a stop.

    Whenever the other members or their links need time to recover, the API server keeps serving or
    returns to service.

    Args:
        prefer: The hosts to try first as the new etcd leader.
        leave: Takes the API server out of service. It must be idempotent.

    Raises:
        WaitTimeout: etcd did not recover within `policy.recovery_timeout`.
    """
    seconds = ctx.policy.recovery_timeout
    deadline = ctx.now() + seconds
    blocker = partial(etcd_health.peer_blocker, ctx, host)
    while True:
        await api_server.wait_in_service(ctx, host, blocker, seconds)
        is_last_attempt = ctx.now() >= deadline
        await leave()
        try:
            return await etcd_health.prepare_stop(ctx, host, prefer, DRAINED_WAIT_SECONDS)
        except WaitTimeout:
            if is_last_attempt:
                raise


async def stop_pods(
    ctx: Context,
    host: str,
    pods: Collection[str],
    *,
    has_failed: bool = False,
    restart_versions: Mapping[str, str] | None = None,
) -> None:
    """Stop the running static pods in order: controllers, API server, etcd.

    The order matters, as seen in the lab. If etcd stops first, writes fail during the API server's
    shutdown delay (3 to 5 each time). If only the API server is stopped, the new kubelet takes half
    a minute to replace the etcd pod. `has_failed` selects the conditions of an automatic rollback.
    If the step does not finish, a pod returns with its version in `restart_versions`, or else with
    its running version.
    """

    async def stop_pod(name: str) -> None:
        it = (await wait_for_host(ctx, host)).component(name)
        if it.state in ("down", "failed"):
            return
        version = (restart_versions or {}).get(name) or it.version
        await stop(ctx, host, name, version, has_failed=has_failed)
        if name in CONTROLLERS:
            await controllers.release_lease(ctx, name, host)

    for group in reversed(_start_groups(pods)):
        await gather(stop_pod, group)


async def start_pods(ctx: Context, host: str, pods: Collection[str]) -> None:
    """Start the static pods in dependency order, waiting until each group is healthy."""

    async def start_pod(name: str) -> None:
        found = await wait_for_host(ctx, host)
        if not found.component(name).up:
            await start(ctx, host, name)
        try:
            await ctx.until(
                partial(unhealthy_reason, host, (name,)),
                host,
                seconds=max(ctx.timeouts.member_healthy, ctx.timeouts.apiserver_ready),
                abort_if=start_failure_check(found, name),
                parts=_HEALTH_PARTS.get(name, HOSTS_ONLY),
                hosts_every=0.0 if name in CONTROLLERS else HOST_POLL_SECONDS,
            )
        except WaitTimeout as late:
            raise startup_failure.StartFailed(str(late), name) from late

    for group in _start_groups(pods):
        await gather(start_pod, group)


def _start_groups(pods: Collection[str]) -> list[list[str]]:
    """Group the static pods in the order in which they must start."""
    groups = (("etcd",), (api_server.COMPONENT,), CONTROLLERS)
    return [[name for name in group if name in pods] for group in groups]


async def rejoin(ctx: Context, host: str, pods: Collection[str], times: int = 3) -> None:
    """Wait for the static pods to be healthy, then return the API server to the load balancer.

    Each pod must have restarted under the new kubelet or be known to keep running, and all must be
    healthy in `times` consecutive polls.
    """
    if not pods:
        return
    began = ctx.now()

    def settled(state: ClusterState) -> str | None:
        found = state.host(host)
        if found is None or not found.reachable:
            return f"{host} is unreachable."
        for component in pods:
            it = found.component(component)
            if it.state != "up":
                return f"{component} on {host} is {it.state or 'gone'}."
            reason = api_server.pending_restart_reason(host, component, state)
            if reason and ctx.now() - began < api_server.FILE_CHECK_SECONDS:
                return reason
        return unhealthy_reason(host, [c for c in pods if c not in CONTROLLERS], state)

    before = {name: ctx.state.installed(host, name).restarts for name in pods}

    def crash_loop_reason(state: ClusterState) -> str | None:
        # One restart is caused by the new kubelet. Controllers exit while their API server is down.
        for name in (n for n in pods if n not in CONTROLLERS):
            if state.installed(host, name).restarts - before[name] > CRASHES:
                return f"{name} on {host} is in a crash loop."
        return None

    seconds = ctx.timeouts.member_healthy + ctx.timeouts.apiserver_ready
    try:
        await ctx.until(
            settled, host, seconds=seconds, times=times, abort_if=crash_loop_reason, parts=PARTS
        )
    except WaitTimeout as late:
        ordered = (name for group in _start_groups(pods) for name in group)
        culprit = next(
            (name for name in ordered if unhealthy_reason(host, (name,), ctx.state)), "kubelet"
        )
        failure = await startup_failure.explain(ctx, host, culprit, str(late), late)
        raise WaitTimeout(failure.message()) from late
    if "etcd" in pods:
        await etcd_health.wait_until_caught_up(ctx, host)
    if api_server.COMPONENT in pods:
        await api_server.enter_balancer(ctx, host)


def unhealthy_reason(host: str, pods: Collection[str], state: ClusterState) -> str | None:
    """Return why one of these static pods is unhealthy, or None if all are healthy."""
    for name in pods:
        if reason := health.unready_reason(host, name, "", state):
            return reason
    return None


async def pending_mirror_pods_note(ctx: Context) -> str:
    """Wait until no mirror pod of the control plane is Pending. Return a note if one remains.

    A mirror pod can stay Pending for a minute after its API server is ready, which looks like a
    failure in kubectl. pawl checks the components directly, so this never fails a step.
    """
    nodes = [node.name for a in ctx.state.api_servers if (node := ctx.state.node_on(a.host))]

    async def pending() -> str | None:
        ctx.safe_point()
        found = await gather(ctx.ports.kube.pods_on, nodes)
        names = [pod.name for pods in found for pod in pods if pod.mirror and pod.pending]
        return f"Mirror pod {abbreviate(names)} is still Pending." if names else None

    note = await ctx.poll(pending, MIRROR_POD_SECONDS, HOST_POLL_SECONDS)
    return f" {note} The control plane itself passed its health checks." if note else ""
