"""Static pods that end and start anew with their kubelet: etcd member, API server, controllers.

    out of the balancer -> etcd's lead moved -> API server and member ended -> kubelet swapped
    -> both started -> all healthy -> back in

So the swap of such a kubelet is guarded as that of an etcd member and of an API server together.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from functools import partial

from pawl.engine.concurrent import gather
from pawl.engine.context import Context, Late, Why
from pawl.model.actions import SwapNode
from pawl.model.actions.controllers import CONTROLLERS
from pawl.model.errors import StepFailed, Temporary, Unreachable
from pawl.model.facts.cluster import ClusterState
from pawl.ports.observer import Part
from pawl.steps import api_server, controllers, etcd_health, startup_failure
from pawl.steps.component import HOST_EVERY, Untouched, fell, start, stop
from pawl.steps.reachability import reachable

PARTS: frozenset[Part] = api_server.SERVING | etcd_health.ETCD
SETTLED = 20.0
"""Seconds after its start in which a kubelet looks at each static pod at least once (its
fileCheckFrequency). A pod that it has not started anew by then stays as it is: so it is between two
patch releases."""


async def leave(ctx: Context, host: str, action: SwapNode) -> None:
    """Take the host's API server out of the balancer and etcd's lead from its member, as far as
    they run."""
    if not action.restarts:
        return
    found = await reachable(ctx, host)
    try:
        if api_server.COMPONENT in action.restarts and found.of(api_server.COMPONENT).up:
            await api_server.leave_balancer(ctx, host)
        if "etcd" in action.restarts and found.of("etcd").up:
            done = (n.host or n.name for n in ctx.state.nodes if n.kubelet == action.target)
            await etcd_health.before_stop(ctx, host, tuple(done))
    except StepFailed as error:  # an API server that was not stopped may serve as before
        if api_server.COMPONENT in action.restarts and found.of(api_server.COMPONENT).up:
            with suppress(StepFailed, Unreachable):
                await api_server.enter_balancer(ctx, host)
        if isinstance(error, Temporary):
            raise  # it is tried again
        raise Untouched(str(error)) from error


async def end_pods(ctx: Context, host: str, pods: Collection[str]) -> None:
    """End those of these static pods that run: controllers, then the API server, then etcd.

    Without its member, the writes that kept connections send during the server's shutdown delay
    fail (3 to 5 each time). If only the API server is ended, the new kubelet replaces etcd's pod
    late, and takes half a minute for it. Both were seen in the lab.
    """

    async def end(name: str) -> None:
        it = (await reachable(ctx, host)).of(name)
        if it.state in ("down", "failed"):
            return
        why = None if name in CONTROLLERS else must_run(ctx, host, (name,))
        await stop(ctx, host, name, it.version, why, PARTS)
        if name in CONTROLLERS:
            await controllers.free_lease(ctx, name, host, [])

    for turn in reversed(_turns(pods)):
        await gather(end, turn)


async def start_pods(ctx: Context, host: str, pods: Collection[str]) -> None:
    """Start these static pods, and wait until each is healthy before the next one needs it."""

    async def begin(name: str) -> None:
        found = await reachable(ctx, host)
        if not found.of(name).up:
            await start(ctx, host, name)
        try:
            await ctx.until(
                partial(sick, host, (name,)),
                host,
                seconds=max(ctx.timeouts.member_healthy, ctx.timeouts.apiserver_ready),
                stop=fell(found, name),
                parts=PARTS,
                hosts_every=0.0 if name in CONTROLLERS else HOST_EVERY,
            )
        except Late as late:
            raise startup_failure.StartFailed(str(late), name) from late

    for turn in _turns(pods):
        await gather(begin, turn)


def _turns(pods: Collection[str]) -> list[list[str]]:
    """Return static pods in groups, each after those that it needs."""
    turns = (("etcd",), (api_server.COMPONENT,), CONTROLLERS)
    return [[name for name in turn if name in pods] for turn in turns]


def must_run(ctx: Context, host: str, components: Collection[str]) -> Why:
    """Return what says why these components of a host must not be restarted now."""
    limit = ctx.policy.limits.etcd_lag_entries

    def why(state: ClusterState) -> str:
        if "etcd" in components and (told := etcd_health.must_run(host, limit, state)):
            return told
        serves = api_server.COMPONENT in components
        return api_server.must_serve(host, state) if serves else ""

    return why


async def settled(ctx: Context, host: str, action: SwapNode, times: int = 3) -> None:
    """Wait until every pod was started anew or stays, and all are healthy, `times` in a row; then
    let the API server take requests again."""
    if not action.restarts:
        return
    began = ctx.now()

    def why(state: ClusterState) -> str:
        found = state.host(host)
        if found is None or not found.reachable:
            return f"{host} does not answer."
        kubelet = found.of("kubelet").since
        for component in action.restarts:
            it = found.of(component)
            if it.state != "up":
                return f"{component} on {host} is {it.state or 'gone'}."
            if it.since < kubelet and ctx.now() - began < SETTLED:
                return f"the kubelet on {host} may start {component} anew yet."
        return sick(host, [c for c in action.restarts if c not in CONTROLLERS], state)

    before = {name: ctx.state.installed(host, name).restarts for name in action.restarts}

    def crash_loop(state: ClusterState) -> str:
        # One restart is caused by the new kubelet. Controllers exit while their API server is down.
        for name in (n for n in action.restarts if n not in CONTROLLERS):
            if state.installed(host, name).restarts - before[name] > startup_failure.CRASHES:
                return f"{name} on {host} is in a crash loop."
        return ""

    seconds = ctx.timeouts.member_healthy + ctx.timeouts.apiserver_ready
    try:
        await ctx.until(why, host, seconds=seconds, times=times, stop=crash_loop, parts=PARTS)
    except Late as late:
        ordered = (name for turn in _turns(action.restarts) for name in turn)
        culprit = next((name for name in ordered if sick(host, (name,), ctx.state)), "kubelet")
        failure = await startup_failure.diagnose(ctx, host, culprit, str(late), late)
        raise Late(failure.message()) from late
    if "etcd" in action.restarts:
        await etcd_health.caught_up(ctx, host)
    if api_server.COMPONENT in action.restarts:
        await api_server.enter_balancer(ctx, host)


def sick(host: str, pods: Collection[str], state: ClusterState) -> str:
    """Return why one of these static pods of a host is not healthy; "" where all are."""
    for name in pods:
        if name == "etcd":
            if told := etcd_health.not_healthy(host, state):
                return told
        elif name == api_server.COMPONENT:
            server = state.api_server(host)
            if not (server and server.ready):
                return f"API server {host} is not ready yet."
        elif not ((controller := state.controller(name, host)) and controller.healthy):
            return f"{name} on {host} is not healthy yet."
    return ""
