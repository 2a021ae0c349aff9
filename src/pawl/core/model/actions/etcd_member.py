"""Actions that upgrade one etcd member in place."""

from pawl.core.model.actions.action import ComponentAction, all_of
from pawl.core.model.actions.etcd_cluster import storage_version_of
from pawl.core.model.facts import edits, etcd_flags, stacked
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name, OptionalVersion, VersionText
from pawl.core.model.version import Minor


class EtcdMemberAction(ComponentAction, frozen=True, kw_only=True):
    """The base class of actions that change the version of an etcd member."""

    ON_CONTROL_PLANE = True

    @property
    def upgraded_member(self) -> str:
        return self.host

    @property
    def component(self) -> str:
        return "etcd"

    def runs(self, state: ClusterState) -> str | None:
        member = state.member(self.host)
        return member.version if member else None

    def is_complete(self, state: ClusterState) -> bool | None:
        member = state.member(self.host)
        return member is not None and all_of(
            self.is_at_target(state), member.healthy and not member.learner
        )

    def after(self, state: ClusterState) -> ClusterState:
        if edits.is_leader(state, self.host):
            state = edits.move_leader(state, self.host)
        others = [m for m in state.members if m.host != self.host]
        reported = [m.cluster_version for m in (state.member(self.host), *others) if m]
        cluster = next(filter(None, reported), None)
        state = edits.member(
            state,
            self.host,
            version=self.target,
            healthy=True,
            cluster_version=cluster or f"{Minor.parse(self.target)}.0",
            storage_version=storage_version_of(self.target, cluster),
        )
        if state.leader is None:
            state = edits.leader(state, self.host)
        return edits.started(state, self.host, "etcd", self.target)


class UpgradeEtcdMember(EtcdMemberAction, frozen=True, kw_only=True, tag="upgrade-etcd-member"):
    """Stop an etcd member, replace its binary, start it on the same data, and wait until it catches
    up with the leader."""

    # etcd waits 7 s (its request timeout) for the API servers' watches to close before it stops,
    # and the two quorum checks are 2 s apart.
    SECONDS = 12.0
    STATIC_POD_SECONDS = 14.0  # The whole step took 23 to 47 s.

    host: Name
    source: OptionalVersion
    target: VersionText

    @property
    def is_minor_upgrade(self) -> bool:
        return bool(self.source) and Minor.parse(self.source) < Minor.parse(self.target)

    def rollout_seconds(self, state: ClusterState) -> float:
        # The request timeout includes two election timeouts, which default to 1000 ms each.
        text = state.installed(self.host, "etcd").etcd_settings.value("--election-timeout")
        milliseconds = int(text) if text.isdecimal() and len(text) < 6 else 1000
        return super().rollout_seconds(state) + 2 * (milliseconds - 1000) / 1000

    def leaves_balancer(self, state: ClusterState) -> bool:
        return stacked.is_only_etcd_endpoint(self.host, state)

    def during(self, state: ClusterState) -> ClusterState:
        if self.leaves_balancer(state):
            state = edits.api_server_down(state, self.host)
        return edits.etcd_down(state, self.host)

    def after(self, state: ClusterState) -> ClusterState:
        etcd = state.installed(self.host, "etcd")
        next_flags = etcd_flags.next_start(self.target, state.members, etcd.flags, etcd)
        return edits.installed(super().after(state), self.host, "etcd", flags=next_flags)
