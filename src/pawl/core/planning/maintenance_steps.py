"""Plans the requested maintenance that no kubelet upgrade includes. For `pawl maintain`, these are
all of the plan's changes.

etcd is defragmented first. Control plane and etcd hosts follow, one at a time, and then each worker
pool, with the same canary, soak and concurrency as in an upgrade.
"""

from functools import partial

from msgspec.structs import replace

from pawl.core.model.actions import DefragmentEtcd, MaintainNode, RenewCertificates
from pawl.core.model.actions.maintenance import NO_MAINTENANCE, Maintenance
from pawl.core.model.facts import certificates, edits, markers
from pawl.core.model.facts.cluster import Host, Node
from pawl.core.model.plan import Phase
from pawl.core.planning import api_server_stops, maintenance
from pawl.core.planning.backups import back_up
from pawl.core.planning.draft import DRAIN_IMPACT, Draft
from pawl.core.planning.nodes import CAPACITY_RISK, NO_DRAIN_IMPACT
from pawl.core.planning.rollout import roll_back_pools, roll_out, rollout_order
from pawl.core.rules import renewal
from pawl.core.rules.container_runtime import planned_version


def plan_maintenance(draft: Draft) -> None:
    """Add the steps for the requested maintenance of the hosts that no earlier step drains."""
    target = draft.target
    if target.defragment_etcd:
        _defragment(draft)
    if not (target.maintains_nodes or target.renew_certificates):
        return
    _validate(draft)
    state = draft.state
    nodes = {n.host or n.name: n for n in state.nodes}
    hosts = [h for h in state.hosts if target.selects_host(h, state) and not h.group]
    control_plane = {h.name for h in hosts if maintenance.components_of(h.name, state)}

    def order(host: Host) -> tuple[bool, bool, bool, str]:
        """Put a host that an interrupted step left first, and move leadership only once."""
        is_untouched = host.name not in nodes or not markers.is_cordoned_by_pawl(nodes[host.name])
        leads = edits.is_leader(state, host.name)
        return is_untouched, state.holds_address(host.name), leads, host.name

    for host in sorted((h for h in hosts if h.name in control_plane), key=order):
        _control_plane_host(draft, host, nodes.get(host.name))
    pools: dict[str, list[Node]] = {}
    for host in (h for h in hosts if h.name in nodes and h.name not in control_plane):
        if _is_due(draft, host, nodes[host.name]):
            pools.setdefault(host.maintenance_pool, []).append(nodes[host.name])
    for pool, members in sorted(pools.items()):
        _worker_pool(draft, pool, rollout_order(draft, members))


def roll_back_containerd(draft: Draft) -> None:
    """Add a step for each node whose containerd is not rolled back together with its kubelet."""
    nodes = [node for node in draft.state.nodes if maintenance.containerd_for(draft, node)]
    state = draft.state
    servers = [n for n in nodes if maintenance.components_of(n.host or n.name, state)]
    # As in an upgrade, hosts with a control plane component change one at a time, in any pool.
    first = [n for n in servers if markers.is_cordoned_by_pawl(n)]
    for node in first:
        _maintain_node(draft, node)
    workers = [node for node in nodes if node not in servers]
    roll_back_pools(draft, "rollback/containerd", workers, partial(_maintain_node, draft))
    for node in rollout_order(draft, [n for n in servers if n not in first]):
        _maintain_node(draft, node)


def _validate(draft: Draft) -> None:
    target, defined = draft.target, [hook.name for hook in draft.config.hooks]
    for name in (name for name in target.hooks if name not in defined):
        known = ", ".join(defined) or "none"
        draft.refuse(f"pawl.yaml defines no hook {name}. Pass one of its hooks to --hook: {known}.")
    if target.renew_certificates and not draft.config.layout.supports.certificate_renewal:
        draft.refuse(
            "pawl renews only certificates that kubeadm manages. Renew them with the tool that "
            "issued them, for example in a hook."
        )
    elif target.renew_certificates and not any(
        renewal.due(host, draft.state, target, draft.config) for host in draft.state.hosts
    ):
        name = next((server.host for server in draft.state.api_servers), "")
        check = certificates.kubeadm_command("check-expiration", name, draft.state)
        draft.refuse(
            "No control plane host has a certificate that pawl can renew. Check them with "
            f"`{check}`, or omit --renew-certificates."
        )


def _is_due(draft: Draft, host: Host, node: Node | None) -> bool:
    """Return whether a host needs requested maintenance that is not planned yet."""
    if host.name in draft.maintained or not draft.target.maintains_nodes:
        return False
    hooks = maintenance.hooks_for(draft, host.name, node)
    return (
        draft.target.reboots(host)
        or (node is not None and bool(planned_version(node, draft.state, draft.target)))
        or any(hook.name in draft.target.hooks for hook in hooks)
        or (node is not None and markers.is_cordoned_by_pawl(node))
    )


def _control_plane_host(draft: Draft, host: Host, node: Node | None) -> None:
    """Add the steps for a host that runs etcd or an API server.

    Renewed certificates need a restart of the API server and the controllers, but no drain. etcd
    reads its certificates for each new connection (see `pawl.core.rules.renewal`).
    """
    name, is_due = host.name, _is_due(draft, host, node)
    phase: Phase = "etcd" if host.maintenance_pool == "etcd" else "control-plane"
    work = maintenance.for_host(draft, name, node) if is_due else NO_MAINTENANCE
    is_renewed = any(
        isinstance(s.action, RenewCertificates) and s.action.host == name for s in draft.steps
    )
    is_requested, step = draft.target.renew_certificates, f"{phase}/maintain/renew/{name}"
    if is_requested and not is_renewed and maintenance.renew_certificates(draft, name, step, phase):
        clients = tuple(c for c in maintenance.components_of(name, draft.state) if c != "etcd")
        work = replace(work, restart=True, components=work.components or clients)
    if work:
        _maintain_host(draft, phase, name, node.name if node and is_due else "", work)


def _worker_pool(draft: Draft, pool: str, nodes: list[Node]) -> None:
    canary, *rest = nodes
    _maintain_node(draft, canary)
    if rest:
        why = f"Monitors {canary.name}, the canary of pool {pool}, before other nodes change."
        draft.soak(f"nodes/maintain/{pool}/soak", "node", why)
    roll_out(draft, f"nodes/maintain/{pool}", rest, partial(_maintain_node, draft))


def _maintain_node(draft: Draft, node: Node) -> None:
    work = maintenance.for_node(draft, node)
    phase: Phase = "control-plane" if work.components else "nodes"
    _maintain_host(draft, phase, node.host or node.name, node.name, work)


def _maintain_host(draft: Draft, phase: Phase, host: str, node: str, work: Maintenance) -> None:
    """Add the step that performs a host's maintenance. Without `node`, it drains nothing."""
    drain = not node or draft.drains(node)
    impacts = [DRAIN_IMPACT if drain else NO_DRAIN_IMPACT] if node else []
    if "etcd" in work.components and len(draft.state.voters) < 3:
        impacts.append("the API is down during the restart, because etcd has no quorum")
    elif api_server_stops.API_SERVER in work.components:
        restart = "the API server restarts"
        impacts.append(
            api_server_stops.with_api_server_impact(restart, host, draft.state, draft.config)
        )
    draft.add(
        f"{phase}/maintain/{node or host}",
        MaintainNode(host=host, node=node, maintenance=work, drain=drain),
        phase=phase,
        why=f"{draft.drain_verb(node)} the node, performs its maintenance, and uncordons it."
        if node
        else "Performs the host's maintenance without a drain.",
        risk=CAPACITY_RISK if node and drain else "",
        disruption="; ".join(impacts) or "none",
    )


def _defragment(draft: Draft) -> None:
    """Add a snapshot and one step per member. The leader is last, so leadership moves only once."""
    why = "Takes an etcd snapshot before any member changes."
    back_up(draft, "etcd/defragment/backup", why, phase="etcd")
    for member in sorted(draft.state.members, key=lambda m: (m.leader, m.host)):
        host = draft.state.host(member.host)
        if draft.target.nodes and not (host and draft.target.selects_host(host, draft.state)):
            continue
        draft.add(
            f"etcd/defragment/member/{member.host}",
            DefragmentEtcd(host=member.host),
            phase="etcd",
            why="Moves leadership away from the member, and releases its unused disk space.",
            disruption="requests to this member wait until it has been defragmented",
        )
