"""Binaries staged on a host."""

from __future__ import annotations

from collections.abc import Collection

from pawl.model.actions.action import Action, places
from pawl.model.binaries import Binaries, Place, approved
from pawl.model.facts import edits
from pawl.model.facts.cluster import ClusterState
from pawl.model.names import Name, VersionText


class StageBinaries(Action, frozen=True, kw_only=True, tag="stage-binaries"):
    """Put the verified binaries of one component's version on a host, beside the running one,
    and ask the staged binary itself whether it accepts the flags that are in use."""

    SECONDS = 3.0  # upload of 20-130 MB, a checksum and the question on the host
    ALWAYS = True

    host: Name
    component: Name
    version: VersionText

    def lies_there(self, state: ClusterState, binaries: Collection[Binaries]) -> bool:
        """Return whether the very files of the plan lie there; a directory with the version's name
        says nothing."""
        (place,) = self.installs(state)
        host, wanted = state.host(self.host), approved(binaries, place)
        ready = host.of(self.component).ready if host and host.reachable else {}
        return bool(wanted) and ready.get(self.version) == wanted

    def after(self, state: ClusterState) -> ClusterState:
        ready = state.installed(self.host, self.component).ready
        ready = {self.version: {}, **ready}
        return edits.installed(state, self.host, self.component, ready=ready)

    def installs(self, state: ClusterState) -> tuple[Place, ...]:
        return places(self.host, self.version, self.component)
