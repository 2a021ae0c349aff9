"""The rules for stacked etcd in machine groups, where each replacement adds and removes a member.

Unlike a restart (`pawl.core.rules.quorum`), a removal changes the size of the quorum. The voters
that remain must therefore have a healthy quorum of their own.
"""

from pawl.core.model.conditions import HOLDS, Unknown, Verdict, Violated
from pawl.core.model.endpoints import host_and_port
from pawl.core.model.facts import etcd_flags
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.facts.groups import Machine
from pawl.core.model.plural import abbreviate
from pawl.core.model.version import Minor, Version, minor_of
from pawl.core.rules import outages, quorum
from pawl.core.rules.kubeadm_manifests import versioned_etcd_flags

NO_DOWNGRADE = (
    "A new member cannot join with an older minor version of etcd, even during an online "
    "downgrade, so replacing machines cannot downgrade stacked etcd."
)
"""Observed with 3.5.33, which exits with "incompatible with current running cluster"."""


def members_on(state: ClusterState, machine: Machine) -> list[EtcdMember]:
    """Return the members of a machine, including one that was added and has never started."""
    return [m for m in state.members if m.host == machine.name or has_address(m, machine.address)]


def has_address(member: EtcdMember, address: str) -> bool:
    return bool(address) and any(host_and_port(url)[0] == address for url in member.peer_urls)


def is_down(state: ClusterState, member: EtcdMember) -> bool:
    """Return whether a stacked member is confirmed to be down, or no machine has its address. One
    that only fails to respond to pawl may still vote."""
    if member.healthy or member.is_connected:
        return False
    return state.host(member.host) is None or outages.is_machine_down(state, member.host)


def blocks_join(state: ClusterState, host: str) -> bool:
    """Return whether a machine's stacked member is confirmed to be down. etcd then accepts no new
    member, so the machine must be removed before its successor can join."""
    member = state.member(host) if state.api_server(host) else None
    return member is not None and is_down(state, member)


def can_remove(state: ClusterState, member_id: str, min_voters: int) -> Verdict:
    """Check that etcd has a healthy quorum without a member.

    Args:
        min_voters: The number of voters that must remain unless the member is a learner or down.
    """
    member = next((m for m in state.members if m.member_id == member_id), None)
    if member is None:
        return Unknown(f"etcd's member list could not be read, or has no member {member_id}.")
    others = [m for m in state.voters if m is not member]
    healthy = sum(m.healthy for m in others)
    subject = f"etcd member {member.host or member_id}"
    if healthy < quorum.size(len(others)):
        return Violated(
            f"only {healthy} of {len(others)} etcd voters besides {subject} are healthy, and "
            f"{quorum.size(len(others))} are needed for quorum."
        )
    if not any(m.leader for m in others):
        return Violated(f"no voter besides {subject} is the leader.")
    if not (member.learner or is_down(state, member)) and len(others) < min_voters:
        return Violated(f"etcd would have fewer than {min_voters} voters without {subject}.")
    return HOLDS


def raised_minor(state: ClusterState, member_id: str) -> Minor | None:
    """Return the cluster version that etcd advances to without a member, or None if it stays."""
    remaining = [minor_of(m.version or "") for m in state.members if m.member_id != member_id]
    reported = [minor_of(m.cluster_version or "") for m in state.members]
    lowest = min(filter(None, remaining), default=None) if all(remaining) else None
    current = max(filter(None, reported), default=None)
    return lowest if lowest and (current is None or lowest > current) else None


def join_blocker(kubernetes: Version, etcd: Version) -> str | None:
    """Return why etcd would not start on a machine that this kubeadm release joins, or None."""
    flags = versioned_etcd_flags(kubernetes.minor_line, etcd.minor_line)
    accepted = etcd_flags.for_version(str(etcd), flags)
    if rejected := [flag.partition("=")[0] for flag in flags if flag not in accepted]:
        return (
            f"etcd {etcd.minor_line} rejects flags that kubeadm {kubernetes.minor_line} passes to "
            f"a new member: {abbreviate(rejected)}."
        )
    return None
