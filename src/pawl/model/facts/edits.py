"""Return a copy of a cluster's state in which one fact differs.

Steps use these functions to say what the cluster looks like while and after they run.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from pawl.model.facts import flags
from pawl.model.facts.cluster import ClusterState, Host, Installed, Machine, Sums

F = TypeVar("F", bound=Struct)


def member(state: ClusterState, host: str, **changes: object) -> ClusterState:
    return replace(state, members=_with(changes, state.members, "host", host))


def host(state: ClusterState, name: str, **changes: object) -> ClusterState:
    return replace(state, hosts=_with(changes, state.hosts, "name", name))


def api_server(state: ClusterState, host: str, **changes: object) -> ClusterState:
    return replace(state, api_servers=_with(changes, state.api_servers, "host", host))


def balancer(state: ClusterState, host: str, **changes: object) -> ClusterState:
    return replace(state, balancer=_with(changes, state.balancer, "host", host))


def node(state: ClusterState, name: str, **changes: object) -> ClusterState:
    return replace(state, nodes=_with(changes, state.nodes, "name", name))


def controller(state: ClusterState, component: str, host: str, **changes: object) -> ClusterState:
    return replace(
        state,
        controllers=tuple(
            replace(c, **changes) if c.component == component and c.host == host else c
            for c in state.controllers
        ),
    )


def machine(state: ClusterState, name: str, **changes: object) -> ClusterState:
    return replace(state, machines=_with(changes, state.machines, "name", name))


def _with(changes: dict[str, object], facts: tuple[F, ...], key: str, value: str) -> tuple[F, ...]:
    """Return the facts, with changes to the one that has this value."""
    return tuple(replace(f, **changes) if getattr(f, key) == value else f for f in facts)


def installed(state: ClusterState, name: str, component: str, /, **changes: object) -> ClusterState:
    """Change a component's facts on a host; add the component if the host had none."""
    found = state.host(name)
    if found is None:
        return state
    now = replace(found.of(component), **changes)
    rest = tuple(i for i in found.installed if i.component != component)
    return host(state, name, installed=(*rest, now))


def started(state: ClusterState, name: str, component: str, version: str) -> ClusterState:
    """Mark the component as running on the host at this version."""
    return installed(state, name, component, chosen=version, runs=version, state="up")


def stopped(state: ClusterState, name: str, component: str) -> ClusterState:
    """Mark the component as stopped on the host by an order, not by a crash."""
    return installed(state, name, component, runs="", state="down")


def emulation(state: ClusterState, name: str, component: str, minor: str) -> ClusterState:
    """Set the emulated minor in the component's flags on the host; "" removes it."""
    now = flags.with_emulation(state.installed(name, component).flags, minor)
    return installed(state, name, component, flags=now)


def is_leader(state: ClusterState, host: str) -> bool:
    found = state.member(host)
    return found is not None and found.leader


def leader(state: ClusterState, host: str) -> ClusterState:
    """Make the member of this host the only leader."""
    return replace(state, members=tuple(replace(m, leader=m.host == host) for m in state.members))


def leader_away(state: ClusterState, away: str, prefer: tuple[str, ...] = ()) -> ClusterState:
    """Move the leadership from `away` to a healthy voter, one of `prefer` if possible."""
    others = [m.host for m in state.voters if m.host != away and m.healthy]
    wanted = [h for h in prefer if h in others] + others
    return leader(state, wanted[0]) if wanted else state


def etcd_down(state: ClusterState, host: str) -> ClusterState:
    """Mark the member of this host as stopped and let another one lead."""
    if is_leader(state, host):
        state = leader_away(state, host)
    nothing = dict.fromkeys(("version", "cluster_version", "storage_version"))
    state = member(state, host, healthy=False, leader=False, **nothing)
    return stopped(state, host, "etcd")


def api_server_down(state: ClusterState, host: str) -> ClusterState:
    """Take the API server of this host out of the balancer and mark it as stopped."""
    state = balancer(state, host, admin="drain", check="down")
    state = api_server(state, host, ready=False, version=None, emulation_version=None)
    return stopped(state, host, "kube-apiserver")


def made(
    state: ClusterState,
    new: Host,
    version: str,
    components: Collection[str],
    in_use: tuple[str, ...] = (),
    replaces: str = "",
) -> ClusterState:
    """Add a new machine whose image holds this version of the components."""
    ready: dict[str, Sums] = {version: {}}
    found = tuple(
        Installed(component=c, runs=version, chosen=version, ready=ready, flags=in_use)
        for c in components
    )
    machine = Machine(
        name=new.name,
        address="",
        roles=new.roles,
        pool=new.pool,
        versions=dict.fromkeys(components, version),
        replaces=replaces,
    )
    state = gone(state, new.name)
    return replace(
        state,
        hosts=(*state.hosts, replace(new, installed=found)),
        machines=(*state.machines, machine),
    )


def gone(state: ClusterState, name: str) -> ClusterState:
    """Remove the machine, its control-plane components and its entry in the balancer."""
    return replace(
        state,
        hosts=tuple(h for h in state.hosts if h.name != name),
        api_servers=tuple(a for a in state.api_servers if a.host != name),
        controllers=tuple(c for c in state.controllers if c.host != name),
        balancer=tuple(b for b in state.balancer if b.host != name),
        machines=tuple(m for m in state.machines if m.name != name),
    )
