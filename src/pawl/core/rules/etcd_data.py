"""Decides whether an older etcd binary can start on a member's data."""

from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor, minor_of
from pawl.core.rules import health


def old_binary_blocker(
    state: ClusterState, new: str, old: str, *, is_first_start: bool = False
) -> str | None:
    """Return why etcd `old` may be unable to read the data of a member that ran `new`, or None.

    etcd refuses to start if the cluster version is newer than its binary. If no member reports that
    version, the old binary is permitted only with evidence that the version has not risen.

    Args:
        is_first_start: Whether the caller has seen that the member never worked with `new`.
    """
    minor = Minor.parse(old)
    if minor >= Minor.parse(new):
        return None
    members = health.with_unlisted_members(state).members
    if reported := [m for member in members if (m := minor_of(member.cluster_version or ""))]:
        if max(reported) <= minor:
            return None
        return f"the cluster version is already {max(reported)}, so etcd {old} cannot start."
    # The cluster version rises only after every member has joined with the new binary.
    if is_first_start:
        return None
    for member in members:
        running = state.installed(member.host, "etcd").running_version
        if health.is_stable(state, member.host, "etcd") and minor_of(running) == minor:
            return None
    return f"the cluster version is unknown, so etcd {old} may be unable to read the data."
