"""Plans etcd upgrades and downgrades.

Each hop runs in this order:

1. Stage the binaries on all hosts, so that no step waits for a transfer while a member is down.
2. Take a snapshot and verify it with a test restore.
3. Upgrade the followers one at a time, starting with any member whose upgrade was interrupted, and
   then those that already run the new minor version.
4. Transfer leadership to an upgraded member and verify the transfer. This is the only election.
5. Soak. The cluster version advances only when *every* member is upgraded, so until then each
   upgraded member can roll back to the old binary and keep its data.
6. Take another snapshot, pass the point of no return (a separate approval), upgrade the last
   member, and wait for the cluster version to converge.

If all members are static pods whose kubelets are also upgraded, a patch release needs no separate
rolling upgrade. A patch release can be rolled back at any time, so each member is upgraded during
the restart that the kubelet upgrade causes anyway.

The last minor version hop of stacked etcd can share the API servers' restarts, soak and approval
(`_shares_api_server_stops`). All members but one are upgraded when their API servers start to
emulate the old version. The last one is upgraded before the first API server ends its emulation.
"""

from __future__ import annotations

from pawl.core.model.actions import (
    AnyAction,
    CancelEtcdDowngrade,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    Finalization,
    MoveEtcdLeader,
    Soak,
    UpgradeApiServer,
    UpgradeEtcdMember,
)
from pawl.core.model.actions.checkpoints import CheckpointCondition
from pawl.core.model.facts import etcd_flags, machines, stacked
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.facts.etcd_settings import CONFIG_FILE
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.plan import Phase
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.planning import groups
from pawl.core.planning.api_server_stops import (
    API_SERVER,
    QUORUM_LOST,
    disruption,
    with_api_server_impact,
)
from pawl.core.planning.backups import add_finalization, back_up
from pawl.core.planning.control_plane_nodes import combined_restart_node
from pawl.core.planning.draft import FINALIZE_APPROVAL, STAGE_DESCRIPTION, Draft
from pawl.core.rules import etcd, skew
from pawl.core.rules.versions import version_of

ABORTS_REQUESTS_ON_STOP = Minor(3, 4)
"""The etcd minor version that fails in-flight requests on SIGTERM (observed with 3.4.16 and
TLS)."""
LAST_MEMBER = "etcd-last-member"
_REDUCED_TOLERANCE_RISK = "etcd tolerates one fewer member failure until this member has caught up."


def cluster_minor(state: ClusterState) -> Minor | None:
    """Return the highest etcd cluster version that any member reports, or None if none does."""
    reported = [
        m for e in state.members if e.cluster_version and (m := minor_of(e.cluster_version))
    ]
    return max(reported) if reported else None


def pending_cluster_minor(state: ClusterState) -> Minor | None:
    """Return the etcd cluster version that the members will converge on within seconds.

    The cluster version follows the oldest running binary, unless a downgrade pins it.
    """
    reported = cluster_minor(state)
    running = [minor_of(m.version or "") for m in state.members]
    known = [m for m in running if m is not None]
    if (
        reported is None
        or len(known) < len(running)
        or any(m.downgrade_target for m in state.members)
    ):
        return reported
    return max(reported, min(known, default=reported))


def needs_downgrade(state: ClusterState, target: Version) -> bool:
    """Return whether moving etcd to version `target` requires its online downgrade procedure.

    It does once the cluster version is past the target's minor version.
    """
    lowest = min((v for m in state.members if (v := version_of("etcd", m, state))), default=target)
    return target.minor_line < (pending_cluster_minor(state) or lowest.minor_line)


def plan_etcd(draft: Draft) -> None:
    """Add the steps that upgrade or downgrade etcd to the requested version."""
    if not draft.target.etcd:
        return
    target = Version.parse(draft.target.etcd)
    state = draft.state
    versions = [v for m in state.members if (v := version_of("etcd", m, state)) is not None]
    if not versions:
        draft.refuse(
            "Cannot determine the version of any etcd member. Fix the errors that `pawl status` "
            "reports first.",
            "P002",
        )
        return
    highest, lowest = max(versions), min(versions)
    if target < highest and needs_downgrade(state, target):
        _downgrade(draft, target, highest)
        return
    # If a member still needs a minor version upgrade, its hop also lowers newer patch releases.
    if target < highest and lowest.minor_line >= target.minor_line:
        _roll_back(draft, target)
        return
    if any(m.downgrade_target for m in state.members):
        draft.add(
            "etcd/cancel-downgrade",
            CancelEtcdDowngrade(),
            why="Cancels the active etcd downgrade, which pins the cluster version below the "
            "target.",
        )
    path, problems = etcd.hops(lowest, target, draft.releases)
    for problem in problems:
        draft.refuse(problem)
    if path == (target,) and _upgrades_with_kubelets(draft, target):
        draft.etcd_with_kubelets = target
        _stage(draft, _members_to_upgrade(draft, target), target)
        return
    for hop in path or (target,):
        todo = _members_to_upgrade(draft, hop)
        if hop == target and _shares_api_server_stops(draft, todo, target):
            _stage_and_back_up(draft, todo, target)
            draft.etcd_with_kubelets, draft.last_member = target, todo[-1].host
            return
        _hop(draft, hop)
    for group in (g for g in state.groups if g.role == "etcd"):
        # The last new machine can be healthy but unverified. This step completes its replacement.
        if any(p.group == group.name and p.replacements for p in state.progress):
            groups.publish(draft, group, target)
    _converge(draft, target)


def _upgrades_with_kubelets(draft: Draft, target: Version) -> bool:
    """Return whether every etcd member can be upgraded to `target` in the same step as the kubelet
    on its host."""
    state, goal = draft.state, draft.target
    return (
        bool(goal.kubernetes)
        and draft.includes("control-plane")
        and not any(g.role == "etcd" for g in state.groups)
        and not _is_minor_upgrade(state, target)
        and all(
            state.installed(m.host, "etcd").pod
            and combined_restart_node(draft, m.host, Version.parse(goal.kubernetes))
            for m in _members_to_upgrade(draft, target)
        )
    )


def _shares_api_server_stops(draft: Draft, todo: list[EtcdMember], target: Version) -> bool:
    """Return whether the members in `todo` can move to a new minor version during the two restarts
    of their API servers.

    The last API server emulates the old Kubernetes version on the old etcd, so its new binary must
    support that release. Until finalization, both components can return to their old binaries.
    """
    state, approvals = draft.state, draft.config.policy.approvals
    if not (todo and draft.target.kubernetes and draft.includes("control-plane")):
        return False
    kubernetes, minimum = Version.parse(draft.target.kubernetes), draft.minimum_etcd
    previous = kubernetes.minor_line + -1
    servers = {a.host: version_of(API_SERVER, a, state) for a in state.api_servers}

    def can_share(member: EtcdMember) -> bool:
        source = version_of("etcd", member, state)
        return (
            member.healthy
            and source is not None
            and minimum is not None
            and source >= minimum
            and source.minor_line < target.minor_line
            and not etcd.downgrade_blocker(target.minor_line, source)
            and {"etcd", API_SERVER} <= set(stacked.static_pods_of(member.host, state))
            and stacked.is_only_etcd_endpoint(member.host, state)
        )

    return (
        len(state.voters) > 2
        and state.etcd_access
        and all(g.role == "worker" for g in state.groups)
        and (FINALIZE_APPROVAL in approvals or LAST_MEMBER not in approvals)
        and skew.api_range(state) == (previous, previous)
        and all(v is not None and v <= kubernetes for v in servers.values())
        and all(servers.get(m.host) != kubernetes for m in todo[:-1])
        and combined_restart_node(draft, todo[-1].host, kubernetes) is not None
        and all(map(can_share, todo))
    )


def add_api_server_upgrade(
    draft: Draft, action: UpgradeApiServer, why: str, etcd_version: Version | None
) -> None:
    """Add the step that changes an API server's binary. If `etcd_version` is set, the step also
    moves the etcd member on that host to this version."""
    host, risk = action.host, ""
    member = draft.state.member(host)
    source = version_of("etcd", member, draft.state) if member else None
    if etcd_version and source and source != etcd_version:
        change = UpgradeEtcdMember(host=host, source=str(source), target=str(etcd_version))
        action, risk = action.with_member(change), _REDUCED_TOLERANCE_RISK
        why += f" While it is stopped, the local etcd member restarts with {etcd_version}."
    draft.add(
        f"control-plane/{action.target}/upgrade/{host}",
        action,
        why=why,
        risk=risk,
        disruption=disruption(host, draft.state, draft.config),
    )


def complete_etcd(draft: Draft) -> None:
    """Add the etcd upgrade steps that remain to be done after the kubelets on the control plane
    nodes have been upgraded."""
    target = draft.etcd_with_kubelets
    if target and _members_to_upgrade(draft, target):
        _hop(draft, target)  # An API server was finalized without its kubelet.
    elif target and not draft.last_member:
        _converge(draft, target, keep=True, phase="control-plane")


def _members_to_upgrade(draft: Draft, target: Version) -> list[EtcdMember]:
    """Return the members that are unhealthy, outdated or not at `target`, in upgrade order. An
    intermediate hop keeps newer members."""
    state, is_final = draft.state, str(target) == draft.target.etcd and not draft.is_rollback
    todo = [
        m
        for m in state.members
        if (v := version_of("etcd", m, state)) is None
        or (v != target and (is_final or not v > target))
        or not m.healthy
        or (is_final and machines.is_outdated(state, m.host))
    ]
    return sorted(todo, key=lambda m: (m.healthy, _holds_back(m, state, target), m.leader, m.host))


def _holds_back(member: EtcdMember, state: ClusterState, target: Version) -> bool:
    """Return whether a member may keep the cluster version below the minor version of `target`."""
    version = version_of("etcd", member, state)
    return not member.healthy or version is None or version.minor_line < target.minor_line


def _members_not_at(state: ClusterState, target: Version) -> list[EtcdMember]:
    """Return the etcd members that are unhealthy or run a version other than `target`, in restart
    order."""
    todo = [m for m in state.members if version_of("etcd", m, state) != target or not m.healthy]
    return sorted(todo, key=lambda m: (m.healthy, m.leader, m.host))


def _upgrade_action(draft: Draft, member: EtcdMember, target: Version) -> AnyAction:
    """Return the action for a member. For a group's first member, also plan its template."""
    current = version_of("etcd", member, draft.state)
    source = str(current) if current is not None else ""
    if group := machines.group_of(draft.state, member.host):
        groups.publish(draft, group, target)
        return groups.replacement(draft, group, member.host, target)
    return UpgradeEtcdMember(host=member.host, source=source, target=str(target))


def _stage(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    with draft.parallel():
        for member in sorted(todo, key=lambda m: m.host):
            if not machines.group_of(draft.state, member.host):
                draft.stage("etcd", member.host, "etcd", target, STAGE_DESCRIPTION)


def _stage_and_back_up(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    already_staged = draft.etcd_with_kubelets == target
    if not already_staged:
        _stage(draft, todo, target)
    back_up(
        draft,
        f"etcd/{target}/backup",
        "Takes an etcd snapshot and verifies it with a test restore before any member changes.",
    )


def transfer_leadership(draft: Draft, base: str, host: str, target: Version) -> None:
    """Add a step that moves leadership to a member that runs `target`, if `host` is the leader."""
    leader = draft.state.leader
    if leader is None or leader.host != host or len(draft.state.voters) == 1:
        return
    upgraded = tuple(
        sorted(
            m.host
            for m in draft.state.voters
            if m.host != leader.host and m.healthy and version_of("etcd", m, draft.state) == target
        )
    )
    draft.add(
        f"{base}/move-leader/{leader.host}",
        MoveEtcdLeader(away_from=leader.host, prefer=upgraded),
        why="Transfers leadership to a member that already runs the target version. Stopping the "
        "leader without a transfer can stall all writes for 7 s.",
        disruption="writes pause for about 50 ms; an in-flight write may fail after 7 s",
    )


def _hop(draft: Draft, target: Version) -> None:
    """Add the steps that upgrade every outdated etcd member to `target`, which is at most one minor
    version newer."""
    todo = _members_to_upgrade(draft, target)
    if not todo:
        return
    base = f"etcd/{target}"
    single = len(draft.state.voters) == 1
    minor_hop = _is_minor_upgrade(draft.state, target)
    floor = etcd.floor_for(target.minor_line) if minor_hop else None
    unknown = [
        m.name
        for m in todo
        if version_of("etcd", m, draft.state) is None
        and m.host not in machines.in_replacement(draft.state)
    ]
    if floor is not None and unknown:
        draft.refuse(
            f"Upgrading to etcd {target.minor_line} requires every member to run {floor.at_least} "
            f"or newer, but the version of {', '.join(unknown)} is unknown. Start it first.",
            "P002",
        )
    _stage_and_back_up(draft, todo, target)
    # The cluster version rises with the last of these members, which need not be the leader.
    old = [m for m in todo if minor_hop and _holds_back(m, draft.state, target)]
    for member in todo:
        transfer_leadership(draft, base, member.host, target)
        if old and member is old[-1]:
            _add_soak_and_approval(draft, member, target, single=single)
        draft.add(
            f"{base}/upgrade/{member.host}",
            _upgrade_action(draft, member, target),
            why="Upgrades the last etcd member, keeping its data."
            if member is todo[-1]
            else _follower_description(member),
            risk="" if single else _REDUCED_TOLERANCE_RISK,
            disruption=_disruption(draft, member),
        )
    _converge(draft, target, keep=True)


def _disruption(draft: Draft, member: EtcdMember) -> str:
    """Describe the user impact of restarting an etcd member.

    With static pods, an API server that connects only to this member restarts too.
    """
    host, state = member.host, draft.state
    if len(state.voters) == 2:
        return QUORUM_LOST
    if len(state.voters) == 1:
        return "etcd and all API servers are down during the restart"
    impact = "clients of this endpoint reconnect; writes pause for at most 150 ms"
    if minor_of(member.version or "") == ABORTS_REQUESTS_ON_STOP:
        impact += f"; etcd {ABORTS_REQUESTS_ON_STOP} can fail API requests that are in flight"
    pods = stacked.static_pods_of(host, state)
    if not {"etcd", API_SERVER} <= set(pods) or not stacked.is_only_etcd_endpoint(host, state):
        return impact
    impact = f"{impact}; the API server on the same host restarts"
    return with_api_server_impact(impact, host, state, draft.config)


def _follower_description(member: EtcdMember) -> str:
    if not member.healthy:
        return "Upgrades this etcd member first, because an interrupted step left it stopped."
    if member.leader:
        return "Upgrades this etcd member early, because it already runs the new minor version."
    return (
        "Upgrades this etcd follower, keeping its data. The leader is upgraded last, so that "
        "leadership moves only once."
    )


def _is_minor_upgrade(state: ClusterState, target: Version) -> bool:
    cluster = cluster_minor(state)
    return cluster is None or cluster < target.minor_line


def _add_soak_and_approval(
    draft: Draft, last: EtcdMember, target: Version, *, single: bool
) -> None:
    base = f"etcd/{target}"
    pending = {m.host for m in _members_to_upgrade(draft, target)}
    guards = CheckpointCondition(
        component="etcd",
        version=str(target),
        new=tuple(sorted(m.host for m in draft.state.members if m.host not in pending)),
        held_back=(last.host,),
    )
    if not single and last.healthy:
        draft.before_soak = draft.frontier
        draft.add(
            f"{base}/soak",
            Soak(scope="etcd", seconds=draft.config.policy.soak.etcd, condition=guards),
            why=f"Monitors the cluster. Until {last.host} is upgraded, every member can be rolled "
            "back to the old version.",
        )
    source = version_of("etcd", last, draft.state)
    blocker = source and etcd.downgrade_blocker(target.minor_line, source)
    add_finalization(
        draft,
        base,
        [target],
        Finalization(
            approval=LAST_MEMBER,
            consequence=f"Once the last member is upgraded, etcd's cluster version is "
            f"{target.minor_line}, and the old binary can no longer start."
            + (f" {blocker}" if blocker else ""),
            condition=guards,
        ),
        ""
        if single or last.healthy
        else f"There is no soak, because an interrupted step already stopped the last member, "
        f"{last.host}. To roll back instead, start the old binary on that host.",
        prefer=last.host,  # It still runs the old binary, which can restore its own snapshots.
    )


def _converge(
    draft: Draft,
    target: Version,
    *,
    down: bool = False,
    keep: bool = False,
    phase: Phase = "etcd",
) -> None:
    draft.add(
        f"etcd/{target}/converge",
        ConvergeEtcd(minor=str(target.minor_line), down=down),
        why="Waits until all members report the same cluster version and their original IDs.",
        phase=phase,
        keep=keep,
    )


def _roll_back(draft: Draft, target: Version) -> None:
    """Add the steps that roll etcd members back to the old binary while keeping their current
    data."""
    state = draft.state
    todo = _members_not_at(state, target)
    if any(m.downgrade_target for m in state.members):
        _restart_with_older(draft, todo, target)
        return
    _stage_and_back_up(draft, todo, target)
    _restart_with_older(draft, todo, target)


def _restart_with_older(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    _restart_each(
        draft,
        todo,
        target,
        "Returns the etcd member to the older version, keeping its data. Followers go first.",
    )
    _converge(draft, target, down=True, keep=bool(todo))


def _restart_each(draft: Draft, todo: list[EtcdMember], target: Version, why: str) -> None:
    """Add a step for each etcd member that restarts it at version `target`, first transferring
    leadership to another member if necessary."""
    for member in todo:
        transfer_leadership(draft, f"etcd/{target}", member.host, target)
        draft.add(
            f"etcd/{target}/upgrade/{member.host}",
            _upgrade_action(draft, member, target),
            why=why,
            risk=_REDUCED_TOLERANCE_RISK,
            disruption=_disruption(draft, member),
        )


def undo_downgrade(draft: Draft) -> None:
    """Add the steps that revert an etcd downgrade by returning the downgraded members to the
    version that they ran before.

    The cluster ran that version before, so there is no soak and no point of no return.
    """
    target, state = Version.parse(draft.target.etcd), draft.state
    if any(m.downgrade_target for m in state.members):
        draft.add(
            "etcd/cancel-downgrade",
            CancelEtcdDowngrade(),
            why=(
                "Cancels the etcd downgrade, which pins the cluster version to the older minor "
                "version."
            ),
            keep=True,
        )
    todo = _members_not_at(state, target)
    why = "Returns the etcd member to the newer version. Followers go first."
    _restart_each(draft, todo, target, why)
    _converge(draft, target, keep=True)


def _downgrade(draft: Draft, target: Version, highest: Version) -> None:
    """Plan an online etcd downgrade by one minor version, or refuse if etcd does not support it."""
    if blocker := etcd.downgrade_blocker(highest.minor_line, target):
        draft.refuse(blocker, "P005")
        return
    state = draft.state
    todo = _members_not_at(state, target)
    _stage_and_back_up(draft, todo, target)
    if cluster_minor(state) != pending_cluster_minor(state):
        _converge(draft, highest, keep=True)  # The last member was upgraded seconds ago.
    if etcd_flags.has_downgrade_flag(str(target)):  # etcd 3.5 has no downgrade mode.
        for member in (m for m in todo if not machines.group_of(state, m.host)):
            _require_downgrade_flag(draft, member.host)
    else:
        draft.add(
            f"etcd/{target}/enable-downgrade",
            EnableEtcdDowngrade(minor=str(target.minor_line)),
            why="Enables the etcd downgrade, which lowers the storage version so that the older "
            "binary can start.",
            risk="The cluster version stays pinned until the downgrade is completed or canceled.",
        )
    _restart_with_older(draft, todo, target)


def _require_downgrade_flag(draft: Draft, host: str) -> None:
    """Refuse the plan if a member lacks the setting for etcd 3.4, and pawl cannot add it."""
    installed, flag = draft.state.installed(host, "etcd"), etcd_flags.DOWNGRADE_FLAG
    settings = installed.etcd_settings
    if parse_bool(settings.value(flag) or "false"):
        return
    if file := settings.value(CONFIG_FILE):
        remedy = f"Add `{flag.removeprefix('--')}: true` to {file}"
    elif installed.read_only_flags or any(s.name == flag for s in installed.fixed_settings):
        remedy = "Set ETCD_NEXT_CLUSTER_VERSION_COMPATIBLE=true in the environment of its unit"
    else:
        return
    draft.refuse(
        f"etcd 3.4 needs {flag} to read the data of 3.5, and pawl cannot set it on {host}. "
        f"{remedy}, then plan again. etcd 3.5 ignores that setting.",
        "P005",
    )
