"""Actions that change the binary or the emulated version of one API server."""

from collections.abc import Sequence

from msgspec import UNSET, UnsetType

from pawl.core.model.actions.action import ComponentAction, all_of
from pawl.core.model.actions.controllers import UpgradeController
from pawl.core.model.actions.etcd_member import UpgradeEtcdMember
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.facts.effective_version import effective_api_server_minor
from pawl.core.model.names import Name, OptionalVersion, VersionText
from pawl.core.model.version import Minor


class ApiServerAction(ComponentAction, frozen=True, kw_only=True):
    """The base class of actions that restart an API server."""

    SECONDS = 12.0  # 5 s shutdown delay, 1 s to close watches, 5 s for startup and hooks.
    STATIC_POD_SECONDS = 15.0  # The whole step took 20 to 39 s.
    ON_CONTROL_PLANE = True

    @property
    def component(self) -> str:
        return "kube-apiserver"

    @property
    def changes(self) -> tuple[UpgradeEtcdMember | UpgradeController, ...]:
        """Return the changes of other components on the host that share this restart, in order."""
        return ()

    @property
    def members(self) -> tuple[UpgradeEtcdMember, ...]:
        return tuple(c for c in self.changes if isinstance(c, UpgradeEtcdMember))

    @property
    def controllers(self) -> tuple[UpgradeController, ...]:
        return tuple(c for c in self.changes if isinstance(c, UpgradeController))

    def runs(self, state: ClusterState) -> str | None:
        server = state.api_server(self.host)
        return server.version if server else None

    def reports_other_version(self, state: ClusterState) -> bool:
        """Return whether the API server reports a binary or emulated version other than the planned
        one. API servers report their emulated version from 1.33."""
        server = state.api_server(self.host)
        if server is None or server.version is None:
            return False
        expected = Minor.parse(self.emulate or self.target)
        reported = server.emulation_version
        return server.version != self.target or bool(reported and Minor.parse(reported) != expected)

    def is_complete(self, state: ClusterState) -> bool | None:
        return all_of(self._is_restarted(state), *(c.is_complete(state) for c in self.changes))

    def _is_restarted(self, state: ClusterState) -> bool | None:
        server = state.api_server(self.host)
        if server is None:
            return False
        if (at_target := self.is_at_target(state)) is not True:
            return at_target
        return all_of(
            self.has_planned_emulation(effective_api_server_minor(server, state)),
            state.is_serving(self.host),
        )

    def is_half_complete(self, state: ClusterState) -> bool:
        is_other_down = any(c.is_half_complete(state) for c in self.changes)
        return super().is_half_complete(state) or is_other_down

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return (*super().installs(state), *(i for c in self.changes for i in c.installs(state)))

    def rollout_seconds(self, state: ClusterState) -> float:
        in_sequence = (*self.members, *self.controllers[:1])  # The controllers restart together.
        return super().rollout_seconds(state) + sum(c.rollout_seconds(state) for c in in_sequence)

    def leaves_balancer(self, state: ClusterState) -> bool:
        return True

    def during(self, state: ClusterState) -> ClusterState:
        state = edits.api_server_down(state, self.host)
        for change in self.changes:
            state = change.during(state)
        return state

    def after(self, state: ClusterState) -> ClusterState:
        for change in self.changes:
            state = change.after(state)
        effective_minor = self.emulate or str(Minor.parse(self.target))
        state = edits.emulation(state, self.host, self.component, self.emulate)
        state = edits.api_server(
            state, self.host, version=self.target, emulation_version=effective_minor, ready=True
        )
        state = edits.balancer(state, self.host, admin="ready", check="up")
        return edits.started(state, self.host, self.component, self.target)


class UpgradeApiServer(ApiServerAction, frozen=True, kw_only=True, tag="upgrade-api-server"):
    """Drain an API server from the load balancer, replace its binary, verify it and re-enable it.

    `emulate` is the minor version that the new binary should emulate, or "" for none.
    """

    host: Name
    source: OptionalVersion
    target: VersionText
    emulate: OptionalVersion = ""

    def with_members(self, members: Sequence[UpgradeEtcdMember]) -> UpgradeApiServer:
        """Return this upgrade combined with up to two consecutive changes of the local member."""
        if not members:
            return self
        return UpgradeApiServerAndEtcd(
            host=self.host,
            source=self.source,
            target=self.target,
            emulate=self.emulate,
            patch=members[0] if len(members) > 1 else UNSET,
            member=members[-1],
        )


class UpgradeApiServerAndEtcd(
    UpgradeApiServer, frozen=True, kw_only=True, tag="upgrade-api-server-and-etcd"
):
    """Upgrade an API server, and upgrade the etcd member on its host while it is stopped.

    With `patch`, the member first runs the patch release that its new minor version requires.
    """

    member: UpgradeEtcdMember
    patch: UpgradeEtcdMember | UnsetType = UNSET

    @property
    def changes(self) -> tuple[UpgradeEtcdMember, ...]:
        return (self.patch, self.member) if self.patch else (self.member,)

    @property
    def timing_key(self) -> str:
        return f"{self.kind}-twice" if self.patch else self.kind


class FinalizeApiServer(ApiServerAction, frozen=True, kw_only=True, tag="finalize-api-server"):
    """Restart an API server without `--emulated-version`, so that it serves the APIs of the new
    Kubernetes version."""

    host: Name
    target: VersionText

    @property
    def source(self) -> str:
        return self.target


class FinalizeControlPlane(
    FinalizeApiServer, frozen=True, kw_only=True, tag="finalize-control-plane"
):
    """Finalize an API server, and upgrade the etcd member or the controllers on its host.

    The member restarts while the server is stopped, and the controllers once it is ready.
    """

    changes: tuple[UpgradeEtcdMember | UpgradeController, ...]

    @property
    def timing_key(self) -> str:
        return f"{self.kind}-and-etcd" if self.members else self.kind


class EmulateApiServer(ApiServerAction, frozen=True, kw_only=True, tag="emulate-api-server"):
    """Revert the finalization of an API server: restart it with `--emulated-version`.

    `before_nodes` is set if the operator has accepted that the nodes are then too new.
    """

    host: Name
    target: VersionText
    emulate: OptionalVersion
    before_nodes: bool = False

    @property
    def source(self) -> str:
        return self.target

    def is_at_target(self, state: ClusterState) -> bool | None:
        """Return whether the server serves the old minor version, with either binary."""
        server = state.api_server(self.host)
        served = effective_api_server_minor(server, state) if server else None
        return None if served is None else served <= Minor.parse(self.emulate)
