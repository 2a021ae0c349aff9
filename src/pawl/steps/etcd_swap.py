"""An etcd member's binary in place: same data, same member id.

Killed anywhere, the next attempt finds which of the states of `component.perform` holds, because
process, link, health and leadership decide it. A member that is already stopped is finished first:
with it down nothing else may be.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from pawl.engine.context import Context, Late
from pawl.model.actions import SwapEtcdMember
from pawl.model.errors import StepFailed, Unreachable
from pawl.model.facts import etcd_flags, stacked
from pawl.model.facts.cluster import ClusterState
from pawl.model.version import Minor, minor_of
from pawl.rules import drift
from pawl.steps import api_server, component, etcd_health, kubelet_restart
from pawl.steps.executors import performs


def upgraded(state: ClusterState, version: str) -> tuple[str, ...]:
    return tuple(m.host for m in state.voters if m.version == version)


def old_binary_refused(host: str, source: str, state: ClusterState) -> str:
    """Return why `source` cannot start on this data any more; "" if it can.

    The other members tell; of a static pod that is the only member, it does itself."""
    alone = len(state.members) == 1 and state.installed(host, "etcd").pod
    others = [m for m in state.members if alone or m.host != host]
    told = [m.cluster_version for m in others if m.cluster_version]
    minors = [minor for text in told if (minor := minor_of(text))]
    if minors and source and max(minors) > Minor.parse(source):
        return f"the cluster version is {max(minors)} already, and etcd {source} refuses that."
    return ""


def healthy_at(host: str, version: str, state: ClusterState) -> str:
    member = state.member(host)
    if member is None or member.version is None:
        return f"etcd member {host} does not answer yet{drift.because('etcd', host, state)}."
    if member.version != version:
        return f"etcd member {host} answers as {member.version}, not {version}."
    return "" if member.healthy else f"etcd member {host} cannot serve a linearizable read yet."


def runs(host: str, version: str, state: ClusterState) -> bool | None:
    member = state.member(host)
    return None if member is None or member.version is None else member.version == version


@performs(SwapEtcdMember)
async def swap_etcd_member(action: SwapEtcdMember, ctx: Context) -> str:
    host = action.host

    member = ctx.state.member(host)
    beside = member is not None and stacked.asks_only(member, ctx.state)

    async def leave() -> None:
        if beside:
            await _stop_api_server(ctx, host)
        await etcd_health.before_stop(ctx, host, upgraded(ctx.state, action.target))

    try:
        await _swap(ctx, action, leave, beside)
    except StepFailed:
        if beside and not etcd_health.not_healthy(host, ctx.state):
            with suppress(StepFailed, Unreachable):
                await api_server.serve_again(ctx, host)
        raise
    await etcd_health.caught_up(ctx, host)
    if beside:
        await api_server.serve_again(ctx, host)
    return f"etcd member {host} runs {action.target} on its own data."


async def _stop_api_server(ctx: Context, host: str) -> None:
    """Take the API server that asks this member alone out of the balancer; where both are static
    pods it is stopped too. A kubelet asks the API server beside it before it starts a changed pod,
    and that one hangs without its etcd: 41 to 46 s without the member, 12 s with its API server
    stopped before (measured, docs/benchmarks.md)."""
    await api_server.leave_balancer(ctx, host)
    server = ctx.state.installed(host, api_server.COMPONENT)
    if server.pod and server.up and ctx.state.installed(host, "etcd").pod:
        why = partial(api_server.must_serve, host)
        await component.stop(
            ctx, host, api_server.COMPONENT, server.version, why, api_server.SERVING
        )


async def _start_beside(ctx: Context, host: str) -> None:
    """Start the only API server as soon as its etcd member runs. That it is late is no fault of the
    member, which stays as it is: `serve_again` starts it once more, and tells."""
    with suppress(Late):
        await api_server.start(ctx, host)


async def _swap(
    ctx: Context, action: SwapEtcdMember, leave: Callable[[], Awaitable[None]], beside: bool
) -> None:
    """Exchange the binary.

    `beside`: the host's API server uses this member alone, and is out of service with it. The only
    one there is starts as soon as etcd does, since nobody else answers requests meanwhile.
    """
    host = action.host
    stops = ("etcd", api_server.COMPONENT) if beside else ("etcd",)
    alone = beside and len(ctx.state.api_servers) == 1
    etcd = ctx.state.installed(host, "etcd")
    await component.perform(
        ctx,
        component.Swap(
            host=host,
            component="etcd",
            source=action.source,
            target=action.target,
            flags=partial(etcd_flags.next_start, action.target, ctx.state.members, etcd=etcd),
            flags_before=partial(etcd_flags.as_before, action.source, etcd.flags),
            runs=partial(runs, host, action.target),
            healthy=partial(healthy_at, host, action.target),
            healthy_before=partial(healthy_at, host, action.source),
            parts=etcd_health.ETCD | api_server.SERVING if beside else etcd_health.ETCD,
            seconds=ctx.timeouts.member_healthy,
            leave=leave,
            started=partial(_start_beside, ctx, host) if alone else component.nothing,
            goes_back=partial(_stop_api_server, ctx, host) if alone else component.nothing,
            must_run=kubelet_restart.must_run(ctx, host, stops),
            closed=partial(old_binary_refused, host, action.source),
        ),
    )
