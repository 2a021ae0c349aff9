"""Another binary, or another emulated version, for one API server."""

from __future__ import annotations

from pawl.model.actions.action import Swap, every
from pawl.model.facts import edits
from pawl.model.facts.cluster import ClusterState
from pawl.model.facts.effective_version import effective
from pawl.model.names import Name, OptionalVersion, VersionText
from pawl.model.version import Minor


class RollApiServer(Swap, frozen=True, kw_only=True):
    """Base of the two."""

    SECONDS = 12.0  # shutdown delay 5 s, its watches 1 s, start and hooks 5 s
    ON_CONTROL_PLANE = True

    @property
    def component(self) -> str:
        return "kube-apiserver"

    def runs(self, state: ClusterState) -> str | None:
        server = state.api_server(self.host)
        return server.version if server else None

    def reached(self, state: ClusterState) -> bool | None:
        server = state.api_server(self.host)
        if server is None:
            return False
        if (there := self.there(state)) is not True:
            return there
        return every(self.speaks(effective(server, state)), state.serves(self.host))

    def leaves_balancer(self, state: ClusterState) -> bool:
        return True

    def during(self, state: ClusterState) -> ClusterState:
        return edits.api_server_down(state, self.host)

    def after(self, state: ClusterState) -> ClusterState:
        acts_as = self.emulate or str(Minor.parse(self.target))
        state = edits.emulation(state, self.host, self.component, self.emulate)
        state = edits.api_server(
            state, self.host, version=self.target, emulation_version=acts_as, ready=True
        )
        state = edits.balancer(state, self.host, admin="ready", check="up")
        return edits.started(state, self.host, self.component, self.target)


class SwapApiServer(RollApiServer, frozen=True, kw_only=True, tag="swap-api-server"):
    """Drain the host out of the load balancer, switch the kube-apiserver binary, verify, re-enter.

    `emulate` is the minor the new binary shall emulate, "" for none (its own).
    """

    host: Name
    source: OptionalVersion
    target: VersionText
    emulate: OptionalVersion = ""


class FinishEmulation(RollApiServer, frozen=True, kw_only=True, tag="finish-emulation"):
    """Restart one API server without `--emulated-version`: it serves `target` itself."""

    host: Name
    target: VersionText

    @property
    def source(self) -> str:
        return self.target
