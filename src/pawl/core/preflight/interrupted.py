"""Distinguishes the effects of an interrupted pawl step from real failures.

After a crash, a component may be down because pawl stopped it: an etcd member between its binary
switch and its restart, a drained API server, or a new machine that is still booting. A new plan
must complete that work first instead of being refused. A real failure looks similar, so each
predicate requires evidence. Either the host has a record that pawl stopped the unit, or the unit is
inactive (not failed) in the middle of an upgrade: another version is staged, or the provider shows
that pawl created the machine to replace one that still exists. Without such evidence, the outage
counts as a failure and the plan is refused.
"""

from __future__ import annotations

from pawl.core.model.facts import markers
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
from pawl.core.model.version import Version
from pawl.core.preflight.drift import is_about_host

_ORDERLY = ("down", "starting", "stopping")
NEEDED = (
    "was left out of service by an interrupted upgrade, and this plan needs it before the step "
    "that would restore it."
)
END_FIRST = "Restore it by ending that run with `pawl abort`, or continue the run with `pawl run`."
"""The message and remedy that are shown when an interrupted step of an earlier run prevents a new
plan."""
RESUMED_BY_PLAN = "No action is required: the plan completes the interrupted step first."


def _stopped_cleanly(host: str, component: str, state: ClusterState) -> bool:
    return _live_component(host, component, state).state in _ORDERLY


def _live_component(host: str, component: str, state: ClusterState) -> Installed:
    """Return a component's current status, or an empty status if its host is unreachable."""
    found = state.host(host)
    return (
        found.component(component) if found and found.reachable else Installed(component=component)
    )


def _has_upgrade_evidence(host: str, component: str, state: ClusterState) -> bool:
    """Return whether the state of a host indicates that pawl was in the middle of upgrading this
    component.

    The evidence is either several versions on disk, or a record that pawl stopped the component.
    """
    installed = state.installed(host, component)
    return (
        _live_component(host, component, state).stopped_by_pawl
        or len({*installed.staged, installed.selected_version} - {""}) > 1
    )


def _is_mid_upgrade(m: EtcdMember, state: ClusterState, target: str) -> bool:
    """Return whether the member's host is in the middle of an etcd upgrade to `target`.

    This is the case if `target` or an intermediate release is staged or selected for the next
    start. Files left by an earlier, completed upgrade do not count.
    """
    installed = state.installed(m.host, "etcd")
    if not target or not installed.selected_version:
        return False
    selected, end = Version.parse(installed.selected_version), Version.parse(target)
    on_disk = {Version.parse(v) for v in installed.staged} | {selected}
    if end in on_disk or any(selected < v < end for v in on_disk):
        return True
    cluster_versions = [
        o.cluster_version for o in state.members if o.host != m.host and o.cluster_version
    ]
    return any(Version.parse(v).minor_line < selected.minor_line for v in cluster_versions)


def is_member_interrupted(m: EtcdMember, state: ClusterState, target: Target) -> bool:
    """Return whether this etcd member is unhealthy because an unfinished upgrade step stopped it or
    is rebuilding it."""
    if m.healthy:
        return False
    if _live_component(m.host, "etcd", state).stopped_by_pawl:
        return True
    if _stopped_cleanly(m.host, "etcd", state) and _is_mid_upgrade(m, state, target.etcd):
        return True
    if target.etcd_strategy != "replace":
        return False
    machine = state.machine(m.host)
    gone = machine is None or not machine.running
    return gone or (machine is not None and machine.versions.get("etcd") == target.etcd)


def is_server_interrupted(a: ApiServer, state: ClusterState) -> bool:
    """Return whether an unfinished step took this API server out of service."""
    entry = state.balancer_member(a.host)
    drained = entry is None or entry.admin != "ready"
    if state.balancer and not drained and a.ready:
        return False
    stopped_by_pawl = (
        _has_upgrade_evidence(a.host, "kube-apiserver", state)
        or _is_new(a.host, state)
        or is_replaced(a.host, state)
    )
    if not stopped_by_pawl:
        return False
    stopped = _stopped_cleanly(a.host, "kube-apiserver", state)
    booting = _is_new(a.host, state) and not a.ready
    return stopped or booting or (bool(state.balancer) and drained)


def is_controller_interrupted(c: Controller, state: ClusterState) -> bool:
    """Return whether this controller is down because an unfinished upgrade step stopped it, or
    because its new machine is still booting."""
    if c.healthy and c.version is not None:
        return False
    if _stopped_cleanly(c.host, c.component, state) and (
        _has_upgrade_evidence(c.host, c.component, state) or _is_new(c.host, state)
    ):
        return True
    return _is_new(c.host, state) or is_replaced(c.host, state)


def out_of_service(state: ClusterState, target: Target) -> list[str]:
    """Return the hosts whose etcd member or API server an unfinished step left out of service."""
    hosts = {m.host for m in state.members if is_member_interrupted(m, state, target)}
    return sorted(hosts | {a.host for a in state.api_servers if is_server_interrupted(a, state)})


def is_node_interrupted(n: Node, state: ClusterState) -> bool:
    """Return whether a node's state is explained by an unfinished upgrade step: either pawl
    cordoned the node, or it is a new replacement node that is not Ready yet."""
    return markers.is_cordoned_by_pawl(n) or (not n.ready and _is_new(n.host or n.name, state))


def _is_new(host: str, state: ClusterState) -> bool:
    return host in markers.predecessors(state)


def is_replaced(host: str, state: ClusterState) -> bool:
    """Return whether a replacement machine exists for this host."""
    names = (host, markers.identity(state, host))
    return any(m.name != host and m.replaces in names for m in state.machines)


def unexplained(state: ClusterState, target: Target) -> tuple[Unread, ...]:
    """Return the data sources that could not be read, except those whose failure is explained by an
    interrupted upgrade step."""
    return tuple(u for u in state.unread if not explained(u, state, target))


def explained(unread: Unread, state: ClusterState, target: Target) -> bool:
    """Return whether a data source could not be read only because an unfinished upgrade step
    stopped it."""
    hosts = out_of_service(state, target)
    hosts += [c.host for c in state.controllers if is_controller_interrupted(c, state)]
    hosts += [n.host or n.name for n in state.nodes if is_node_interrupted(n, state)]
    hosts += [n.name for n in state.nodes if is_node_interrupted(n, state)]
    return any(is_about_host(unread, h) for h in hosts)
