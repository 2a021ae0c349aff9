"""etcd quorum rules for steps that restart a voting member without changing the membership.

A cluster of N voters needs q = N // 2 + 1 of them. N does not change while a member is stopped for
an upgrade, or while its machine is rebuilt on the same data disk. The rules are:

    healthy voters other than the target >= q          (required to complete a step)
    all other voters healthy, no learner, no alarm     (required to start a voluntary restart)

The first rule alone would allow a rolling upgrade of five members with one already lost, where a
second failure would stop all writes. Voluntary restarts therefore have the stricter rule. Cluster
API's calculation is different: it assumes remove-then-add, and would let two members become one.

A cluster of one or two members loses quorum whenever a member restarts. The plan announces that
downtime, and the other member of a pair must be healthy before each restart.
"""

from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.facts.etcd_settings import OF_REMOVED_MEMBER
from pawl.core.rules import health


def size(voters: int) -> int:
    """Return the quorum size of an etcd cluster with this number of voting members."""
    return voters // 2 + 1


def healthy_others(state: ClusterState, host: str) -> tuple[EtcdMember, ...]:
    return tuple(m for m in state.voters if m.host != host and m.healthy)


def has_quorum(state: ClusterState) -> bool:
    """Return whether etcd has quorum; True if the cluster has no etcd members."""
    voters = state.voters
    return not voters or sum(m.healthy for m in voters) >= size(len(voters))


def may_break_quorum(state: ClusterState, host: str) -> bool:
    """Return whether etcd may have a quorum that ends if the member on `host` stops.

    A member that does not respond to pawl may still vote, so its silence proves nothing.
    """
    state = health.with_unlisted_members(state)
    own = health.assess(state, host, "etcd")
    if own.status == "down" or len(healthy_others(state, host)) >= size(len(state.voters)):
        return False
    if health.has_proven_quorum(state):
        return True
    # A member of a quorum that responds at all also serves linearizable reads.
    return not any(m.host == host and m.version for m in state.members)


def restart_causes_outage(state: ClusterState) -> bool:
    """Return whether etcd has only one or two voting members, so that restarting one causes
    downtime."""
    return len(state.voters) in (1, 2)


def stop_blocker(state: ClusterState, host: str) -> str | None:
    """Return the reason why the etcd member on `host` cannot be stopped now, or None if it can.

    A member that is confirmed to be down may always be worked on. This cannot make the outage
    worse, and it restores quorum if a second member has failed in the meantime.
    """
    voters = state.voters
    target = state.member(host)
    if target is None:
        return f"no etcd member is known on {host}."
    if len(voters) == 1:
        return None
    own = health.assess(state, host, "etcd")
    if not own.works:
        if not may_break_quorum(state, host):
            return None
        return f"{own}. It is not confirmed to be down, and the quorum may depend on it."
    member_ids = [m.member_id for m in state.members if m.host == host]
    if len(member_ids) > 1:
        return (
            f"etcd lists {len(member_ids)} members on {host} ({', '.join(member_ids)}): remove the "
            "stale member first, with `etcdctl member remove`."
        )
    others = healthy_others(state, host)
    need = size(len(voters))
    unhealthy = [m.name for m in voters if not m.healthy]
    if len(others) < need and not restart_causes_outage(state):
        return (
            f"only {len(others)} of {len(voters) - 1} etcd voters besides {host} are healthy, and "
            f"{need} are needed for quorum: fix {', '.join(unhealthy)} first."
        )
    if unhealthy:
        return (
            f"etcd member {', '.join(unhealthy)} is not healthy; pawl stops {host} only if all "
            "other members are healthy."
        )
    for other in (health.assess(state, m.host, "etcd") for m in others):
        if other.status == "unstable" and own.status == "healthy":
            return f"{other}; pawl stops {host} only if all other members are stable."
    learners = [m.name for m in state.members if m.learner]
    if learners:
        return f"etcd member {', '.join(learners)} is a learner: promote or remove it first."
    return alarm_blocker(state)


def alarm_remedy(alarm: str) -> str:
    """Return how to end an alarm, as a sentence."""
    if alarm.endswith(OF_REMOVED_MEMBER):
        return "Run `etcdctl alarm disarm`."
    if alarm.upper() == "NOSPACE":
        return "Compact and defragment etcd, and then run `etcdctl alarm disarm`."
    return (
        "Compare the members with `etcdctl endpoint hashkv`, replace the member that differs, and "
        "then run `etcdctl alarm disarm`."
    )


def alarm_blocker(state: ClusterState) -> str | None:
    """Return a message that names the active etcd alarms, or None if there are none.

    A NOSPACE alarm blocks all writes, including updates of pawl's own Lease.
    """
    alarms = sorted({a for m in state.members for a in m.alarms})
    if alarms:
        return f"etcd alarm {', '.join(alarms)} is active: fix its cause and disarm it first."
    return None
