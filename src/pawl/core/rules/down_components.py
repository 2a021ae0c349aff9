"""Determines which control plane components are confirmed to be down.

A failed request proves nothing, because the fault can be in pawl's own connection. A component is
down only if its host is reachable, and the host, the load balancer or the component confirms it.
"""

from __future__ import annotations

from msgspec.structs import replace

from pawl.core.model.actions.controllers import CORE_CONTROLLERS
from pawl.core.model.facts import machines, stacked
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.plural import abbreviate
from pawl.core.rules import quorum, skew

API_SERVER = "kube-apiserver"
COMPONENTS = ("etcd", API_SERVER, *CORE_CONTROLLERS)
"""The control plane components, each after the one that it needs."""
CRASHES = 2
"""The number of automatic restarts at which a component counts as being in a crash loop (see
docs/explanation/safety.md)."""
STARTUP_SECONDS = 60.0
"""The time after its start in which a component that has not crashed may still be starting."""


def is_healthy(state: ClusterState, host: str, component: str) -> bool:
    """Return whether a component passes its own health check."""
    if component == API_SERVER:
        return bool((server := state.api_server(host)) and server.ready)
    found = state.member(host) if component == "etcd" else state.controller(component, host)
    return found is not None and found.healthy


def is_crashing(state: ClusterState, host: str, component: str) -> bool:
    """Return whether the host reports that a component keeps exiting."""
    it = state.installed(host, component)
    has_exited = it.state == "failed" or (it.state == "starting" and it.restarts >= CRASHES)
    return has_exited and not it.stopped_by_pawl and not is_healthy(state, host, component)


def is_down(state: ClusterState, host: str, component: str) -> bool:
    """Return whether a component is confirmed not to be serving, and pawl has not stopped it."""
    found, it = state.host(host), state.installed(host, component)
    if not (found and found.reachable and it.state) or it.stopped_by_pawl:
        return False
    if is_healthy(state, host, component):
        return False
    if it.state in ("down", "failed"):
        return True
    if state.taken_at - it.since < STARTUP_SECONDS:
        if it.restarts < CRASHES:
            return False
        if component == API_SERVER:
            return True  # It is between two crashes.
    if it.state != "up":
        return True
    if component in CORE_CONTROLLERS:
        return False
    if component == "etcd":
        member = with_unlisted_members(state).member(host)
        return member is not None and member.endpoint == "closed"
    return _fails_health_check(state, host)


def _kubelet_keeps_exiting(state: ClusterState, host: str) -> bool:
    it = state.installed(host, "kubelet")
    is_stable = it.state == "up" and state.taken_at - it.since >= STARTUP_SECONDS
    return it.restarts >= CRASHES and not is_stable


def has_crashed_kubelet(state: ClusterState, host: str) -> bool:
    """Return whether a node is NotReady, and its kubelet keeps exiting. It then stops no pod."""
    node = state.node_on(host)
    return node is not None and not node.ready and _kubelet_keeps_exiting(state, host)


def has_kubelet(state: ClusterState, host: str) -> bool:
    """Return whether the host's kubelet can start and stop static pods.

    systemd restarts kubeadm's kubelet forever, so a crashing one is "starting" and never "failed".
    """
    return state.installed(host, "kubelet").up and not _kubelet_keeps_exiting(state, host)


def lacks_kubelet(state: ClusterState, host: str) -> bool:
    """Return whether a static pod on the host is not running, and no kubelet can start it."""
    pods = (state.installed(host, name) for name in COMPONENTS)
    return any(it.pod and it.state != "up" for it in pods) and not has_kubelet(state, host)


def is_machine_down(state: ClusterState, host: str) -> bool:
    """Return whether the etcd member or the API server of a group's machine is confirmed to be
    down. Without SSH, the evidence is a closed port, a mirror pod or the load balancer."""
    if not machines.group_of(state, host):
        return False
    if member := state.member(host):
        return member.endpoint == "closed"
    if is_healthy(state, host, API_SERVER) or lacks_dependency(state, host, API_SERVER):
        return False
    return is_crashing(state, host, API_SERVER) or _fails_health_check(state, host)


def _fails_health_check(state: ClusterState, host: str) -> bool:
    """Return whether an API server itself, or its load balancer, reports that it is unready."""
    server, entry = state.api_server(host), state.balancer_member(host)
    fails_check = server is not None and any(not check.ok for check in server.checks)
    return fails_check or (entry is not None and entry.check == "down")


def is_api_down(state: ClusterState) -> bool:
    """Return whether no client can use the API, so that no pawl process can hold the Lease."""
    if any(server.ready for server in state.api_servers):
        return False
    voters = with_unlisted_members(state).voters
    if voters and sum(m.endpoint != "closed" for m in voters) < quorum.size(len(voters)):
        return True
    # A server that is new or drained receives no traffic, and has no health check.
    routed = {entry.host for entry in state.balancer if entry.admin == "ready"}
    hosts = [a.host for a in state.api_servers if a.host in routed or not state.balancer]
    return bool(hosts) and all(_fails_health_check(state, host) for host in hosts)


def lacks_dependency(state: ClusterState, host: str, component: str) -> bool:
    """Return whether the outage of etcd or of an API server explains that of this component."""
    if component == "etcd":
        return False
    if component == API_SERVER:
        state = with_unlisted_members(state)
        if stacked.is_only_etcd_endpoint(host, state) and not is_healthy(state, host, "etcd"):
            return True
        if state.etcd_access:
            return not quorum.has_quorum(state)
        return any(c.name == "etcd" and not c.ok for a in state.api_servers for c in a.checks)
    if component in skew.dependent_controllers(host, state):
        return not is_healthy(state, host, API_SERVER)
    return not any(server.ready for server in state.api_servers)


def with_unlisted_members(state: ClusterState) -> ClusterState:
    """Add a member for each etcd host if there is no member list, which needs quorum."""
    if state.members or not state.etcd_access:
        return state
    for unread in state.unread:
        if unread.endpoints:
            return replace(state, members=unread.endpoints)
    hosts = (host.name for host in state.hosts if "etcd" in host.roles)
    members = (EtcdMember(name=name, host=name, member_id="", client_url="") for name in hosts)
    return replace(state, members=tuple(members))


def hosts_of(state: ClusterState, component: str) -> list[str]:
    """Return the hosts that run a component."""
    if component == "etcd":
        return [member.host for member in with_unlisted_members(state).members]
    if component == API_SERVER:
        return [server.host for server in state.api_servers]
    return [c.host for c in state.controllers if c.component == component]


def has_outage(state: ClusterState) -> bool:
    """Return whether any control plane component is confirmed to be down."""
    return any(is_down(state, host, name) for name in COMPONENTS for host in hosts_of(state, name))


def failed_hosts(state: ClusterState, component: str) -> list[str]:
    """Return the hosts on which a component is down, unless another outage explains that."""
    return [
        host
        for host in hosts_of(state, component)
        if is_down(state, host, component) and not lacks_dependency(state, host, component)
    ]


def describe_crash_loop(state: ClusterState, *, everywhere: bool = False) -> str | None:
    """Describe the first crash loop that no other outage explains, or return None. With
    `everywhere`, only a component that crashes on all of its hosts counts."""
    for component in COMPONENTS:
        hosts = hosts_of(state, component)
        crashing = [
            host
            for host in hosts
            if is_crashing(state, host, component) and not lacks_dependency(state, host, component)
        ]
        if crashing and (crashing == hosts or not everywhere):
            return f"{component} is in a crash loop on {abbreviate(crashing)}."
    return None


def describe_outage(state: ClusterState) -> str | None:
    """Describe the first outage that no other one explains, and its remedy, or return None."""
    for component in COMPONENTS:
        if hosts := failed_hosts(state, component):
            it = state.installed(hosts[0], component)
            problem = "in a crash loop" if is_crashing(state, hosts[0], component) else "down"
            return (
                f"{component} {it.version} is {problem} on {abbreviate(hosts)}. Check "
                f"{it.log_hint} on {hosts[0]}. If an upgrade caused this, preview the repair with "
                "`pawl rollback`."
            )
    return None
