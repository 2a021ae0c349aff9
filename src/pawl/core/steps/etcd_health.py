"""The checks before an etcd member stops and after it restarts.

The limits are based on measurements with etcd 3.4 to 3.6: quorum must have held for 2 seconds, a
new leader may lag by 100 entries, and a leadership transfer has failed if it takes over 5 seconds.
"""

from collections.abc import Collection
from contextlib import suppress
from functools import partial

from pawl.core.engine.context import Context, WaitTimeout
from pawl.core.model.errors import Temporary, UnexpectedState, Unreachable
from pawl.core.model.facts.cluster import ClusterState, EtcdMember, Host
from pawl.core.ports.observer import StatePart
from pawl.core.rules import health, quorum
from pawl.core.rules.etcd import MAX_LAG_ENTRIES
from pawl.core.steps.etcd_links import link_blocker

CATCH_UP_SECONDS = 300.0
"""Timeout for an etcd member to catch up with the leader."""
STABLE_QUORUM_SECONDS = 2.0
MOVE_SECONDS = 5.0
TRANSFER_LAG = 100
CAUGHT_UP_LAG = 100
ETCD: frozenset[StatePart] = frozenset({"etcd"})
"""The part of the cluster state that contains etcd's member status."""


async def observe_members(ctx: Context) -> ClusterState:
    """Read etcd's state again, and raise `Unreachable` if there is no member list.

    Without quorum the list is empty, which must not be mistaken for a cluster without members.
    """
    state = await ctx.observe(parts=ETCD)
    if not state.members:
        raise Unreachable("etcd's members could not be read.")
    return state


def lag(member: EtcdMember, state: ClusterState) -> int:
    """Return the number of the leader's Raft entries that an etcd member has not applied yet."""
    leader = state.leader
    return max(0, leader.raft_index - member.applied_index) if leader else 0


def disk_mismatch(ctx: Context, host: Host | None) -> str | None:
    """Check whether an etcd host still has the data disk that the plan recorded. If not, return the
    phrase "another data disk" or "an empty data disk" for use in an error message.

    Returns None if the disk matches or is unknown.
    """
    if host is None:
        return None
    expected = ctx.plan.source.disks.get(host.name)
    if not expected or host.etcd_data in (None, expected):
        return None
    return "another data disk" if host.etcd_data else "an empty data disk"


def _quorum_blocker(host: str, limit: int, state: ClusterState) -> str | None:
    """Return why stopping an etcd member would endanger quorum, or None if it would not. Whether
    the member is the leader is not considered."""
    if reason := quorum.stop_blocker(state, host):
        return reason
    slow = [m.name for m in state.voters if m.host != host and lag(m, state) > limit]
    if slow:
        return f"etcd member {', '.join(slow)} is more than {limit} entries behind."
    if state.leader is None and not quorum.restart_causes_outage(state):
        return "etcd has no leader."
    return None


def stop_blocker(host: str, limit: int, state: ClusterState) -> str | None:
    """Return why an etcd member cannot be stopped safely now, or None if it can.

    `limit` is the number of Raft entries by which another member may lag.
    """
    member = state.member(host)
    if member is not None and member.leader and len(state.voters) > 1:
        return f"etcd member {host} leads."
    return _quorum_blocker(host, limit, state)


async def wait_for_links(ctx: Context, leader: str = "") -> None:
    """Wait until the etcd members can reach each other, apart from the outgoing `leader`.

    Raises:
        WaitTimeout: A link is still down after `policy.recovery_timeout`.
    """

    async def blocker() -> str | None:
        state = await ctx.observe(parts=ETCD)
        if not state.members:
            return "etcd's members could not be read."
        return await link_blocker(ctx.ports.etcd, state, leader)

    if len(ctx.plan.source.members) > 2:
        await ctx.wait_for(blocker, ctx.policy.recovery_timeout)


async def peer_blocker(ctx: Context, host: str) -> str | None:
    """Return why the other etcd members or their links do not allow this one to stop, or None."""
    state = await ctx.observe(parts=ETCD)
    link = await link_blocker(ctx.ports.etcd, state, host)
    return link or _quorum_blocker(host, MAX_LAG_ENTRIES, state)


async def prepare_stop(ctx: Context, host: str, prefer: tuple[str, ...], seconds: float) -> None:
    """Wait until an etcd member can be stopped safely, and move leadership away from it.

    Raises:
        WaitTimeout: The other members or their links did not recover within `seconds`, or the
            member has kept reporting that it leads for that long.
    """
    limit, deadline = MAX_LAG_ENTRIES, 0.0
    while True:
        await ctx.wait_for(partial(peer_blocker, ctx, host), seconds)
        await ctx.wait_until_stable(
            partial(_quorum_blocker, host, limit),
            stable_seconds=STABLE_QUORUM_SECONDS,
            seconds=seconds,
            parts=ETCD,
        )
        await leave_leadership(ctx, host, prefer)
        if not (reason := stop_blocker(host, limit, await ctx.observe(host, parts=ETCD))):
            return
        deadline = deadline or ctx.now() + seconds
        if ctx.now() > deadline:
            raise WaitTimeout(f"{reason} This did not change for {seconds:.0f} s.")
        ctx.waiting(reason)


async def leave_leadership(ctx: Context, host: str, prefer: tuple[str, ...] = ()) -> None:
    """Transfer leadership away from an etcd member, if it is the leader.

    A failed transfer stalls all writes for 7 seconds, so the new leader must be healthy and up to
    date. Members in `prefer`, which run the newer binary, are tried first.

    Raises:
        Temporary: No member qualifies, or two transfers failed. A slow disk is a common cause.
    """
    tried: list[str] = []
    for _ in range(2):
        state = await ctx.observe(parts=ETCD)
        leader = state.leader
        if leader is None or leader.host != host or len(state.voters) == 1:
            return
        transferee = _transferee(state, host, prefer, tried)
        if transferee is None:
            raise Temporary(
                f"etcd member {host} is the leader, and leadership cannot be transferred because "
                f"no other voting member is healthy and within {TRANSFER_LAG} Raft entries of "
                f"it{_tried_suffix(tried)}.",
                STABLE_QUORUM_SECONDS,
            )
        tried.append(transferee.host)
        async with ctx.effect("move-leader", f"{host} to {transferee.host}") as _:
            try:
                await ctx.ports.etcd.move_leader(host, transferee.host, MOVE_SECONDS)
            except (Temporary, Unreachable) as error:
                ctx.waiting(f"leadership did not move to {transferee.host}: {error}")

        def moved(current: ClusterState) -> str | None:
            if current.leader is None:
                return "etcd has no leader."
            return None if current.leader.host != host else f"etcd member {host} still leads."

        with suppress(WaitTimeout):
            await ctx.until(moved, seconds=MOVE_SECONDS, parts=ETCD)
            return
    raise Temporary(
        f"etcd member {host} is still the leader after two transfers{_tried_suffix(tried)}, and "
        "pawl "
        "does not stop a leader. Check the members' logs.",
        MOVE_SECONDS,
    )


def _tried_suffix(tried: list[str]) -> str:
    return f" (tried {', '.join(tried)})" if tried else ""


def _transferee(
    state: ClusterState, source: str, prefer: tuple[str, ...], tried: list[str]
) -> EtcdMember | None:
    candidates = [
        m
        for m in state.voters
        if m.host != source and m.healthy and m.host not in tried and lag(m, state) < TRANSFER_LAG
    ]
    order = {host: i for i, host in enumerate(prefer)}
    return min(candidates, key=lambda m: (order.get(m.host, len(order)), m.host), default=None)


def require_same_member(ctx: Context, host: str, state: ClusterState) -> None:
    """Raise `UnexpectedState` unless an etcd member still has the member ID that the plan
    recorded."""
    expected = ctx.plan.source.members.get(host, "")
    member = state.member(host)
    if member is None:
        raise UnexpectedState(
            f"etcd no longer has a member on {host}. Check `etcdctl member list`."
        )
    if expected and member.member_id != expected and not ctx.plan.source.etcd_cluster:
        raise UnexpectedState(
            f"etcd member {host} came back with the id {member.member_id}, not {expected}: it has "
            "lost its data or rejoined the cluster. pawl makes no further changes."
        )


async def wait_until_caught_up(ctx: Context, host: str, *, can_pause: bool = True) -> None:
    """Wait until an etcd member has caught up with the leader, and then compare the hash of its
    data with that of one other member.

    The peer is a follower if possible. Other members are not queried, because hashing blocks
    writes. Disable `can_pause` if a pause would revert the upgrade of a stopped component.
    """

    def is_caught_up(state: ClusterState) -> str | None:
        member = state.member(host)
        if member is None or not member.healthy:
            return health.unready_reason(host, "etcd", "", state)
        behind = lag(member, state)
        return None if behind < CAUGHT_UP_LAG else f"etcd member {host} is {behind} entries behind."

    state = await ctx.until(
        is_caught_up, seconds=CATCH_UP_SECONDS, parts=ETCD, interruptible=can_pause
    )
    require_same_member(ctx, host, state)
    others = [m for m in state.voters if m.healthy and m.host != host]
    if others:
        other = min(others, key=lambda m: (m.leader, m.host))
        await compare_hashes(ctx, (host, other.host))


async def compare_hashes(
    ctx: Context, hosts: Collection[str] = (), *, only_ready: bool = False
) -> None:
    """Check that the etcd members on the given hosts, or all members, hold the same data, by
    comparing their HashKV values.

    A difference is checked again, because a concurrent compaction changes the hashes. With
    `only_ready`, only cached hashes are compared (see `Etcd.hashes`).
    """
    if not ctx.state.etcd_access:
        return
    for attempt in (1, 2, 3):
        hashes = await ctx.ports.etcd.hashes(hosts, only_ready=only_ready)
        if not hashes and only_ready:
            return
        if len(hashes) < max(1, len(hosts)):
            raise Temporary("not every etcd member returned its hash.", 1.0)
        if len({h.compact_revision for h in hashes}) == len({h.hash for h in hashes}) == 1:
            return
        if attempt < 3:
            await ctx.sleep(1.0)
    if len({h.compact_revision for h in hashes}) > 1:
        raise Temporary("etcd is being compacted, so hashes cannot be compared yet.", 5.0)
    details = ", ".join(f"{h.host} {h.hash}" for h in hashes)
    raise UnexpectedState(
        f"etcd members hold different data at revision {hashes[0].revision} ({details}): one is "
        "corrupt. pawl makes no further changes. Keep the data directories as evidence, and see "
        "https://etcd.io/docs/v3.6/op-guide/data_corruption/."
    )
