"""Steps on etcd as a whole: leadership, convergence, downgrade."""

from __future__ import annotations

from msgspec.structs import replace

from pawl.model.actions.action import Action
from pawl.model.facts import edits
from pawl.model.facts.cluster import ClusterState, EtcdMember
from pawl.model.names import Name, VersionText
from pawl.model.version import Minor, minor_of

STORAGE_VERSION_SINCE = Minor(3, 6)
"""Before it a member reports no storage version."""


class MoveEtcdLeader(Action, frozen=True, kw_only=True, tag="move-etcd-leader"):
    """Move leadership away from `away_from` to a healthy, caught-up, upgraded voter, verified."""

    SECONDS = 0.8  # under 0.1 s, and reading the leader again

    away_from: Name
    prefer: tuple[Name, ...] = ()

    @property
    def touches(self) -> tuple[str, ...]:
        return (self.away_from,)

    def reached(self, state: ClusterState) -> bool | None:
        return None if state.leader is None else state.leader.host != self.away_from

    def after(self, state: ClusterState) -> ClusterState:
        if not edits.is_leader(state, self.away_from):
            return state
        return edits.leader_away(state, self.away_from, self.prefer)


class ConvergeEtcd(Action, frozen=True, kw_only=True, tag="converge-etcd"):
    """Wait until every member reports cluster (and from 3.6 storage) version `minor`; verify
    member ids and alarms. The data was compared when the last member was back.

    `down`: the end of a downgrade, so every binary must be at `minor` too.
    """

    SECONDS = 1.0  # up to 4 s, the servers' monitor tick, mostly passed by then

    minor: VersionText
    down: bool = False

    def reached(self, state: ClusterState) -> bool | None:
        """Return whether every member has the wanted cluster version and storage version.

        Going up, a newer version counts too. Going down, the binaries must be down as well.
        """
        wanted = Minor.parse(self.minor)
        if not _all_answer(state):
            return None
        clusters = [minor_of(m.cluster_version or "") for m in state.members]
        if any(c is None for c in clusters):
            return None
        if self.down:
            binaries = [minor_of(m.version or "") for m in state.members]
            return all(m is not None and m <= wanted for m in (*binaries, *clusters))
        stores = wanted >= STORAGE_VERSION_SINCE
        stored = [minor_of(m.storage_version or "") for m in state.members if stores]
        return all(m is not None and m >= wanted for m in (*stored, *clusters))

    def after(self, state: ClusterState) -> ClusterState:
        """Return the facts with the new cluster version, which the servers set by themselves."""
        version = f"{self.minor}.0"

        def converged(m: EtcdMember) -> EtcdMember:
            stored = storage_of(m.version, version) if m.version else None
            return replace(m, cluster_version=version, storage_version=stored, downgrade_target="")

        return replace(state, members=tuple(converged(m) for m in state.members))


class EnableEtcdDowngrade(Action, frozen=True, kw_only=True, tag="enable-etcd-downgrade"):
    """`downgrade validate` and `enable`, then wait until every storage version is `minor`."""

    SECONDS = 5.0  # field: 4.1 s

    minor: VersionText

    def reached(self, state: ClusterState) -> bool | None:
        """Return whether no member is above the wanted minor any more.

        Members of 3.5 and older report no storage version, so their binary counts instead.
        """
        if not _all_answer(state):
            return None
        wanted = Minor.parse(self.minor)
        for m in state.members:
            stored = minor_of(m.storage_version or m.version or "")
            cluster = minor_of(m.cluster_version or "")
            if cluster is None or cluster > wanted or (stored is not None and stored > wanted):
                return False
        return True

    def after(self, state: ClusterState) -> ClusterState:
        v = f"{self.minor}.0"
        lower = {"cluster_version": v, "storage_version": v, "downgrade_target": v}
        return replace(state, members=tuple(replace(m, **lower) for m in state.members))


class CancelEtcdDowngrade(Action, frozen=True, kw_only=True, tag="cancel-etcd-downgrade"):
    """`downgrade cancel`: the exit of a downgrade while at least one member is still new."""

    SECONDS = 1.0

    def reached(self, state: ClusterState) -> bool | None:
        if not _all_answer(state):
            return None
        return not any(m.downgrade_target for m in state.members)

    def after(self, state: ClusterState) -> ClusterState:
        return replace(state, members=tuple(replace(m, downgrade_target="") for m in state.members))


def _all_answer(state: ClusterState) -> bool:
    return bool(state.members) and all(m.version is not None for m in state.members)


def storage_of(binary: str, cluster: str | None) -> str | None:
    """Return the storage version that a member reports: from 3.6 on that of the cluster, before
    none."""
    if Minor.parse(binary) < STORAGE_VERSION_SINCE:
        return None
    return cluster or f"{Minor.parse(binary)}.0"
