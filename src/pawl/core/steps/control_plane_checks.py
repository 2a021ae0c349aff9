"""The conditions for taking an etcd member or an API server out of service."""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from pawl.core.engine.context import Context
from pawl.core.engine.gate import Check
from pawl.core.model.actions import RepairComponent
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated, violated_if
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import StatePart
from pawl.core.rules import down_components, quorum
from pawl.core.rules.etcd import MAX_LAG_ENTRIES
from pawl.core.steps import etcd_health

API_SERVER = "kube-apiserver"
SERVING: frozenset[StatePart] = frozenset({"api", "balancer"})
"""The parts of the cluster state that show whether the API servers are serving traffic."""
_PARTS = {"etcd": etcd_health.ETCD, API_SERVER: SERVING}


def stop_conditions(
    ctx: Context, host: str, components: Collection[str], *, has_failed: bool = False
) -> list[Check]:
    """Return the conditions for an outage of these components on a host. Only etcd and the API
    server have any. `has_failed` selects the weaker conditions of an automatic rollback."""
    affected = [name for name in _PARTS if name in components]
    check = (
        _is_dispensable if has_failed or isinstance(ctx.step.action, RepairComponent) else can_stop
    )
    return [partial(check, ctx, host, affected)] if affected else []


async def can_stop(ctx: Context, host: str, components: Collection[str]) -> Verdict:
    """Check in one observation that the cluster can spare the host's etcd member or API server."""
    state = await ctx.observe(parts=frozenset(p for name in components for p in _PARTS[name]))
    if await are_crashing(ctx, host, components):
        return HOLDS
    if "etcd" in components and (verdict := _keeps_quorum(host, state)) != HOLDS:
        return verdict
    if API_SERVER not in components:
        return HOLDS
    entry = state.balancer_member(host)
    if entry and entry.admin == "ready" and len(state.api_servers) > 1 and _is_ready(host, state):
        # The watchdog on the load balancer's host can revert a drain.
        return Violated(f"The load balancer sends traffic to {host} again.")
    return _others_serve(ctx, host)


async def are_crashing(ctx: Context, host: str, components: Collection[str]) -> bool:
    """Return whether the host confirms that these components are down, so that their stop needs
    no redundancy. It is read again only if the last observation suggests that."""

    def are_all_crashing(state: ClusterState) -> bool:
        return all(down_components.is_crashing(state, host, name) for name in components)

    parts = frozenset(part for name in components for part in _PARTS[name])
    return are_all_crashing(ctx.state) and are_all_crashing(await ctx.observe(host, parts=parts))


async def can_drain(ctx: Context, host: str) -> Verdict:
    """Check that the other API servers can take over this one's traffic."""
    await ctx.observe(parts=SERVING)
    return _others_serve(ctx, host)


def serving_blocker(host: str, state: ClusterState) -> str | None:
    """Return why this API server cannot be stopped, or None if all the others are serving."""
    down = [a.host for a in state.api_servers if a.host != host and not state.is_serving(a.host)]
    if not down:
        return None
    return f"API server {', '.join(down)} is not serving, so {host} must keep running."


def _others_serve(ctx: Context, host: str) -> Verdict:
    state = ctx.state
    if state.api_server(host) is None:
        return Unknown(f"the state of API server {host} is unknown.")
    if ctx.ports.balancer and not state.balancer and len(state.api_servers) > 1:
        return Unknown(f"the load balancer could not be read, so {host} must keep running.")
    return violated_if(serving_blocker(host, state))


def _keeps_quorum(host: str, state: ClusterState) -> Verdict:
    member = state.member(host)
    if member is None:
        return Unknown(f"etcd's member list could not be read, or has no member on {host}.")
    if not member.healthy and quorum.healthy_others(state, host) and _is_needed(host, state):
        return Unknown(f"etcd member {host} does not respond, but may still be part of the quorum.")
    return violated_if(etcd_health.stop_blocker(host, MAX_LAG_ENTRIES, state))


async def _is_dispensable(ctx: Context, host: str, components: Collection[str]) -> Verdict:
    """Check that a component that failed to start has not since become essential.

    Its failure can make etcd and the API unreadable, so it is sufficient that the host reports the
    component as stopped or crashing. The load balancer is not needed.
    """
    if ctx.plan.is_repair:
        state = await ctx.observe(host, parts=SERVING | etcd_health.ETCD)
        if all(down_components.is_down(state, host, name) for name in components):
            return HOLDS
    state = await ctx.observe(
        host, parts=frozenset({"etcd", "api"} if API_SERVER in components else {"etcd"})
    )
    member, ready = state.member(host), [a.host for a in state.api_servers if a.ready]

    def may_work(component: str) -> bool:
        found, it = state.host(host), state.installed(host, component)
        is_stable = not it.restarts or state.taken_at - it.since >= down_components.STARTUP_SECONDS
        return not (found and found.reachable) or (it.state == "up" and is_stable)

    if "etcd" in components and len(ctx.plan.source.members or ctx.plan.source.disks) > 2:
        if member and member.healthy and _is_needed(host, state):
            return Violated(f"etcd member {host} has recovered, and the quorum depends on it.")
        # Members that respond and are all unhealthy have no quorum that the stop could break.
        has_no_quorum = member and member.version and not quorum.healthy_others(state, host)
        if may_work("etcd") and (not member or _is_needed(host, state)) and not has_no_quorum:
            return Unknown(f"etcd member {host} is running, and the quorum may depend on it.")
    if API_SERVER in components and len(state.api_servers) != 1:
        if ready == [host]:
            return Violated(f"API server {host} has recovered, and no other API server is ready.")
        if may_work(API_SERVER) and not ready and not any(a.version for a in state.api_servers):
            return Unknown(f"no API server responds, so {host} may be the only one that is ready.")
    return HOLDS


def _is_needed(host: str, state: ClusterState) -> bool:
    """Return whether the other healthy members of a redundant cluster are fewer than a quorum."""
    voters = len(state.voters)
    return voters > 2 and len(quorum.healthy_others(state, host)) < quorum.size(voters)


def _is_ready(host: str, state: ClusterState) -> bool:
    return any(a.host == host and a.ready for a in state.api_servers)
