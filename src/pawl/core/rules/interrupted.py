"""Distinguishes the effects of an interrupted pawl step from real failures.

After a crash, a component may be down because pawl stopped it: an etcd member between its binary
switch and its restart, a drained API server, or a new machine that is still booting. A new plan
must complete that work first instead of being refused. A real failure looks similar, so each
predicate requires evidence: the host has a record that pawl stopped the component, the component
has been switched to a new version, or pawl's Lease records that the machine is part of an
unfinished replacement. Staged binaries are not enough, because `pawl run --prepare` stages them
long before a run. Without evidence, the outage counts as a failure and the plan is refused.
"""

from pawl.core.model.facts import machines, markers
from pawl.core.model.facts.cluster import (
    ApiServer,
    ClusterState,
    Controller,
    EtcdMember,
    Installed,
    Node,
    Unread,
)
from pawl.core.model.plan import Target
from pawl.core.model.version import Version, has_reached, minor_of
from pawl.core.rules import health, outages, skew
from pawl.core.rules.drift import is_about_host

_ORDERLY = ("down", "starting", "stopping")
NEEDED = (
    "was left out of service by an interrupted upgrade, and this plan needs it before the step "
    "that would restore it."
)
END_FIRST = (
    "Restore it by ending that run with `pawl runs abort`, or continue the run with `pawl run`. "
    "Without that run's journal, wait 3 minutes for the host's watchdog, and repeat this command."
)
"""The message and remedy that are shown when an interrupted step of an earlier run prevents a new
plan."""
RESUMED_BY_PLAN = "Run the plan soon. It completes the interrupted step first."


def _live_component(host: str, component: str, state: ClusterState) -> Installed:
    """Return a component's current status, or an empty status if its host is unreachable."""
    found = state.host(host)
    return (
        found.component(component) if found and found.reachable else Installed(component=component)
    )


def _has_failed(host: str, component: str, state: ClusterState) -> bool:
    """Return whether a component has had time to start, and has everything that it needs."""
    return (
        state.installed(host, component).state == "starting"
        and health.assess(state, host, component).has_failed
        and not outages.lacks_dependency(state, host, component)
    )


def _is_mid_restart(host: str, component: str, state: ClusterState) -> bool:
    """Return whether pawl has stopped the component, or the component is starting after a switch
    from an older version."""
    found = _live_component(host, component, state)
    if _has_failed(host, component, state):
        return False
    is_switched = any(has_reached(v, "", found.selected_version) is False for v in found.staged)
    return (found.stopped_by_pawl and found.state in _ORDERLY) or (
        is_switched and found.state == "starting"
    )


def _is_mid_upgrade(m: EtcdMember, state: ClusterState, target: str) -> bool:
    """Return whether the member has been switched to the etcd version `target`, or to a version
    that the rest of the cluster has not reached yet."""
    version = state.installed(m.host, "etcd").selected_version
    if not target or not version:
        return False
    selected, others = Version.parse(version), [o for o in state.members if o.host != m.host]
    minors = [Version.parse(o.cluster_version).minor_line for o in others if o.cluster_version]
    return (
        selected == Version.parse(target)
        or any(Version.parse(o.version) < selected for o in others if o.version)
        or any(minor < selected.minor_line for minor in minors)
    )


def is_member_interrupted(m: EtcdMember, state: ClusterState, target: Target) -> bool:
    """Return whether this etcd member is unhealthy because an unfinished upgrade step stopped it or
    is rebuilding it."""
    if m.healthy or _has_failed(m.host, "etcd", state):
        return False
    etcd = _live_component(m.host, "etcd", state)
    if etcd.stopped_by_pawl or (etcd.state in _ORDERLY and _is_mid_upgrade(m, state, target.etcd)):
        return True
    return m.host in machines.in_replacement(state)


def is_server_interrupted(a: ApiServer, state: ClusterState) -> bool:
    """Return whether an unfinished step took this API server out of service."""
    entry = state.balancer_member(a.host)
    drained = entry is None or entry.admin != "ready"
    if state.balancer and not drained and a.ready:
        return False
    found = _live_component(a.host, "kube-apiserver", state)
    drained = drained and bool(state.balancer)
    if a.host in machines.in_replacement(state):
        return drained or not a.ready
    if _has_failed(a.host, "kube-apiserver", state):
        return False
    # The cluster state does not show who drained a running server, so staged binaries count here.
    has_two_versions = len({*found.staged, found.selected_version} - {""}) > 1
    if drained and (found.stopped_by_pawl or (has_two_versions and found.state != "down")):
        return True
    return _is_mid_restart(a.host, "kube-apiserver", state)


def is_controller_interrupted(c: Controller, state: ClusterState) -> bool:
    """Return whether this controller is down because an unfinished upgrade step stopped it, or
    because its new machine is still booting."""
    if c.healthy and c.version is not None:
        return False
    is_replacing = c.host in machines.in_replacement(state)
    return is_replacing or _is_mid_restart(c.host, c.component, state)


def out_of_service(state: ClusterState, target: Target) -> list[str]:
    """Return the hosts whose etcd member or API server an unfinished step left out of service."""
    hosts = {m.host for m in state.members if is_member_interrupted(m, state, target)}
    return sorted(hosts | {a.host for a in state.api_servers if is_server_interrupted(a, state)})


def unfinished_hosts(state: ClusterState, target: Target) -> list[str]:
    """Return the hosts where an unfinished step left a control plane component out of service."""
    controllers = [c.host for c in state.controllers if is_controller_interrupted(c, state)]
    return out_of_service(state, target) + controllers


def is_node_interrupted(n: Node, state: ClusterState) -> bool:
    """Return whether a node's state is explained by an unfinished upgrade step: either pawl
    cordoned the node, or it is a new replacement node that is not Ready yet."""
    return markers.is_cordoned_by_pawl(n) or (
        not n.ready and n.name in machines.in_replacement(state) | skewed_nodes(state)
    )


def skewed_nodes(state: ClusterState) -> set[str]:
    """Return the new control plane nodes that may be NotReady until the last old API server is
    replaced (finding G008)."""
    span = skew.api_range(state)
    nodes = (state.node_on(a.host) for a in state.api_servers if machines.group_of(state, a.host))
    return {
        n.name for n in nodes if n and span and (minor_of(n.kubelet or "") or span[0]) > span[0]
    }


def unexplained(state: ClusterState, target: Target) -> tuple[Unread, ...]:
    """Return the data sources that could not be read, except those whose failure is explained by an
    interrupted upgrade step."""
    return tuple(u for u in state.unread if not explained(u, state, target))


def explained(unread: Unread, state: ClusterState, target: Target) -> bool:
    """Return whether a data source could not be read only because an unfinished upgrade step
    stopped it, or belongs to a host that a rollback of some nodes does not change."""
    hosts = unfinished_hosts(state, target) + hosts_out_of_scope(state, target)
    hosts += [n.host or n.name for n in state.nodes if is_node_interrupted(n, state)]
    hosts += [n.name for n in state.nodes if is_node_interrupted(n, state)]
    return any(is_about_host(unread, h) for h in hosts)


def hosts_out_of_scope(state: ClusterState, target: Target) -> list[str]:
    """Return the control plane and etcd hosts, if a rollback changes only workers."""
    parts = ("etcd", "control-plane", "controllers")
    if not (target.previous and target.selection) or any(map(target.includes, parts)):
        return []
    hosts = [host for host in state.hosts if {"etcd", "control-plane"} & set(host.roles)]
    return [] if any(target.selects_host(h, state) for h in hosts) else [h.name for h in hosts]
