"""The conditions for taking an etcd member or an API server out of service."""

from collections.abc import Collection
from functools import partial

from msgspec.structs import replace

from pawl.core.engine.context import Context
from pawl.core.engine.gate import Check
from pawl.core.model.actions import RepairComponent
from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated, violated_if
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.ports.observer import StatePart
from pawl.core.rules import health, quorum
from pawl.core.rules.etcd import MAX_LAG_ENTRIES
from pawl.core.rules.health import API_SERVER
from pawl.core.steps import etcd_health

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
    is_routed = entry is not None and entry.admin == "ready" and len(state.api_servers) > 1
    if is_routed and health.works(state, host, API_SERVER):
        # The watchdog on the load balancer's host can revert a drain.
        return Violated(f"The load balancer sends traffic to {host} again.")
    return _others_serve(ctx, host)


async def are_crashing(ctx: Context, host: str, components: Collection[str]) -> bool:
    """Return whether the host confirms that these components are down, so that their stop needs
    no redundancy. It is read again only if the last observation suggests that."""

    def are_all_crashing(state: ClusterState) -> bool:
        return all(health.assess(state, host, name).is_crashing for name in components)

    parts = frozenset(part for name in components for part in _PARTS[name])
    return are_all_crashing(ctx.state) and are_all_crashing(await ctx.observe(host, parts=parts))


async def can_drain(ctx: Context, host: str) -> Verdict:
    """Check that the other API servers can take over this one's traffic."""
    if isinstance(ctx.step.action, RepairComponent):
        return await _is_dispensable(ctx, host, [API_SERVER])
    await ctx.observe(parts=SERVING)
    return _others_serve(ctx, host)


def serving_blocker(host: str, state: ClusterState) -> str | None:
    """Return why this API server cannot be stopped, or None if all the others are serving."""
    others = [a.host for a in state.api_servers if a.host != host]
    if down := [other for other in others if not state.is_serving(other)]:
        return f"API server {', '.join(down)} is not serving, so {host} must keep running."
    if health.assess(state, host, API_SERVER).status == "healthy":
        for other in (health.assess(state, other, API_SERVER) for other in others):
            if other.status == "unstable":
                return f"{other}, so {host} must keep running."
    return None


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
    if not member.healthy and len(state.voters) > 1 and quorum.may_break_quorum(state, host):
        return Unknown(_describe_risk(state, host, "etcd"))
    return violated_if(etcd_health.stop_blocker(host, MAX_LAG_ENTRIES, state))


async def _is_dispensable(ctx: Context, host: str, components: Collection[str]) -> Verdict:
    """Check that neither the quorum nor the API depends on a component that has failed.

    The other members and servers need not be healthy. An automatic rollback may also stop the only
    API server or one of two etcd members, because its plan has announced that downtime.
    """
    is_repair = ctx.plan.is_repair
    if is_repair:
        state = await ctx.observe(host, parts=SERVING | etcd_health.ETCD)
    else:  # A rollback must not wait for an unreachable load balancer, or trust its old state.
        state = replace(await ctx.observe(host, parts=frozenset({"etcd", "api"})), balancer=())
    at_risk = []
    has_spare_member = len(ctx.plan.source.members or ctx.plan.source.disks) > 2
    if (is_repair or has_spare_member) and quorum.may_break_quorum(state, host):
        at_risk.append("etcd")
    others = (a.host for a in state.api_servers if a.host != host)
    if (is_repair or len(state.api_servers) != 1) and not any(map(state.is_serving, others)):
        server, own = state.api_server(host), health.assess(state, host, API_SERVER)
        if own.works or not (own.status == "down" or (server and server.version)):
            at_risk.append(API_SERVER)
    for name in (name for name in at_risk if name in components):
        if health.works(state, host, name):
            return Violated(_describe_risk(state, host, name))
        is_proven = name == "etcd" and health.has_proven_quorum(state)
        if is_proven or not _has_just_crashed(state, host, name):
            return Unknown(_describe_risk(state, host, name))
    if API_SERVER in components and _serves_only_other_clients(state, host):
        return Unknown(
            f"API server {host} does not respond to pawl, but passes the load balancer's health "
            "check. Check the route from this machine to it."
        )
    return HOLDS


def _serves_only_other_clients(state: ClusterState, host: str) -> bool:
    """Return whether the load balancer sends traffic to an API server that pawl cannot reach."""
    entry = state.balancer_member(host)
    is_routed = entry is not None and (entry.admin, entry.check) == ("ready", "up")
    is_unknown = health.assess(state, host, API_SERVER).status == "unknown"
    return is_routed and is_unknown and not _has_just_crashed(state, host, API_SERVER)


def _has_just_crashed(state: ClusterState, host: str, component: str) -> bool:
    """Return whether the host reports that a component is not running, or is between crashes."""
    found, it = state.host(host), state.installed(host, component)
    is_failing = it.state != "up" or (it.restarts and not health.is_stable(state, host, component))
    return bool(found and found.reachable and is_failing)


def _describe_risk(state: ClusterState, host: str, component: str) -> str:
    found = health.assess(state, host, component)
    dependent = "the quorum" if component == "etcd" else "the API"
    if found.works:
        return f"{found.subject} works again, and {dependent} depends on it."
    return f"{found}. It is not confirmed to be down, and {dependent} may depend on it."
