"""Cluster facts that can change without an operator, such as leaders, and that affect only the
order of a plan's steps.

A plan records them in its `Source`. The verification of a stored plan applies these values to
the live state, so that an election or a new node does not make the plan look forged. The values
come from an untrusted plan: add a fact here only if a wrong value is as harmless as a real change
between planning and running.
"""

from msgspec.structs import replace

from pawl.core.model.facts import edits, markers
from pawl.core.model.facts.cluster import CONTROL_PLANE_POOL, ClusterState, Node
from pawl.core.model.facts.groups import Machine
from pawl.core.model.plan import Plan, Source
from pawl.core.rules.excluded_workers import WORKERS_PER_SKIP

ADDRESS = "address"
"""The key under which a plan records the host that holds the Kubernetes API's virtual IP address
(in `Source.leaders`)."""


def leaders(state: ClusterState) -> dict[str, str]:
    """Return the hosts that currently run the etcd leader and the leader of each controller, and
    the host that holds the virtual IP address."""
    found = [("etcd", m.host) for m in state.members if m.leader]
    found += [(c.component, c.host) for c in state.controllers if c.leader]
    found += [(ADDRESS, b.host) for b in state.balancer if b.has_virtual_ip]
    return dict(found)


def as_planned(state: ClusterState, source: Source | None) -> ClusterState:
    """Return a copy of the cluster state in which leaders and node cordons are reset to what they
    were when the plan was made (`source`). Workers that have joined since then are omitted."""
    if source is None:
        return state
    planned_leaders = source.leaders
    if any(m.host == planned_leaders.get("etcd") for m in state.voters):
        state = edits.leader(state, planned_leaders["etcd"])

    def cordoned_as_before(node: Node) -> Node:
        if markers.is_cordoned_by_pawl(node):
            return node
        return replace(node, unschedulable=source.cordoned.get(node.name, False), cordoned_by="")

    return replace(
        state,
        controllers=tuple(
            replace(c, leader=c.host == planned_leaders.get(c.component)) for c in state.controllers
        ),
        balancer=tuple(
            replace(b, has_virtual_ip=b.host == planned_leaders.get(ADDRESS))
            for b in state.balancer
        ),
        nodes=tuple(
            cordoned_as_before(n)
            for n in state.nodes
            if n.name in source.cordoned or state.pool_of(n) == CONTROL_PLANE_POOL
        ),
    )


def with_lost_workers(state: ClusterState, stored: Plan) -> ClusterState:
    """Return the cluster state with a placeholder for each worker that the stored plan changes
    and that has since been deleted or become unavailable.

    A placeholder is a copy of a live worker from the same pool. Placeholders enlarge their pool,
    and so its concurrency limit. There are none if more than about one worker in ten is missing.
    """
    versions = {s.action.node: s.action.source for s in reversed(stored.steps) if s.action.node}
    lost = sorted(name for name in versions if state.node(name) is None)
    if len(lost) > len(state.nodes) // WORKERS_PER_SKIP + 1:
        return state
    peers = {state.pool_of(n): n for n in state.nodes if n.name in versions}
    for name in lost:
        host, pool, zone = stored.source.placement.get(name, ("", "", ""))
        peer = peers.get(pool)
        template = state.host(peer.host) if peer else None
        if peer is None or template is None or template.roles != ("worker",):
            continue
        node = replace(peer, name=name, host=host, zone=zone, kubelet=versions[name])
        existing = state.host(host)
        if existing is None or (existing.roles == ("worker",) and state.node_on(host) is None):
            hosts = (*(h for h in state.hosts if h.name != host), replace(template, name=host))
            state = replace(state, hosts=hosts, nodes=(*state.nodes, node))
            state = _with_machine(state, template.group, host)
    return replace(state, nodes=tuple(sorted(state.nodes, key=lambda n: n.name))) if lost else state


def _with_machine(state: ClusterState, name: str, host: str) -> ClusterState:
    """Return the cluster state with a placeholder machine in the named group, if it lacks one."""
    group = state.group(name)
    if group is None or group.named(host):
        return state
    group = replace(group, machines=(*group.machines, Machine(id=host, name=host, outdated=True)))
    return replace(state, groups=tuple(group if g.name == name else g for g in state.groups))
