"""Telling a step that pawl left unfinished from a fault.

After a crash something may be down that pawl itself has stopped: a member between the switch of its
binary and its start, an API server that was drained, a new machine that is still booting. A plan
made then must finish that first instead of refusing because of it. A fault looks alike, so each
predicate asks for evidence: the host has on record that a pawl process stopped the unit; or it is
inactive, not failed, in the middle of an upgrade (another version lies beside it, or the provider
records that pawl created the machine to replace one that still exists). Without such evidence it is
a fault, and the plan is refused.
"""

from __future__ import annotations

from pawl.model.facts import marks
from pawl.model.facts.cluster import (
    ApiServer,
    ClusterState,
    Controller,
    EtcdMember,
    Installed,
    Node,
    Unread,
)
from pawl.model.plan import Target
from pawl.model.version import Version
from pawl.rules.drift import names

_ORDERLY = ("down", "starting", "stopping")
NEEDED = (
    "was taken out of service in the middle of an upgrade, and this plan needs it before it comes "
    "to it."
)
END_FIRST = "End that run with pawl abort, which puts it back, or go on with it: pawl run."
"""Why no other plan can be made yet, and the remedy."""


def _stopped_in_order(host: str, component: str, state: ClusterState) -> bool:
    return _seen(host, component, state).state in _ORDERLY


def _seen(host: str, component: str, state: ClusterState) -> Installed:
    """Return the component as a host that answers tells it now."""
    found = state.host(host)
    return found.of(component) if found and found.reachable else Installed(component=component)


def _versions_beside(host: str, component: str, state: ClusterState) -> bool:
    """Return whether the host shows that pawl was changing the component.

    Either several versions are on disk, or the host has on record that pawl stopped it.
    """
    it = state.installed(host, component)
    return _seen(host, component, state).by_pawl or len({*it.ready, it.chosen} - {""}) > 1


def _on_its_way(m: EtcdMember, state: ClusterState, target: str) -> bool:
    """Return whether the member's host is between two etcd releases on the way to `target`.

    It is if `target`, or a release before it, is on disk or chosen for the next start. Files that
    an earlier, finished upgrade left behind are no evidence.
    """
    it = state.installed(m.host, "etcd")
    if not target or not it.chosen:
        return False
    now, end = Version.parse(it.chosen), Version.parse(target)
    lying = {Version.parse(v) for v in it.ready} | {now}
    if end in lying or any(now < v < end for v in lying):
        return True
    told = [o.cluster_version for o in state.members if o.host != m.host and o.cluster_version]
    return any(Version.parse(v).minor_line < now.minor_line for v in told)


def member(m: EtcdMember, state: ClusterState, target: Target) -> bool:
    """Return whether an unfinished step stopped this unhealthy member or is rebuilding it."""
    if m.healthy:
        return False
    if _seen(m.host, "etcd", state).by_pawl:
        return True
    if _stopped_in_order(m.host, "etcd", state) and _on_its_way(m, state, target.etcd):
        return True
    if target.etcd_strategy != "replace":
        return False
    machine = state.machine(m.host)
    gone = machine is None or not machine.running
    return gone or (machine is not None and machine.versions.get("etcd") == target.etcd)


def server(a: ApiServer, state: ClusterState) -> bool:
    """Return whether an unfinished step took this API server out of service."""
    entry = state.balancer_member(a.host)
    ordered_out = entry is None or entry.admin != "ready"
    if state.balancer and not ordered_out and a.ready:
        return False
    ours = (
        _versions_beside(a.host, "kube-apiserver", state)
        or _is_new(a.host, state)
        or replaced(a.host, state)
    )
    if not ours:
        return False
    stopped = _stopped_in_order(a.host, "kube-apiserver", state)
    booting = _is_new(a.host, state) and not a.ready
    return stopped or booting or (bool(state.balancer) and ordered_out)


def controller(c: Controller, state: ClusterState) -> bool:
    """Return whether an unfinished step stopped this controller, or its new machine is booting."""
    if c.healthy and c.version is not None:
        return False
    if _stopped_in_order(c.host, c.component, state) and (
        _versions_beside(c.host, c.component, state) or _is_new(c.host, state)
    ):
        return True
    return _is_new(c.host, state) or replaced(c.host, state)


def out_of_service(state: ClusterState, target: Target) -> list[str]:
    """Return the hosts whose etcd member or API server an unfinished step has left out."""
    hosts = {m.host for m in state.members if member(m, state, target)}
    return sorted(hosts | {a.host for a in state.api_servers if server(a, state)})


def node(n: Node, state: ClusterState) -> bool:
    """Return whether pawl cordoned the node, or it is an unfinished replacement and not Ready."""
    return marks.ours(n) or (not n.ready and _is_new(n.host or n.name, state))


def _is_new(host: str, state: ClusterState) -> bool:
    return host in marks.predecessors(state)


def replaced(host: str, state: ClusterState) -> bool:
    """Return whether another machine has taken this one's place."""
    names = (host, marks.identity(state, host))
    return any(m.name != host and m.replaces in names for m in state.machines)


def unexplained(state: ClusterState, target: Target) -> tuple[Unread, ...]:
    """Return what could not be read for another reason than a step that was cut off."""
    return tuple(u for u in state.unread if not explained(u, state, target))


def explained(unread: Unread, state: ClusterState, target: Target) -> bool:
    """Return whether a source is unread only because an unfinished step stopped it."""
    hosts = out_of_service(state, target)
    hosts += [c.host for c in state.controllers if controller(c, state)]
    hosts += [n.host or n.name for n in state.nodes if node(n, state)]
    hosts += [n.name for n in state.nodes if node(n, state)]
    return any(names(unread, h) for h in hosts)
