"""Decides which etcd releases are installed while the API servers are stopped anyway.

Restarting a stacked etcd member also restarts its API server. A Kubernetes upgrade stops each API
server twice per minor version, so etcd's last releases use those stops instead of their own:

    Host   First stop (emulation)           Soak, snapshot, approval   Second stop (finalization)
    1      patch release                                               minor version
    2      patch release                                               minor version (the last)
    3      patch release, minor version

A member gets the new minor version at its first stop if every member has the required patch release
by then, and if another member keeps the cluster version down. Without a patch release, that applies
to all members but one. Either way, the soak has a leader that runs the new minor version, and every
member can return to its old binary until the approval.

A plan with several Kubernetes minor versions installs the patch release with the first, and etcd's
minor version with the last.
"""

from collections.abc import Sequence

from pawl.core.model.facts import stacked
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.version import Version
from pawl.core.planning.api_server_stops import API_SERVER
from pawl.core.planning.backups import LAST_MEMBER
from pawl.core.planning.control_plane_nodes import emulates
from pawl.core.planning.draft import FINALIZE_APPROVAL, Draft
from pawl.core.rules import etcd, skew
from pawl.core.rules.versions import version_of


def stops_with_api_server(host: str, state: ClusterState) -> bool:
    """Return whether a host's API server uses only the local member, and both are static pods."""
    pods = stacked.static_pods_of(host, state)
    return {"etcd", API_SERVER} <= set(pods) and stacked.is_only_etcd_endpoint(host, state)


def can_share_patch(draft: Draft, todo: Sequence[EtcdMember], patch: Version) -> bool:
    """Return whether the members in `todo` can get a patch release at their API servers' next
    stop."""
    return (
        _can_share_stops(draft, todo)
        # Each member needs a stop that is still to come.
        and all(_gets_new_api_server(draft, m.host) for m in todo)
        # A newer member must be rolled back, which has its own steps.
        and all(_runs_older(m, patch, draft.state) for m in todo)
    )


def can_share_minor(
    draft: Draft, todo: Sequence[EtcdMember], target: Version, patch: Version | None
) -> bool:
    """Return whether the members in `todo` can move to a new minor version during the last two
    stops of their API servers, after they have got `patch`."""
    if not _can_share_stops(draft, todo):
        return False
    state, approvals = draft.state, draft.config.policy.approvals
    kubernetes, served = Version.parse(draft.target.kubernetes), skew.api_range(state)
    has_canary = len(todo) < len(state.members)
    return (
        # Only emulation has two stops with a soak and an approval between them.
        emulates(draft.target, kubernetes)
        # That approval must still be to come.
        and (served is not None and served[1] < kubernetes.minor_line)
        # It replaces etcd's own approval, which must not be lost.
        and (FINALIZE_APPROVAL in approvals or LAST_MEMBER not in approvals)
        # The soak must include a member with the new minor version.
        and (has_canary or any(_gets_new_api_server(draft, m.host) for m in todo))
        and all(_can_wait_for_finalization(draft, m, target, patch) for m in todo)
    )


def _can_share_stops(draft: Draft, todo: Sequence[EtcdMember]) -> bool:
    """Return whether the plan upgrades API servers in whose stops these members can restart."""
    if draft.is_rollback or not (draft.target.kubernetes and draft.includes("control-plane")):
        return False
    state, kubernetes = draft.state, Version.parse(draft.target.kubernetes)
    servers = [version_of(API_SERVER, a, state) for a in state.api_servers]
    return (
        bool(todo)
        # The other members must keep the quorum, and so the API, during each restart.
        and len(state.voters) > 2
        # The snapshots and the comparison of the members' data need etcd's API.
        and state.etcd_access
        # A machine that is replaced has no restart to share.
        and all(g.role == "worker" for g in state.groups)
        # A newer API server is rolled back instead, and an unknown one may be newer.
        and all(v is not None and v <= kubernetes for v in servers)
        # A member that is down must not wait for its API server's turn.
        and all(m.healthy for m in todo)
        # Otherwise, a member restarts without stopping an API server, and sharing saves nothing.
        and all(stops_with_api_server(m.host, state) for m in todo)
    )


def _can_wait_for_finalization(
    draft: Draft, member: EtcdMember, target: Version, patch: Version | None
) -> bool:
    current = version_of("etcd", member, draft.state)
    if current is None or draft.minimum_etcd is None:
        return False
    source = max(current, patch or current)
    return (
        # The new API server binary runs on this release until the finalization.
        source >= draft.minimum_etcd
        # Only members of the old minor version hold back the cluster version until the approval.
        and source.minor_line < target.minor_line
        # The finalization can be rolled back, so etcd's upgrade must be reversible too.
        and not etcd.downgrade_blocker(target.minor_line, source)
    )


def _gets_new_api_server(draft: Draft, host: str) -> bool:
    server = draft.state.api_server(host)
    version = version_of(API_SERVER, server, draft.state) if server else None
    return version is not None and version < Version.parse(draft.target.kubernetes)


def _runs_older(member: EtcdMember, release: Version, state: ClusterState) -> bool:
    version = version_of("etcd", member, state)
    return version is not None and version < release


def hosts_behind(state: ClusterState, release: Version | None) -> list[str]:
    """Return the hosts whose etcd member is older than `release`, if that is set."""
    return [m.host for m in state.members if release and _runs_older(m, release, state)]


def minor_of_hop(draft: Draft, hop: Version) -> Version | None:
    """Return the release of a new etcd minor version that a Kubernetes hop installs, if any."""
    return draft.shared_etcd_minor if hop == Version.parse(draft.target.kubernetes) else None


def releases_at_first_stop(draft: Draft, host: str, hop: Version) -> list[Version]:
    """Return the etcd releases that a host installs, in order, when its API server gets `hop`."""
    patch, minor = draft.shared_etcd_patch, minor_of_hop(draft, hop)
    unpatched, old = hosts_behind(draft.state, patch), hosts_behind(draft.state, minor)
    releases = [patch] if patch and host in unpatched else []
    # etcd requires the patch release on every member before any member gets the minor version.
    if minor and host in old and len(old) > 1 and set(unpatched) <= {host}:
        releases.append(minor)
    return releases
