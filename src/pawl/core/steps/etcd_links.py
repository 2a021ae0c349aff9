"""Detect broken network links between etcd members.

Two followers that cannot reach each other are both healthy until one of them becomes the leader.
Measuring a link takes seconds, so it is not part of the cluster state or of the time-limited quorum
check.
"""

from collections.abc import Awaitable, Callable
from itertools import combinations

from pawl.core.engine.concurrent import gather, with_background_task
from pawl.core.model.errors import StepFailed, Unreachable
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.ports.etcd import Etcd
from pawl.core.rules import health


async def link_blocker(etcd: Etcd, state: ClusterState, stopping: str = "") -> str | None:
    """Return a message that names a broken or unverifiable link between voting members, or None.

    A link works if either end confirms it. A member with one broken link cannot confirm its links
    to other followers.

    Args:
        etcd: The client that reads the members' metrics.
        state: A current observation of the members.
        stopping: The host of the member that is about to stop or to transfer its leadership.
    """
    links = _links_to_check(state, stopping)
    hosts = sorted({member.host for link in links for member in link})
    running = sum(member.version is not None for member in state.members)
    errors: dict[str, str] = {}

    async def read(host: str) -> frozenset[str]:
        try:
            return await etcd.connected_peers(host, running - 1)
        except (StepFailed, Unreachable) as error:
            errors[host] = str(error).rstrip(".")
            return frozenset()

    peers = dict(zip(hosts, await gather(read, hosts), strict=True))
    for a, b in links:
        if b.member_id in peers[a.host] or a.member_id in peers[b.host]:
            continue
        link = f"the link between etcd members {a.host} and {b.host}"
        if cause := errors.get(a.host) or errors.get(b.host):
            return f"{link} could not be checked: {cause}."
        return f"{link} is down: check the network and TLS between their peer URLs."
    return None


async def with_link_sampling(
    etcd: Etcd, state: ClusterState, stopping: str, work: Callable[[], Awaitable[None]]
) -> None:
    """Run `work` while the links are sampled, so that its calls of `link_blocker` hardly wait.
    `stopping` is "" if no host will stop."""
    links = _links_to_check(state, stopping) if not stopping or state.member(stopping) else []

    async def sample() -> None:
        await gather(etcd.sample_traffic, sorted({m.host for link in links for m in link}))

    await (with_background_task(sample, work) if links else work())


def _links_to_check(state: ClusterState, stopping: str) -> list[tuple[EtcdMember, EtcdMember]]:
    """Return the pairs of members whose link matters and is not already known to work.

    A linearizable read proves a member's link to the leader. The links of a member that is about to
    stop are not needed. Members that do not respond are left to the quorum check, which also always
    allows the restart of a member that has failed.
    """
    is_cut_off = any(m.host == stopping and m.version and not m.healthy for m in state.voters)
    if is_cut_off or health.assess(state, stopping, "etcd").status == "down":
        return []
    return [
        (a, b)
        for a, b in combinations((m for m in state.voters if m.version), 2)
        if not (a.healthy and b.healthy and (a.leader or b.leader or stopping in (a.host, b.host)))
    ]
