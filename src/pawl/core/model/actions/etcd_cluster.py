"""Actions on the etcd cluster as a whole: leadership transfer, convergence and downgrade."""

from msgspec.structs import replace

from pawl.core.model.actions.action import Action
from pawl.core.model.facts import edits, stacked
from pawl.core.model.facts.cluster import ClusterState, EtcdMember
from pawl.core.model.names import Name, VersionText
from pawl.core.model.version import Minor, minor_of

STORAGE_VERSION_SINCE = Minor(3, 6)
"""The first etcd minor version whose members report a storage version."""


class MoveEtcdLeader(Action, frozen=True, kw_only=True, tag="move-etcd-leader"):
    """Transfer etcd leadership from the member on host `away_from` to a voting member that is
    healthy, caught up and already upgraded."""

    SECONDS = 4.0  # Measured: up to 6 s, of which the transfer takes under 0.1 s.

    away_from: Name
    prefer: tuple[Name, ...] = ()

    @property
    def affected_hosts(self) -> tuple[str, ...]:
        return (self.away_from,)

    def is_complete(self, state: ClusterState) -> bool | None:
        return None if state.leader is None else state.leader.host != self.away_from

    def after(self, state: ClusterState) -> ClusterState:
        if not edits.is_leader(state, self.away_from):
            return state
        return edits.move_leader(state, self.away_from, self.prefer)


class DefragmentEtcd(Action, frozen=True, kw_only=True, tag="defragment-etcd"):
    """Defragment the etcd member on `host`. The member serves no requests during defragmentation
    (https://etcd.io/docs/v3.6/op-guide/maintenance/#defragmentation).

    An API server that uses only this member leaves the load balancer first.
    """

    SECONDS = 10.0  # An assumption. The duration depends on the size of the database.
    ON_CONTROL_PLANE = True

    host: Name

    def leaves_balancer(self, state: ClusterState) -> bool:
        return stacked.is_only_etcd_endpoint(self.host, state)

    def during(self, state: ClusterState) -> ClusterState:
        if self.leaves_balancer(state):
            state = edits.balancer(state, self.host, admin="drain")
        return edits.member(state, self.host, healthy=False)


class ConvergeEtcd(Action, frozen=True, kw_only=True, tag="converge-etcd"):
    """Wait until all etcd members report `minor` as the cluster version, then verify the member IDs
    and check for alarms.

    From etcd 3.6, the storage version must match too. The members' data was already compared after
    the last member restarted. `down` marks the end of a downgrade, where all binaries must also be
    at `minor`.
    """

    SECONDS = 1.0  # etcd checks versions every 4 s, and most of that has usually passed.

    minor: VersionText
    down: bool = False

    def is_complete(self, state: ClusterState) -> bool | None:
        """Return whether every etcd member reports the expected cluster version and storage
        version.

        In an upgrade, a newer version also counts. In a downgrade, the binaries must be downgraded
        too.
        """
        expected = Minor.parse(self.minor)
        if not _all_members_respond(state):
            return None
        clusters = [minor_of(m.cluster_version or "") for m in state.members]
        if any(c is None for c in clusters):
            return None
        if self.down:
            binaries = [minor_of(m.version or "") for m in state.members]
            return all(m is not None and m <= expected for m in (*binaries, *clusters))
        has_storage_version = expected >= STORAGE_VERSION_SINCE
        stored = [minor_of(m.storage_version or "") for m in state.members if has_storage_version]
        return all(m is not None and m >= expected for m in (*stored, *clusters))

    def after(self, state: ClusterState) -> ClusterState:
        """Predict the state after etcd changes its cluster version, which the members do
        automatically."""
        version = f"{self.minor}.0"

        def converged(m: EtcdMember) -> EtcdMember:
            stored = storage_version_of(m.version, version) if m.version else None
            return replace(m, cluster_version=version, storage_version=stored, downgrade_target="")

        return replace(state, members=tuple(converged(m) for m in state.members))


class EnableEtcdDowngrade(Action, frozen=True, kw_only=True, tag="enable-etcd-downgrade"):
    """Validate and enable an etcd downgrade, then wait until every member reports the target minor
    version as its storage version."""

    SECONDS = 5.0  # Measured: 4.1 s.

    minor: VersionText

    def is_complete(self, state: ClusterState) -> bool | None:
        """Return whether the cluster version and storage version of every etcd member are at or
        below the minor version that the downgrade targets.

        Members of 3.5 and older report no storage version, so their binary version is used instead.
        """
        if not _all_members_respond(state):
            return None
        target = Minor.parse(self.minor)
        for m in state.members:
            stored = minor_of(m.storage_version or m.version or "")
            cluster = minor_of(m.cluster_version or "")
            if cluster is None or cluster > target or (stored is not None and stored > target):
                return False
        return True

    def after(self, state: ClusterState) -> ClusterState:
        v = f"{self.minor}.0"
        lower = {"cluster_version": v, "storage_version": v, "downgrade_target": v}
        return replace(state, members=tuple(replace(m, **lower) for m in state.members))


class CancelEtcdDowngrade(Action, frozen=True, kw_only=True, tag="cancel-etcd-downgrade"):
    """Cancel an etcd downgrade. This is possible while at least one member runs the newer
    version."""

    SECONDS = 1.0

    def is_complete(self, state: ClusterState) -> bool | None:
        if not _all_members_respond(state):
            return None
        return not any(m.downgrade_target for m in state.members)

    def after(self, state: ClusterState) -> ClusterState:
        return replace(state, members=tuple(replace(m, downgrade_target="") for m in state.members))


def _all_members_respond(state: ClusterState) -> bool:
    return bool(state.members) and all(m.version is not None for m in state.members)


def storage_version_of(binary: str, cluster: str | None) -> str | None:
    """Return the storage version that an etcd member is expected to report. It equals the cluster
    version, or is None before etcd 3.6."""
    if Minor.parse(binary) < STORAGE_VERSION_SINCE:
        return None
    return cluster or f"{Minor.parse(binary)}.0"
