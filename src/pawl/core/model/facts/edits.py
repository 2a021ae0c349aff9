"""Functions that return a modified copy of a `ClusterState`.

Actions use them to predict the state during and after a step.
"""

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from pawl.core.model.facts import flags
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.indexed import indexed


def member(state: ClusterState, host: str, **changes: object) -> ClusterState:
    return replace(state, members=_with(changes, state.members, "host", host))


def host(state: ClusterState, name: str, **changes: object) -> ClusterState:
    return replace(state, hosts=indexed(state, "hosts").edited(name, changes))


def api_server(state: ClusterState, host: str, **changes: object) -> ClusterState:
    return replace(state, api_servers=_with(changes, state.api_servers, "host", host))


def balancer(state: ClusterState, host: str, **changes: object) -> ClusterState:
    return replace(state, balancer=_with(changes, state.balancer, "host", host))


def node(state: ClusterState, name: str, **changes: object) -> ClusterState:
    return replace(state, nodes=state.node_index.edited(name, changes))


def controller(state: ClusterState, component: str, host: str, **changes: object) -> ClusterState:
    return replace(
        state,
        controllers=tuple(
            replace(c, **changes) if c.component == component and c.host == host else c
            for c in state.controllers
        ),
    )


def _with[F: Struct](
    changes: dict[str, object], facts: tuple[F, ...], key: str, value: str
) -> tuple[F, ...]:
    """Return a copy of the items in which the field values in `changes` are applied to each item
    whose field `key` equals `value`."""
    return tuple(replace(f, **changes) if getattr(f, key) == value else f for f in facts)


def installed(state: ClusterState, name: str, component: str, /, **changes: object) -> ClusterState:
    """Return a copy of the cluster state with a component on a host updated, or added if the host
    does not have it."""
    found = state.host(name)
    if found is None:
        return state
    updated = replace(found.component(component), **changes)
    rest = tuple(i for i in found.installed if i.component != component)
    return host(state, name, installed=(*rest, updated))


def started(state: ClusterState, name: str, component: str, version: str) -> ClusterState:
    """Mark the component as running on the host at this version."""
    versions = {"selected_version": version, "running_version": version}
    process = {"state": "up", "restarts": 0, "stopped_by_pawl": False}
    return installed(state, name, component, **versions, **process)


def stopped(state: ClusterState, name: str, component: str) -> ClusterState:
    """Mark the component as stopped by a step, which leaves a record of the stop on the host."""
    return installed(state, name, component, running_version="", state="down", stopped_by_pawl=True)


def emulation(state: ClusterState, name: str, component: str, minor: str) -> ClusterState:
    """Set the emulated minor version in the component's flags on the host; "" removes it."""
    updated = flags.with_emulation(state.installed(name, component).flags, minor)
    return installed(state, name, component, flags=updated)


def is_leader(state: ClusterState, host: str) -> bool:
    found = state.member(host)
    return found is not None and found.leader


def leader(state: ClusterState, host: str) -> ClusterState:
    """Return a copy of the cluster state in which the etcd member on this host is the only
    leader."""
    return replace(state, members=tuple(replace(m, leader=m.host == host) for m in state.members))


def move_leader(state: ClusterState, source: str, prefer: tuple[str, ...] = ()) -> ClusterState:
    """Return a copy of the cluster state in which etcd leadership has moved from host `source` to a
    healthy voting member, preferably one on a host in `prefer`."""
    others = [m.host for m in state.voters if m.host != source and m.healthy]
    candidates = [h for h in prefer if h in others] + others
    return leader(state, candidates[0]) if candidates else state


def etcd_down(state: ClusterState, host: str) -> ClusterState:
    """Return a copy of the cluster state in which the etcd member on this host is stopped and, if
    it was the leader, another member leads."""
    if is_leader(state, host):
        state = move_leader(state, host)
    versions = dict.fromkeys(("version", "cluster_version", "storage_version"))
    state = member(state, host, healthy=False, leader=False, **versions)
    return stopped(state, host, "etcd")


def api_server_down(state: ClusterState, host: str) -> ClusterState:
    """Mark the API server on this host as stopped and drained from the load balancer."""
    state = balancer(state, host, admin="drain", check="down")
    state = api_server(state, host, ready=False, version=None, emulation_version=None)
    return stopped(state, host, "kube-apiserver")


def machines(
    state: ClusterState, group: str, names: Collection[str], **changes: object
) -> ClusterState:
    """Return a copy of the cluster state with `changes` applied to these machines of a group."""
    found = state.group(group)
    if found is None:
        return state
    edited = indexed(found, "machines")
    for name in names:
        edited = edited.edited(name, changes)
    return replace(state, groups=_with({"machines": edited}, state.groups, "name", group))
