"""The etcd part of a plan: hops, order of members, the gate before the last one, downgrades.

Order inside one hop, and why:
  1. stage the binaries everywhere, so that no step waits for a network with a member down;
  2. a snapshot, proven by a restore;
  3. followers, one at a time; an interrupted member before all others;
  4. one verified move of the leadership to an upgraded member: the only leader change of the roll;
  5. soak. The cluster version advances only when *every* member is new, so as long as the last one
     is held back, each new member can go back to the old binary on its current data;
  6. a snapshot of now; the point of no return, with its own approval; the last member; wait until
     converged.

Where all members are static pods whose kubelets change too, a patch release needs no roll of its
own: it can go back at any time, so each member gets it in the restart that its kubelet costs it.
"""

from __future__ import annotations

from pawl.model.actions import (
    AnyAction,
    CancelEtcdDowngrade,
    ConvergeEtcd,
    EnableEtcdDowngrade,
    MoveEtcdLeader,
    PointOfNoReturn,
    ReplaceEtcdMachine,
    Soak,
    SwapEtcdMember,
)
from pawl.model.actions.gates import Guarded
from pawl.model.facts import stacked
from pawl.model.facts.cluster import ClusterState, EtcdMember
from pawl.model.plan import Phase
from pawl.model.version import Minor, Version, minor_of
from pawl.planning.api_stops import API_SERVER, QUORUM_LOST, with_others
from pawl.planning.backups import back_up, point_of_no_return
from pawl.planning.control_plane_nodes import shares_restart
from pawl.planning.draft import BEFORE_A_STOP, Draft
from pawl.rules import etcd, quorum
from pawl.rules.versions import apart, version_of

LAST_MEMBER = "etcd-last-member"
_ONE_LESS = "Until it has caught up, one member less may fail."


def cluster_minor(state: ClusterState) -> Minor | None:
    """Return the cluster version's minor: the newest that any member reports, or None."""
    told = [m for e in state.members if e.cluster_version and (m := minor_of(e.cluster_version))]
    return max(told) if told else None


def coming_minor(state: ClusterState) -> Minor | None:
    """Return the cluster version as it will be in seconds: it follows the oldest binary that runs,
    unless a downgrade pins it."""
    told = cluster_minor(state)
    run = [minor_of(m.version or "") for m in state.members]
    oldest = [m for m in run if m is not None]
    if told is None or len(oldest) < len(run) or any(m.downgrade_target for m in state.members):
        return told
    return max(told, min(oldest, default=told))


def needs_downgrade(state: ClusterState, target: Version) -> bool:
    """Return whether etcd gets to `target` by its own downgrade alone, because the cluster version
    has passed that minor. Machines stay as they are in one."""
    lowest = min((v for m in state.members if (v := version_of("etcd", m, state))), default=target)
    return target.minor_line < (coming_minor(state) or lowest.minor_line)


def plan_etcd(draft: Draft) -> None:
    """Add all steps that bring etcd to `draft.target.etcd`."""
    if not draft.target.etcd:
        return
    target = Version.parse(draft.target.etcd)
    state = draft.state
    versions = [v for m in state.members if (v := version_of("etcd", m, state)) is not None]
    if not versions:
        draft.refuse("No etcd member's version could be read: fix `pawl status` first.", "P002")
        return
    if quorum.announced_outage(state) and draft.target.etcd_strategy == "replace":
        draft.refuse(
            "etcd has fewer than three members, so it has no quorum while a machine is replaced, "
            "and pawl cannot hold its Lease. Use --strategy etcd=in-place, or add members first.",
            "P003",
        )
        return
    highest, lowest = max(versions), min(versions)
    if why := apart("etcd members", versions, target):
        draft.refuse(why)
        return
    if target < highest and needs_downgrade(state, target):
        _downgrade(draft, target, highest)
        return
    if target < highest:
        _back(draft, target)
        return
    if any(m.downgrade_target for m in state.members):
        draft.add(
            "etcd/cancel-downgrade",
            CancelEtcdDowngrade(),
            why="A downgrade is enabled, which pins the cluster version; the target is newer.",
        )
    path, problems = etcd.hops(lowest, target, draft.releases)
    for problem in problems:
        draft.refuse(problem)
    if path == (target,) and _changes_with_kubelets(draft, target):
        draft.etcd_with_kubelets = target
        _stage(draft, _behind(state, target), target)
        return
    for hop in path or (target,):
        _hop(draft, hop)
    _converge(draft, target)


def _changes_with_kubelets(draft: Draft, target: Version) -> bool:
    """Return whether each member can get this release in a restart that it has anyway."""
    state, wish = draft.state, draft.target
    return (
        bool(wish.kubernetes)
        and draft.wants("control-plane")
        and wish.etcd_strategy == "in-place"
        and not _crosses(state, target)
        and all(
            state.installed(m.host, "etcd").pod
            and shares_restart(draft, m.host, Version.parse(wish.kubernetes))
            for m in _behind(state, target)
        )
    )


def complete_etcd(draft: Draft) -> None:
    """Add what is left to do for etcd once the control planes have their new kubelets."""
    target = draft.etcd_with_kubelets
    if target and _behind(draft.state, target):
        _hop(draft, target)  # an API server could not wait for its kubelet
    elif target:
        _converge(draft, target, keep=True, phase="control-plane")


def _behind(state: ClusterState, target: Version) -> list[EtcdMember]:
    """Return the members that are not at `target` yet, in the order of their upgrade."""
    todo = [
        m
        for m in state.members
        if (v := version_of("etcd", m, state)) is None
        or (v != target and not v > target)
        or not m.healthy
    ]
    return sorted(todo, key=lambda m: (m.healthy, m.leader, m.host))


def _others(state: ClusterState, target: Version) -> list[EtcdMember]:
    """Return the members that do not run `target`, whatever they run, in the order of their swap;
    one that was left stopped is among them."""
    todo = [m for m in state.members if version_of("etcd", m, state) != target or not m.healthy]
    return sorted(todo, key=lambda m: (m.healthy, m.leader, m.host))


def _swap(draft: Draft, member: EtcdMember, target: Version) -> AnyAction:
    now = version_of("etcd", member, draft.state)
    source = str(now) if now is not None else ""
    if draft.target.etcd_strategy == "replace":
        return ReplaceEtcdMachine(host=member.host, source=source, target=str(target))
    return SwapEtcdMember(host=member.host, source=source, target=str(target))


def _stage(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    with draft.side_by_side():
        for member in sorted(todo, key=lambda m: m.host):
            draft.stage("etcd", member.host, "etcd", target, BEFORE_A_STOP)


def _stage_and_back_up(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    already_staged = draft.etcd_with_kubelets == target
    if draft.target.etcd_strategy == "in-place" and not already_staged:
        _stage(draft, todo, target)
    back_up(
        draft,
        f"etcd/{target}/backup",
        "Saves a snapshot and restores it for a test, before any member is touched.",
    )


def _move(draft: Draft, away: EtcdMember, target: Version) -> None:
    upgraded = tuple(
        sorted(
            m.host
            for m in draft.state.voters
            if m.host != away.host and m.healthy and version_of("etcd", m, draft.state) == target
        )
    )
    draft.add(
        f"etcd/{target}/move-leader/{away.host}",
        MoveEtcdLeader(away_from=away.host, prefer=upgraded),
        why="Moves the leadership to a member that is done: a leader that is simply stopped can "
        "stall all writers for 7 s.",
        disruption="writes pause for about 50 ms; one that is under way may fail after 7 s",
    )


def _hop(draft: Draft, target: Version) -> None:
    """Plan one release further for every member that is behind it."""
    todo = _behind(draft.state, target)
    if not todo:
        return
    base = f"etcd/{target}"
    single = len(draft.state.voters) == 1
    minor_hop = _crosses(draft.state, target)
    floor = etcd.floor_for(target.minor_line) if minor_hop else None
    unknown = [m.name for m in todo if version_of("etcd", m, draft.state) is None]
    if floor is not None and unknown:
        draft.refuse(
            f"etcd {target.minor_line} needs every member at {floor.at_least} or newer before, and "
            f"the version of {', '.join(unknown)} is not known: bring it back first.",
            "P002",
        )
    _stage_and_back_up(draft, todo, target)
    for member in todo[:-1]:
        draft.add(
            f"{base}/swap/{member.host}",
            _swap(draft, member, target),
            why=_why_now(member),
            risk=_ONE_LESS,
            disruption=_disruption(draft, member),
        )
    last = todo[-1]
    leader = draft.state.leader
    if leader is not None and leader.host == last.host and not single:
        _move(draft, leader, target)
    if minor_hop:
        _gate(draft, last, target, single=single)
    draft.add(
        f"{base}/swap/{last.host}",
        _swap(draft, last, target),
        why="The last member gets the new release and keeps its data.",
        risk="" if single else _ONE_LESS,
        disruption=_disruption(draft, last),
    )
    _converge(draft, target, keep=True)


def _disruption(draft: Draft, member: EtcdMember) -> str:
    """Return who notices that a member restarts. Where it is a static pod, an API server that asks
    it alone does so too."""
    host, state = member.host, draft.state
    if len(state.voters) == 2:
        return QUORUM_LOST
    if len(state.voters) == 1:
        return "etcd and every API server are down for the restart, a few seconds"
    told = "clients of this endpoint reconnect; writes pause for at most 150 ms"
    pods = stacked.pods_of(host, state)
    if not {"etcd", API_SERVER} <= set(pods) or not stacked.asks_only(member, state):
        return told
    told = f"{told}; the API server beside it restarts"
    return with_others(told, host, state, draft.config)


def _why_now(member: EtcdMember) -> str:
    if not member.healthy:
        return "It was left stopped by an interrupted step, so it is finished first."
    return (
        "This follower gets the new release and keeps its data. The leader comes last, so that "
        "leadership moves only once."
    )


def _crosses(state: ClusterState, target: Version) -> bool:
    cluster = cluster_minor(state)
    return cluster is None or cluster < target.minor_line


def _gate(draft: Draft, last: EtcdMember, target: Version, *, single: bool) -> None:
    base = f"etcd/{target}"
    guards = Guarded(
        component="etcd",
        version=str(target),
        new=tuple(sorted(m.host for m in draft.state.members if m.host != last.host)),
        held_back=(last.host,),
    )
    if not single and last.healthy:
        draft.before_soak = draft.frontier
        draft.add(
            f"{base}/soak",
            Soak(gate="etcd", seconds=draft.config.policy.soak.etcd, guards=guards),
            why=f"Watches the cluster. As long as {last.host} is old, every member can go back to "
            "the old release.",
        )
    previous = target.minor_line + -1
    only_snapshot = (
        ""
        if etcd.downgrade_rule(target.minor_line, previous)
        else f" There is no online downgrade to {previous}: a rollback then needs a snapshot "
        "restore, which loses all later writes."
    )
    point_of_no_return(
        draft,
        base,
        PointOfNoReturn(
            approval=LAST_MEMBER,
            loses=f"Once the last member is upgraded, etcd's cluster version is "
            f"{target.minor_line}, and the old release no longer starts.{only_snapshot}",
            guards=guards,
        ),
        ""
        if single or last.healthy
        else f"{last.host} is stopped in the middle of its step, so nothing is left to hold back "
        "for a soak. To go back instead, start the old binary there.",
        prefer=last.host,  # it runs the old binary still, which can restore what it has written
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
        why="Waits until all members report the same cluster version, each with the id it had.",
        phase=phase,
        keep=keep,
    )


def _back(draft: Draft, target: Version) -> None:
    """Plan to return to the old binary on the current data, while that is still possible."""
    state = draft.state
    todo = _others(state, target)
    if any(m.downgrade_target for m in state.members):
        _swap_down(draft, todo, target)
        return
    _stage_and_back_up(draft, todo, target)
    _swap_down(draft, todo, target)


def _swap_down(draft: Draft, todo: list[EtcdMember], target: Version) -> None:
    _swap_each(
        draft, todo, target, "Back to the older binary on its current data, followers first."
    )
    _converge(draft, target, down=True, keep=bool(todo))


def _swap_each(draft: Draft, todo: list[EtcdMember], target: Version, why: str) -> None:
    """Bring each member back to what ran before; one that leads by then gives leadership away."""
    for member in todo:
        leader = draft.state.leader
        if leader is not None and leader.host == member.host and len(draft.state.voters) > 1:
            _move(draft, leader, target)
        draft.add(
            f"etcd/{target}/swap/{member.host}",
            _swap(draft, member, target),
            why=why,
            risk=_ONE_LESS,
            disruption=_disruption(draft, member),
        )


def undo_downgrade(draft: Draft) -> None:
    """Add the steps that bring `draft.target.etcd` back to members that a downgrade has lowered. It
    ran here before, so there is neither a soak nor a point of no return."""
    target, state = Version.parse(draft.target.etcd), draft.state
    if any(m.downgrade_target for m in state.members):
        draft.add(
            "etcd/cancel-downgrade",
            CancelEtcdDowngrade(),
            why="Until it is cancelled, the cluster version stays pinned to the older minor.",
            keep=True,
        )
    todo = _others(state, target)
    _swap_each(draft, todo, target, "The newer binary again, followers first.")
    _converge(draft, target, keep=True)


def _downgrade(draft: Draft, target: Version, highest: Version) -> None:
    """Plan etcd's own online downgrade by one minor, or refuse if etcd does not offer it."""
    rule = etcd.downgrade_rule(highest.minor_line, target.minor_line)
    if rule is None:
        draft.refuse(
            f"etcd offers no online downgrade from {highest.minor_line} to {target.minor_line}: "
            "only one minor, from 3.6 on; otherwise restore a snapshot on the whole cluster.",
            "P005",
        )
        return
    if target < rule.at_least:
        draft.refuse(
            f"etcd {target} cannot read what {highest.minor_line} leaves: downgrade to "
            f"{rule.at_least} or newer.",
            "P005",
        )
        return
    if draft.target.etcd_strategy == "replace":
        draft.refuse(
            "A downgrade must not exchange snapshots, so machines are not replaced meanwhile "
            "(etcd#19147): use --strategy etcd=in-place.",
            "P003",
        )
        return
    state = draft.state
    todo = _others(state, target)
    _stage_and_back_up(draft, todo, target)
    if cluster_minor(state) != coming_minor(state):
        _converge(draft, highest, keep=True)  # its last member is new since seconds
    draft.add(
        f"etcd/{target}/enable-downgrade",
        EnableEtcdDowngrade(minor=str(target.minor_line)),
        why="Has etcd lower its storage version first: only then may an older release start.",
        risk="Until it is completed or cancelled, the cluster version stays pinned.",
    )
    _swap_down(draft, todo, target)
