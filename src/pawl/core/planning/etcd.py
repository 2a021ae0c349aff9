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

Stacked etcd can also get its last patch release and minor version during the API servers' stops.
`etcd_sharing` describes that order.
"""

from collections.abc import Sequence

from pawl.core.model.actions import (
    AnyAction,
    CancelEtcdDowngrade,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
)
from pawl.core.model.actions.checkpoints import CheckpointCondition
from pawl.core.model.facts import etcd_flags, machines
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.facts.etcd_settings import CONFIG_FILE
from pawl.core.model.facts.flags import parse_bool
from pawl.core.model.findings import Code
from pawl.core.model.plan import Phase
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.planning import etcd_sharing, groups
from pawl.core.planning.api_server_stops import QUORUM_LOST, with_api_server_impact
from pawl.core.planning.backups import LAST_MEMBER, add_finalization, back_up, prepare_finalization
from pawl.core.planning.control_plane_nodes import combined_restart_node
from pawl.core.planning.control_plane_steps import REDUCED_TOLERANCE_RISK, member_change
from pawl.core.planning.draft import STAGE_DESCRIPTION, Draft
from pawl.core.rules import etcd
from pawl.core.rules.versions import version_of

ABORTS_REQUESTS_ON_STOP = Minor(3, 4)
"""The etcd minor version that fails in-flight requests on SIGTERM (observed with 3.4.16 and
TLS)."""
_FIRST_SNAPSHOT = (
    "Takes an etcd snapshot and verifies it with a test restore before any member changes."
)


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
            Code.NEEDS_COMPONENT,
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
    _cancel_downgrade(draft)
    path, problems = etcd.hops(lowest, target, draft.releases)
    for problem in problems:
        draft.refuse(problem)
    if path == (target,) and _upgrades_with_kubelets(draft, target):
        draft.etcd_with_kubelets = target
        _stage(draft, _members_to_upgrade(draft, target), target)
        return
    for index, hop in enumerate(path or (target,)):
        if _share_api_server_stops(draft, path[index:]):
            return
        _hop(draft, hop)
    for group in (g for g in state.groups if g.role == "etcd"):
        # The last new machine can be healthy but unverified. This step completes its replacement.
        if any(p.group == group.name and p.replacements for p in state.progress):
            groups.publish(draft, group, target)
    converge(draft, target)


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


def _share_api_server_stops(draft: Draft, releases: Sequence[Version]) -> bool:
    """Leave the remaining releases to the API servers' stops if possible, and return whether so.

    This adds only their staging and a snapshot. A flag that a release rejects, or v2 data, then
    stops the run before any member changes.
    """
    rest = list(releases)
    patch = rest.pop(0) if rest and not _is_minor_upgrade(draft.state, rest[0]) else None
    minor = rest.pop(0) if rest else None
    todo = {release: _members_to_upgrade(draft, release) for release in releases}
    if rest or not releases:
        return False
    if patch and not etcd_sharing.can_share_patch(draft, todo[patch], patch):
        return False
    if minor and not etcd_sharing.can_share_minor(draft, todo[minor], minor, patch):
        return False
    draft.shared_etcd_patch, draft.shared_etcd_minor = patch, minor
    for release in releases:
        _stage(draft, todo[release], release)
    back_up(draft, f"etcd/{releases[0]}/backup", _FIRST_SNAPSHOT, phase="etcd")
    return True


def _cancel_downgrade(draft: Draft) -> None:
    if any(m.downgrade_target for m in draft.state.members):
        why = "Cancels the active etcd downgrade, which pins the cluster version below the target."
        draft.add("etcd/cancel-downgrade", CancelEtcdDowngrade(), phase="etcd", why=why, keep=True)


def complete_etcd(draft: Draft) -> None:
    """Add the steps that remain for the releases that were left to the control plane's restarts."""
    patch = draft.etcd_with_kubelets or draft.shared_etcd_patch
    for release in filter(None, (patch, draft.shared_etcd_minor)):
        if _members_to_upgrade(draft, release):
            _hop(draft, release)  # An API server was finalized without its kubelet.
        elif not draft.shared_etcd_minor:  # A minor version converges during the finalization.
            converge(draft, release, keep=True, phase="control-plane")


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


def hosts_ahead(state: ClusterState, release: Version) -> list[str]:
    """Return the hosts whose member has a newer minor version than `release`. A rollback reverts
    these first, because they need the patch release that the others would lose."""
    versions = {m.host: version_of("etcd", m, state) for m in state.members}
    return [host for host, v in versions.items() if v and v.minor_line > release.minor_line]


def _members_not_at(state: ClusterState, target: Version) -> list[EtcdMember]:
    """Return the etcd members that are unhealthy or run a version other than `target`, in restart
    order."""
    todo = [m for m in state.members if version_of("etcd", m, state) != target or not m.healthy]
    ahead = hosts_ahead(state, target)
    return sorted(todo, key=lambda m: (m.healthy, m.host not in ahead, m.leader, m.host))


def _change_member(draft: Draft, member: EtcdMember, target: Version, why: str) -> None:
    """Add the step that restarts or replaces a member with `target`, in either direction."""
    action: AnyAction = member_change(draft.state, member.host, target)
    if group := machines.group_of(draft.state, member.host):
        groups.publish(draft, group, target)
        action = groups.replacement(draft, group, member.host, target)
    draft.add(
        f"etcd/{target}/upgrade/{member.host}",
        action,
        phase="etcd",
        why=why,
        risk="" if len(draft.state.voters) == 1 else REDUCED_TOLERANCE_RISK,
        disruption=_disruption(draft, member),
    )


def _stage(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    with draft.parallel():
        for member in sorted(todo, key=lambda m: m.host):
            if not machines.group_of(draft.state, member.host):
                draft.stage("etcd", member.host, "etcd", target, STAGE_DESCRIPTION)


def _stage_and_back_up(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    _stage(draft, todo, target)
    back_up(draft, f"etcd/{target}/backup", _FIRST_SNAPSHOT, phase="etcd")


def transfer_leadership(
    draft: Draft, phase: Phase, hop: Version, host: str, target: Version
) -> None:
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
        f"{phase}/{hop}/move-leader/{leader.host}",
        MoveEtcdLeader(away_from=leader.host, prefer=upgraded),
        phase=phase,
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
            Code.NEEDS_COMPONENT,
        )
    _stage_and_back_up(draft, todo, target)
    # The cluster version rises with the last of these members, which need not be the leader.
    old = [m for m in todo if minor_hop and _holds_back(m, draft.state, target)]
    for member in todo:
        transfer_leadership(draft, "etcd", target, member.host, target)
        if old and member is old[-1]:
            _add_soak_and_approval(draft, member, target)
        why = "Upgrades the last etcd member, keeping its data."
        if member is not todo[-1]:
            why = _follower_description(member)
        _change_member(draft, member, target, why)
    converge(draft, target, keep=True)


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
    if not etcd_sharing.stops_with_api_server(host, state):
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


def _add_soak_and_approval(draft: Draft, last: EtcdMember, target: Version) -> None:
    pending = {m.host for m in _members_to_upgrade(draft, target)}
    guards = CheckpointCondition(
        component="etcd",
        version=str(target),
        new=tuple(sorted(m.host for m in draft.state.members if m.host not in pending)),
        held_back=(last.host,),
    )
    note, has_peers = "", len(draft.state.voters) > 1
    if has_peers and last.healthy:
        draft.before_soak = draft.frontier
        why = (
            f"Monitors the cluster. Until {last.host} is upgraded, every member can be rolled back "
            "to the old version."
        )
        draft.soak(f"etcd/{target}/soak", "etcd", why, guards)
    elif has_peers:
        note = (
            "There is no soak, because an interrupted step already stopped the last member, "
            f"{last.host}. To roll back instead, start the old binary on that host."
        )
    consequence = (
        f"Once the last member is upgraded, etcd's cluster version is {target.minor_line}, and the "
        "old binary can no longer start."
    )
    source = version_of("etcd", last, draft.state)
    if source and (blocker := etcd.downgrade_blocker(target.minor_line, source)):
        consequence += f" {blocker}"
    # The last member still runs the old binary, which can restore its own snapshots.
    prepare_finalization(draft, "etcd", [target], LAST_MEMBER, prefer=last.host)
    add_finalization(draft, "etcd", target, LAST_MEMBER, consequence, guards, note)


def converge(
    draft: Draft,
    target: Version,
    *,
    down: bool = False,
    keep: bool = False,
    phase: Phase = "etcd",
    step_id: str = "",
) -> None:
    """Add the step that waits for the cluster version of `target`."""
    ids = "" if draft.config.has_joining_members else " and their original IDs"
    draft.add(
        step_id or f"etcd/{target}/converge",
        ConvergeEtcd(minor=str(target.minor_line), down=down),
        why=f"Waits until all members report the same cluster version{ids}.",
        phase=phase,
        keep=keep,
    )


def _roll_back(draft: Draft, target: Version) -> None:
    """Add the steps that roll etcd members back to the old binary while keeping their current
    data."""
    todo = _members_not_at(draft.state, target)
    if not any(m.downgrade_target for m in draft.state.members):
        _stage_and_back_up(draft, todo, target)
    _restart_with_older(draft, todo, target)


def _restart_with_older(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    why = "Returns the etcd member to the older version, keeping its data. Followers go first."
    _restart_each(draft, todo, target, why)
    converge(draft, target, down=True, keep=bool(todo))


def _restart_each(draft: Draft, todo: list[EtcdMember], target: Version, why: str) -> None:
    for member in todo:
        transfer_leadership(draft, "etcd", target, member.host, target)
        _change_member(draft, member, target, why)


def undo_downgrade(draft: Draft) -> None:
    """Add the steps that revert an etcd downgrade by returning the downgraded members to the
    version that they ran before.

    The cluster ran that version before, so there is no soak and no point of no return.
    """
    target, state = Version.parse(draft.target.etcd), draft.state
    _cancel_downgrade(draft)
    todo = _members_not_at(state, target)
    why = "Returns the etcd member to the newer version. Followers go first."
    _restart_each(draft, todo, target, why)
    converge(draft, target, keep=True)


def _downgrade(draft: Draft, target: Version, highest: Version) -> None:
    """Plan an online etcd downgrade by one minor version, or refuse if etcd does not support it."""
    if blocker := etcd.downgrade_blocker(highest.minor_line, target):
        draft.refuse(blocker, Code.INVALID_TARGET)
        return
    state = draft.state
    todo = _members_not_at(state, target)
    _stage_and_back_up(draft, todo, target)
    if cluster_minor(state) != pending_cluster_minor(state):
        converge(draft, highest, keep=True)  # The last member was upgraded seconds ago.
    if etcd_flags.has_downgrade_flag(str(target)):  # etcd 3.5 has no downgrade mode.
        for member in (m for m in todo if not machines.group_of(state, m.host)):
            _require_downgrade_flag(draft, member.host)
    else:
        draft.add(
            f"etcd/{target}/enable-downgrade",
            EnableEtcdDowngrade(minor=str(target.minor_line)),
            phase="etcd",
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
        Code.INVALID_TARGET,
    )
