"""Plans the control plane upgrade: install the new API servers, end their emulation of the old
version, and then upgrade the controllers.

If the new binary can emulate the previous minor version (1.32 and later), the upgrade has two
steps. Every API server first runs the new binary with `--emulated-version` set to the old minor
version. After a soak and an approval, pawl finalizes the upgrade by ending the emulation. Until
then, a rollback to the old binary is safe, because nothing unknown to it has been served or stored.

Without emulation, one canary API server is upgraded first and soaks (`pawl.core.rules.canary`).
The point of no return comes before the second API server.

kube-controller-manager and kube-scheduler are upgraded after *every* API
server is finalized. The skew policy forbids them to be newer than the version that the oldest API
server emulates (KEP-4330), and always allows them to be one minor version older, so an earlier
upgrade has no benefit. The exception is a kubeadm node whose controllers connect only to their
local API server. They are upgraded in the step that finalizes that server, possibly together with
the kubelet (see `control_plane_nodes`).

`pawl.core.planning.groups` plans a control plane whose machines are replaced.
"""

from pawl.core.model.actions import FinalizeApiServer, UpgradeApiServer
from pawl.core.model.actions.checkpoints import CheckpointCondition
from pawl.core.model.actions.controllers import CONTROLLERS
from pawl.core.model.commands import suggestion
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ApiServer, ClusterState, Controller, Node
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.findings import Code
from pawl.core.model.settings.layout import CLOUD_CONTROLLER
from pawl.core.model.version import Minor, Version
from pawl.core.planning import etcd_sharing, groups, joining, stacked_etcd
from pawl.core.planning.api_server_stops import API_SERVER, in_upgrade_order
from pawl.core.planning.backups import back_up, finalize_control_plane
from pawl.core.planning.control_plane_nodes import (
    combined_restart_node,
    emulates,
    finalize_with_kubelet,
    finalize_without_kubelet,
)
from pawl.core.planning.control_plane_rollback import roll_back_api_servers, roll_back_controllers
from pawl.core.planning.control_plane_steps import (
    api_server_change,
    change_api_server,
    change_controller,
)
from pawl.core.planning.draft import ROLLBACK_CAVEAT, STAGE_DESCRIPTION, Draft
from pawl.core.planning.etcd import converge, transfer_leadership
from pawl.core.planning.kubeadm import plan_kubeadm_config
from pawl.core.planning.maintenance import renew_certificates
from pawl.core.planning.nodes import stage_nodes_early
from pawl.core.rules import canary, interrupted, skew
from pawl.core.rules.rollback_limits import api_server_versions, downgrade_blocker, serves_newer
from pawl.core.rules.versions import version_of


def plan_control_plane(draft: Draft, target: Version) -> None:
    """Add the steps that move API servers and controllers to `target`, which is at most one minor
    version newer."""
    versions = api_server_versions(draft.state)
    if not versions:
        draft.refuse(
            "Cannot determine the version of any API server. Fix the errors that `pawl status` "
            "reports first.",
            Code.NEEDS_COMPONENT,
        )
        return
    if serves_newer(draft.state, target.minor_line):
        # An outdated job that requests an old version must not downgrade the cluster.
        draft.refuse(
            downgrade_blocker(draft.state, target.minor_line)
            or suggestion(
                t"An API server already serves a minor version newer than {target.minor_line}, so "
                t"the old binary might not be able to read all stored data. Run `pawl rollback "
                t"--to {target}`, which checks that first."
            ),
            Code.INVALID_TARGET,
        )
        return
    if joining.is_stacked(draft):
        stacked_etcd.plan_hop(draft, target)
        return
    if any(g.role == "control-plane" for g in draft.state.groups):
        groups.plan_control_plane_groups(draft, target)
        return
    # If some API servers need an upgrade, its steps also lower the newer patch releases.
    is_mixed = min(versions) < target and max(versions).minor_line == target.minor_line
    if target < max(versions) and not is_mixed:
        roll_back_controllers(draft, target)
        roll_back_api_servers(draft, target)
        versions = [min(version, target) for version in versions]
    old = _oldest_effective(draft.state, versions)
    finalizing = _any_serves(draft.state, target.minor_line)
    two_step = draft.target.two_step and skew.can_emulate(target, old) and not finalizing
    emulate = str(old) if two_step else ""
    vip_holders = _hosts_losing_vip(draft.state, target)
    _stage(draft, target, background=two_step)
    if _needs_canary(draft, target, versions):
        _plan_canary(draft, target)
    elif old < target.minor_line and not two_step and any(v != target for v in versions):
        _guard_partial_upgrade(draft, target)
    follows_hop = any(isinstance(step.action, UpgradeApiServer) for step in draft.steps)
    if follows_hop and etcd_sharing.minor_of_hop(draft, target):
        why = "Takes another etcd snapshot before any member gets the new minor version."
        back_up(draft, f"control-plane/{target}/backup", why)
    for server in in_upgrade_order(draft.state, _restarting_etcd_leader(draft, target)):
        _upgrade_api_server(draft, server, target, emulate)
    plan_kubeadm_config(draft, None)
    _finalize(draft, target, old, vip_holders)
    running = [version_of(c.component, c, draft.state) for c in _controllers(draft)]
    _upgrade_controllers(draft, target)
    if min([old, *(v.minor_line for v in running if v)]) < target.minor_line:
        draft.soak_finalized(target)


def _controllers(draft: Draft) -> list[Controller]:
    """Return the controllers that are part of a Kubernetes release."""
    return [c for c in draft.state.controllers if c.component != CLOUD_CONTROLLER]


def _restarting_etcd_leader(draft: Draft, target: Version) -> str:
    """Return the host of the etcd leader if members restart with their API servers, or else ""."""
    leader = draft.state.leader
    releases = (draft.shared_etcd_patch, etcd_sharing.minor_of_hop(draft, target))
    restarts = any(etcd_sharing.hosts_behind(draft.state, release) for release in releases)
    return leader.host if leader and restarts else ""


def _oldest_effective(state: ClusterState, versions: list[Version]) -> Minor:
    span = skew.api_range(state)
    return span[0] if span is not None else min(versions).minor_line


def _any_serves(state: ClusterState, minor: Minor) -> bool:
    """Return whether any API server already serves the APIs of the new minor version, which means
    that the upgrade has begun to be finalized."""
    return any(
        (m := effective_api_server_minor(a, state)) is not None and m >= minor
        for a in state.api_servers
    )


def _api_server_hosts(state: ClusterState) -> tuple[str, ...]:
    return tuple(sorted(a.host for a in state.api_servers))


def _hosts_losing_vip(state: ClusterState, target: Version) -> set[str]:
    """Return the hosts that hold the API's virtual IP address and must give it up when their API
    server is upgraded to `target`."""
    behind = (a for a in state.api_servers if version_of(API_SERVER, a, state) != target)
    return {a.host for a in behind if state.holds_address(a.host)}


def _stage(draft: Draft, target: Version, *, background: bool = False) -> None:
    """Add the steps that stage the new binaries on the control plane hosts and the nodes.

    If etcd runs on separate hosts and has a soak, the uploads run during that soak to save time.
    With `background`, the first restarts wait only for the API servers' binaries.
    """
    earlier = None
    stacked = {m.host for m in draft.state.members} & {a.host for a in draft.state.api_servers}
    if draft.before_soak is not None and not stacked:
        earlier, draft.before_soak = draft.before_soak, None
    servers = sorted(draft.state.api_servers, key=lambda a: a.host)
    with draft.parallel(earlier):
        for server in servers:
            if version_of(API_SERVER, server, draft.state) != target:
                draft.stage("control-plane", server.host, API_SERVER, target, STAGE_DESCRIPTION)
    with draft.parallel(earlier, background=background):
        for server in servers:
            components: dict[str, Controller | Node] = {}
            components |= {c.component: c for c in _controllers(draft) if c.host == server.host}
            if node := combined_restart_node(draft, server.host, target):
                components["kubelet"] = node
            for component, fact in sorted(components.items()):
                if version_of(component, fact, draft.state) != target:
                    draft.stage("control-plane", server.host, component, target, STAGE_DESCRIPTION)
        if (
            target == Version.parse(draft.target.kubernetes)
            and not _any_serves(draft.state, target.minor_line)
            and not interrupted.out_of_service(draft.state, draft.target)  # end the outage first
        ):
            stage_nodes_early(draft, target)


def _needs_canary(draft: Draft, target: Version, versions: list[Version]) -> bool:
    """Return whether the plan must first upgrade a single API server as a canary. This applies to a
    minor version upgrade that does not use `--emulated-version`, until the canary stage is
    complete. An API server that another tool has upgraded without emulation is also a canary."""
    state, new = draft.state, target.minor_line
    has_canary = canary.canary_host(state, new) is not None
    if emulates(draft.target, target):
        return has_canary and _any_serves(state, new) and min(versions).minor_line < new
    running = [*versions, *(version_of(c.component, c, state) for c in _controllers(draft))]
    return has_canary or all(v.minor_line < new for v in running if v)


def _guard_partial_upgrade(draft: Draft, target: Version) -> None:
    """Add the approval or the snapshot for a control plane that is too far upgraded for emulation
    or a canary."""
    if not _any_serves(draft.state, target.minor_line):
        _approve_new_minor(draft, target, None)
    elif emulates(draft.target, target) and all(a.ready for a in draft.state.api_servers):
        # pawl did not begin this upgrade, so no snapshot may exist.
        why = "Takes an etcd snapshot before the remaining API servers are upgraded."
        back_up(draft, f"control-plane/{target}/backup", why)


def _plan_canary(draft: Draft, target: Version) -> None:
    """Add the canary steps to the plan: take an etcd snapshot, upgrade one API server, monitor it
    for the soak time, and then pass the point of no return.

    A new plan for a cluster that already has its canary resumes with the soak.
    """
    base, new = f"control-plane/{target}", target.minor_line
    host = canary.canary_host(draft.state, new)
    if host is None:
        host = in_upgrade_order(draft.state, _restarting_etcd_leader(draft, target))[0].host
        back_up(
            draft,
            f"{base}/backup-before-canary",
            f"Takes the last snapshot that contains no data written by {new}.",
        )
    server = next(a for a in draft.state.api_servers if a.host == host)
    _upgrade_api_server(draft, server, target, "")
    guards = CheckpointCondition(
        component=API_SERVER,
        version=str(target),
        new=(host,),
        held_back=tuple(name for name in _api_server_hosts(draft.state) if name != host),
    )
    draft.soak(
        f"{base}/soak",
        "control-plane",
        condition=guards,
        why=f"Monitors the cluster while only the canary API server on {host} runs {new}. Rolling "
        "it back to the old binary is best effort.",
    )
    _approve_new_minor(draft, target, guards)


def _approve_new_minor(draft: Draft, target: Version, guards: CheckpointCondition | None) -> None:
    new = target.minor_line
    consequence = f"After this step, all API servers serve and store {new} APIs. {ROLLBACK_CAVEAT}"
    finalize_control_plane(draft, [target], consequence, guards)


def _upgrade_api_server(draft: Draft, server: ApiServer, target: Version, emulate: str) -> None:
    # The restart loads the renewed certificates. An interrupted restart follows its renewal, and
    # must end first.
    if not interrupted.out_of_service(draft.state, draft.target):
        renew_certificates(draft, server.host, f"control-plane/{target}/renew/{server.host}")
    current = version_of(API_SERVER, server, draft.state)
    served = effective_api_server_minor(server, draft.state)
    if current == target and served is not None and served < target.minor_line:
        emulate = str(served)  # Already upgraded; only finalization remains.
    change_api_server(
        draft,
        api_server_change(draft.state, server, target, emulate),
        why=f"Restarts the API server with the new binary, emulating {emulate}. It does not serve "
        "or store new APIs yet."
        if emulate
        else "Restarts the API server with the new binary.",
        etcd=etcd_sharing.releases_at_first_stop(draft, server.host, target)
        if current != target
        else (),
    )


def _finalize(draft: Draft, target: Version, old: Minor, previous_vip_holders: set[str]) -> None:
    """Add the steps that restart each API server without `--emulated-version`, in the reverse of
    the order in which the servers were upgraded.

    Clients keep a connection until the server closes it, so the most recently restarted server has
    almost no connections. With three servers, reversing the order interrupts a long-lived
    connection (and each watch on it) 2.8 times on average over both rounds, instead of 3.6 times. A
    host whose restart includes the etcd leader comes late, so that leadership moves only once, to a
    finalized host.

    The holder of the virtual IP also comes late. The holder after the first round cannot be
    predicted, but it is not the host that lost the address at the end of that round. That host goes
    first, so that the address can fail over to a finalized host. With three servers, the address
    then moves 1.25 times on average, compared with 1.9 times if that host goes last.

    Hosts whose etcd member still needs its new minor version precede all others, so that the
    members' versions differ for as short a time as possible.
    """

    def leads(host: str) -> bool:
        return edits.is_leader(draft.state, host) and bool(
            combined_restart_node(draft, host, target)
        )

    etcd = etcd_sharing.minor_of_hop(draft, target)
    held_back = etcd_sharing.hosts_behind(draft.state, etcd)
    if etcd and (leader := draft.state.leader) and leader.host in held_back:
        transfer_leadership(draft, "control-plane", target, leader.host, etcd)

    def priority(host: str) -> tuple[bool, bool, bool, bool, str]:
        holds_vip = draft.state.holds_address(host)
        return host in held_back, host in previous_vip_holders, not holds_vip, not leads(host), host

    emulating = []
    for server in sorted(draft.state.api_servers, key=lambda a: priority(a.host), reverse=True):
        action = FinalizeApiServer(host=server.host, target=str(target))
        has_binary = version_of(API_SERVER, server, draft.state) == target
        if has_binary and not action.is_complete(draft.state):
            emulating.append(action)
    if not emulating:
        return
    if not _any_serves(draft.state, target.minor_line):
        _soak_and_approve(draft, target, old, etcd, held_back)
    for action in emulating:
        member = etcd if action.host in held_back else None
        if node := combined_restart_node(draft, action.host, target):
            plan_kubeadm_config(draft, target, host=action.host)
            finalize_with_kubelet(draft, action, node, target, member or draft.etcd_with_kubelets)
        else:
            finalize_without_kubelet(draft, action, target, member)
        if member and not etcd_sharing.hosts_behind(draft.state, member):
            step = f"control-plane/{target}/converge-etcd"
            converge(draft, member, phase="control-plane", step_id=step)


def _soak_and_approve(
    draft: Draft, target: Version, old: Minor, etcd: Version | None, held_back: list[str]
) -> None:
    """Add the soak of the emulating API servers and the approval. Both also cover `etcd`, which
    the hosts in `held_back` do not run yet."""
    guards = CheckpointCondition(
        component=API_SERVER,
        version=str(target),
        new=_api_server_hosts(draft.state),
        emulated_version=str(old),
    )
    why = (
        f"Monitors the cluster. While all API servers emulate {old}, they can be rolled back to "
        "the old binary."
    )
    consequence = (
        f"After this step, the API servers serve and store {target.minor_line} APIs. "
        f"{ROLLBACK_CAVEAT}"
    )
    releases, seconds, policy = [target], None, draft.config.policy.soak
    if etcd:
        releases.append(etcd)
        seconds = max(policy.etcd, policy.control_plane / 2)
        why += (
            f" The same applies to etcd, because {', '.join(held_back)} will get {etcd} only after "
            "the approval."
        )
        consequence += (
            f" etcd's cluster version becomes {etcd.minor_line}, and only an online downgrade "
            "reverts that."
        )
    # List the background steps where they end, so that they show the right rollback path.
    draft.steps.sort(key=lambda step: step.id in draft.background)
    draft.soak(f"control-plane/{target}/soak", "control-plane", why, guards, seconds)
    # A member with the old binary can restore its own snapshots.
    finalize_control_plane(draft, releases, consequence, guards, prefer=min(held_back, default=""))


def _upgrade_controllers(draft: Draft, target: Version) -> None:
    why = (
        "Restarts the component with the new binary, now that all API servers serve the new minor "
        "version. The leader is upgraded last."
    )
    for component in CONTROLLERS:
        instances = [c for c in _controllers(draft) if c.component == component]
        for c in sorted(instances, key=lambda c: (c.healthy, c.leader, c.host)):
            current = version_of(c.component, c, draft.state)
            if current is not None and current > target and not draft.is_last_hop(target):
                continue
            change_controller(draft, c, target, why)
