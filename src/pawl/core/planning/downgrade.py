"""Orders the steps that return a cluster to older versions.

No component may be newer than an API server, so the order is the reverse of an upgrade's. The
exception is the controllers, which come first because they need no drain. Each part compares the
observed state with the target, so it does not matter which tool upgraded the cluster.
"""

from pawl.core.model.actions import BackupEtcd, CheckRollbackReadiness, MaintainNode, UntaintNodes
from pawl.core.model.actions.maintenance import Maintenance
from pawl.core.model.commands import suggestion
from pawl.core.model.facts import machines, markers
from pawl.core.model.facts.cluster import ClusterState, Node
from pawl.core.model.facts.groups import Group, GroupRole
from pawl.core.model.findings import Code
from pawl.core.model.plan import Target
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Minor, Version
from pawl.core.planning import (
    add_ons,
    control_plane_rollback,
    etcd,
    groups,
    joining,
    maintenance,
    nodes,
    stacked_etcd,
)
from pawl.core.planning.backups import back_up
from pawl.core.planning.draft import Draft
from pawl.core.planning.early_emulation import plan_early_emulation
from pawl.core.planning.kubeadm import plan_kubeadm_config
from pawl.core.planning.maintenance_steps import roll_back_containerd
from pawl.core.planning.rollout import roll_back_pools
from pawl.core.preflight.checks.nodes import unknown_host_remedy
from pawl.core.rules import interrupted, rollback_limits
from pawl.core.rules.excluded_workers import workers_of
from pawl.core.rules.outages import has_crashed_kubelet
from pawl.core.rules.versions import version_of


def plan_downgrade(draft: Draft) -> None:
    """Add a step for each selected component that does not have the rollback's target version."""
    if joining.is_stacked(draft) and stacked_etcd.refuses_downgrade(draft):
        return
    if draft.target.kubernetes and draft.target.emulate:
        plan_early_emulation(draft, Version.parse(draft.target.kubernetes))
    elif draft.target.kubernetes:
        _kubernetes(draft, Version.parse(draft.target.kubernetes))
    else:
        _uncordon_other_nodes(draft, [])
        add_ons.roll_back_configured_add_ons(draft, "after")
        roll_back_containerd(draft)
    if joining.is_stacked(draft):
        stacked_etcd.plan_remaining(draft)
    elif draft.target.etcd:
        _etcd(draft, Version.parse(draft.target.etcd))
    add_ons.roll_back_configured_add_ons(draft, "before")


def reverts_finalization(state: ClusterState, target: Target) -> bool:
    """Return whether a rollback lowers the minor version of a finalized control plane."""
    return (
        bool(target.kubernetes)
        and target.includes("control-plane")
        and rollback_limits.is_finalized(state, Version.parse(target.kubernetes).minor_line)
    )


def _kubernetes(draft: Draft, release: Version) -> None:
    state, base = draft.state, f"control-plane/{release}"
    if blocker := _blocker(draft, release):
        draft.refuse(blocker, Code.NO_ROLLBACK)
        return
    is_finalized = reverts_finalization(state, draft.target)
    is_serving = not interrupted.out_of_service(state, draft.target)
    if is_finalized and is_serving:
        _stage_first(draft, release)
        why = "Takes a snapshot before the old version changes any object."
        back_up(draft, f"{base}/backup", why)
    # No static pod can be stopped until its kubelet runs again.
    servers = [n for n in _differing(draft, "kubelet", release) if state.api_server(n.host)]
    nodes.roll_back_nodes(
        draft, [n for n in servers if has_crashed_kubelet(state, n.host)], release
    )
    if is_serving and (draft.includes("control-plane") or draft.includes("controllers")):
        control_plane_rollback.roll_back_controllers(draft, release)
    if draft.includes("control-plane") and state.groups:  # New workers join with the old kubeadm.
        plan_kubeadm_config(draft, release)

    _nodes(draft, release, is_serving=is_serving)

    if not draft.includes("control-plane"):
        return
    if is_finalized and any(step.phase == "nodes" for step in draft.steps):
        if "scan" not in draft.config.findings.skip:
            why = "Checks again that no object needs the new version."
            draft.add(f"{base}/readiness", CheckRollbackReadiness(), phase="control-plane", why=why)
        why = "Takes another snapshot, because the rollback of the nodes can take hours."
        back_up(draft, f"{base}/backup-after-nodes", why)
    if any(group.role == "control-plane" for group in state.groups):
        has_snapshot = any(isinstance(step.action, BackupEtcd) for step in draft.steps)
        if (
            joining.is_stacked(draft)
            and groups.has_old_machines(draft, release)
            and not has_snapshot
        ):
            back_up(draft, f"{base}/backup", "Takes an etcd snapshot before any member changes.")
        if _publish_previous(draft, "control-plane", release):
            groups.plan_control_plane_groups(draft, release, soaks=is_finalized)
        return
    if is_finalized and rollback_limits.serves_newer(state, release.minor_line):
        control_plane_rollback.revert_finalization(draft, release)
    control_plane_rollback.roll_back_api_servers(draft, release)
    control_plane_rollback.roll_back_controllers(draft, release)
    if not state.groups:
        plan_kubeadm_config(draft, release)


def _blocker(draft: Draft, release: Version) -> str | None:
    """Return why the selected parts cannot return to `release`, with the remedy."""
    state, minor = draft.state, release.minor_line
    if not (servers := rollback_limits.api_server_versions(state)):
        return "Cannot determine the version of any API server. Check `pawl status`."
    if release > max(servers):
        return suggestion(
            t"The API servers run {max(servers)}, so the change to {release} is an upgrade. "
            t"Run `pawl upgrade --to {release}`."
        )
    # After a repair, the API servers are already old, but the nodes must still follow.
    needs_nodes = rollback_limits.has_served_newer(state, minor) or not draft.includes("nodes")
    if not (draft.includes("control-plane") and needs_nodes):
        return None
    if blocker := rollback_limits.downgrade_blocker(state, minor):
        return blocker
    excluded = [
        node.name
        for node in state.nodes
        if (version := version_of("kubelet", node, state)) and version.minor_line > minor
        if not draft.selects(node)
        if not (machines.is_in_group(state, node) and state.api_server(node.host))
    ]
    if excluded:
        return suggestion(
            t"The kubelet of {abbreviate(excluded)} would be newer than the API servers. To "
            t"include every node, run `pawl rollback --to {release}`."
        )
    return None


def _stage_first(draft: Draft, release: Version) -> None:
    """Stage the old binaries before the first change, because they may no longer be available."""
    state = draft.state
    places = {(a.host, "kube-apiserver") for a in state.api_servers}
    places |= {(c.host, c.component) for c in control_plane_rollback.controllers(state)}
    for component in ("kubelet", "kube-proxy"):
        places |= {(n.host or n.name, component) for n in _differing(draft, component, release)}
    why = "Stages the old binary, and checks that it accepts the current flags."
    with draft.parallel():
        for host, component in sorted(places):
            selected = state.installed(host, component).selected_version
            if selected not in ("", str(release)) and not machines.group_of(state, host):
                draft.stage("preflight", host, component, release, why, keep=True)


def _nodes(draft: Draft, release: Version, *, is_serving: bool) -> None:
    """Add the steps for the nodes and for the add-ons that run on them."""
    kubelets = _differing(draft, "kubelet", release)
    if unknown := [n.name for n in kubelets if n.ready and not draft.state.host(n.host or n.name)]:
        draft.refuse(
            f"Node {abbreviate(unknown)} does not match any host in pawl.yaml, so its kubelet "
            f"cannot be rolled back. {unknown_host_remedy(draft.config)}",
            Code.HOST_UNKNOWN,
        )
    # A NotReady worker stalls DaemonSet rollouts and other drains, and its rollback may repair it.
    failed = {w.node for w in workers_of(draft.state) if is_serving and w.is_dead and w.problem}
    nodes.roll_back_nodes(draft, [n for n in kubelets if n.name in failed], release)
    _uncordon_other_nodes(draft, kubelets)
    for group in _publish_previous(draft, "worker", release) if failed else ():
        groups.replace_workers(draft, group, release, failed)
    add_ons.roll_back_configured_add_ons(draft, "after")
    if add_ons.are_selected(draft):
        add_ons.roll_back_kubeadm_add_ons(draft, release)
    proxies = _differing(draft, "kube-proxy", release)
    roll_back_pools(
        draft, f"add-ons/{release}", proxies, lambda n: nodes.plan_kube_proxy(draft, n, release)
    )
    for group in _publish_previous(draft, "worker", release):
        tainted = (n for m in group.active if (n := draft.state.node_on(m.name)))
        draft.add(
            f"nodes/{release}/{group.name}/uncordon",
            UntaintNodes(nodes=tuple(n.name for n in tainted)),
            phase="nodes",
            why="Uncordons the remaining old nodes, so that they can run pods again.",
        )
        groups.plan_worker_group(draft, group, release)
    nodes.roll_back_nodes(draft, [n for n in kubelets if n.name not in failed], release)
    roll_back_containerd(draft)


def _differing(draft: Draft, component: str, release: Version) -> list[Node]:
    """Return the selected nodes whose kubelet or kube-proxy returns to `release` in place."""
    found = []
    for node in draft.state.nodes:
        version = version_of(component, node, draft.state)
        if not version or not draft.selects(node) or machines.is_in_group(draft.state, node):
            continue
        # An interrupted step may have stopped the kubelet, or installed the new one.
        is_unfinished = version == release and markers.is_cordoned_by_pawl(node)
        if draft.target.reverts_node(version) or (component == "kubelet" and is_unfinished):
            found.append(node)
    return found


def _uncordon_other_nodes(draft: Draft, changed: list[Node]) -> None:
    """Add a step for each node that pawl left drained, except the `changed` nodes, which are rolled
    back. Their drains may need this capacity."""
    for node in filter(markers.is_cordoned_by_pawl, draft.state.nodes):
        host = node.host or node.name
        has_step = node in changed or maintenance.containerd_for(draft, node)
        if has_step or not node.ready or machines.is_in_group(draft.state, node):
            continue
        hooks = tuple(
            hook.name
            for hook in maintenance.hooks_for(draft, host, node)
            if hook.when in ("before_uncordon", "after_uncordon") and not hook.on_demand
        )
        draft.add(
            f"nodes/uncordon/{node.name}",
            MaintainNode(
                host=host, node=node.name, maintenance=Maintenance(hooks=hooks), drain=False
            ),
            phase="nodes",
            why="Uncordons this node, which an earlier run left drained.",
        )


def _publish_previous(draft: Draft, role: GroupRole, release: Version) -> list[Group]:
    """Add the steps that publish the templates for `release`, and return their groups.

    An earlier revision cannot be reused, because it can refer to files that were overwritten, and
    lacks the operator's later changes.
    """
    found = []
    for group in (g for g in draft.state.groups if g.role == role):
        is_selected = draft.includes("nodes") and draft.target.selects(group.name, group.name)
        if role == "worker" and not is_selected:
            continue
        if source := groups.newer_template(draft, group, release):
            groups.publish(draft, group, release, source=source)
            found.append(group)
    return found


def _etcd(draft: Draft, release: Version) -> None:
    state = draft.state
    if not etcd.needs_downgrade(state, release):  # A downgrade must be enabled first.
        _publish_previous(draft, "etcd", release)
    minors = [v.minor_line for m in state.members if (v := version_of("etcd", m, state))]
    minors += [Minor.parse(m.downgrade_target) for m in state.members if m.downgrade_target]
    if min(minors, default=release.minor_line) < release.minor_line:
        etcd.undo_downgrade(draft)
    else:
        etcd.plan_etcd(draft)
