"""etcd's quorum arithmetic, for a step that keeps the voter in the membership.

N voters need q = N // 2 + 1 of them. While one member is stopped for a swap or its machine is
rebuilt on the same data disk, N stays what it is. So the rule is:

    healthy voters other than the target >= q          (the step may be finished)
    all other voters healthy, no learner, no alarm     (a voluntary step may be begun)

The first alone would let a five-member cluster be rolled with one member already lost; a second
fault would then stop all writes, so a voluntary step asks for more. It differs from Cluster API's
projection, which is for remove-then-add and would allow two members to become one.

A cluster of one or two members loses quorum whenever a member restarts. The plan announces that
downtime, and the other member of a pair must be healthy before each restart.
"""

from __future__ import annotations

from pawl.model.facts.cluster import ClusterState, EtcdMember


def size(voters: int) -> int:
    """Return how many voters must be up in a cluster of `voters`."""
    return voters // 2 + 1


def healthy_others(state: ClusterState, host: str) -> tuple[EtcdMember, ...]:
    return tuple(m for m in state.voters if m.host != host and m.healthy)


def kept(state: ClusterState) -> bool:
    """Return whether etcd has quorum; True if the cluster has no etcd members."""
    voters = state.voters
    return not voters or sum(m.healthy for m in voters) >= size(len(voters))


def announced_outage(state: ClusterState) -> bool:
    """Return whether etcd has one or two voters, so that restarting one causes downtime."""
    return len(state.voters) in (1, 2)


def why_not_stop(state: ClusterState, host: str) -> str:
    """Return why the member on `host` must not be stopped now; "" if it may.

    A member that is down already may always be worked on: nothing more is lost, and if a second one
    has failed meanwhile this is what restores quorum.
    """
    voters = state.voters
    target = state.member(host)
    if target is None:
        return f"no etcd member is known on {host}."
    if len(voters) == 1 or not target.healthy:
        return ""
    there = [m.member_id for m in state.members if m.host == host]
    if len(there) > 1:
        return (
            f"etcd lists {len(there)} members on {host} ({', '.join(there)}): remove the one that "
            "is gone first, with `etcdctl member remove`."
        )
    others = healthy_others(state, host)
    need = size(len(voters))
    sick = [m.name for m in voters if m.host != host and not m.healthy]
    if len(others) < need and not announced_outage(state):
        return (
            f"only {len(others)} of {len(voters)} etcd voters besides {host} are healthy, and "
            f"{need} are needed for quorum: fix {', '.join(sick)} first."
        )
    if sick:
        return (
            f"etcd member {', '.join(sick)} is not healthy; a voluntary stop of {host} needs all "
            "others healthy."
        )
    learners = [m.name for m in state.members if m.learner]
    if learners:
        return f"etcd learner {', '.join(learners)} is left over: promote or remove it first."
    return alarmed(state)


def alarmed(state: ClusterState) -> str:
    """Return a sentence on the alarms that etcd raises, "" if none.

    With NOSPACE nothing can be written, not even pawl's own Lease.
    """
    alarms = sorted({a for m in state.members for a in m.alarms})
    if alarms:
        return f"etcd alarm {', '.join(alarms)} is raised: clear its cause and disarm it first."
    return ""
