"""The action that stages binaries on a host."""

from collections.abc import Collection

from pawl.core.model.actions.action import Action, host_components
from pawl.core.model.binaries import Binaries, HostComponent, approved_checksums
from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.names import Name, VersionText


class StageBinaries(Action, frozen=True, kw_only=True, tag="stage-binaries"):
    """Copy a component's verified binaries to a host, next to the running version.

    The staged binary is also used to validate the component's current flags.
    """

    SECONDS = 3.0  # Uploading 20-130 MB, verifying the checksum and validating the flags.
    PACKAGE_BYTES_PER_SECOND = 20e6  # Copying, unpacking and hashing 447 MB took 4 to 45 s.
    NON_DISRUPTIVE = True

    host: Name
    component: Name
    version: VersionText

    @property
    def timing_key(self) -> str:
        return f"{self.kind} {self.component}"

    def package_seconds(self, state: ClusterState, binaries: Collection[Binaries]) -> float:
        """Estimate the seconds for staging the new packages, and the old ones for a rollback."""
        installed = state.installed(self.host, self.component)
        size = 0
        for version in {self.version, installed.selected_version} - installed.staged.keys():
            (install,) = host_components(self.host, version, self.component)
            size += next((b.package_bytes or 0 for b in binaries if b.is_for(install)), 0)
        return round(size / self.PACKAGE_BYTES_PER_SECOND)

    def is_staged(self, state: ClusterState, binaries: Collection[Binaries]) -> bool:
        """Return whether the binaries that were uploaded to the host match the checksums in the
        plan."""
        (install,) = self.installs(state)
        host, expected = state.host(self.host), approved_checksums(binaries, install)
        ready = host.component(self.component).staged if host and host.reachable else {}
        return bool(expected) and ready.get(self.version) == expected

    def is_on_worker(self, state: ClusterState) -> bool:
        """Return whether the host is only a worker, so that the control plane is not slowed."""
        host = state.host(self.host)
        return host is not None and host.roles == ("worker",)

    def after(self, state: ClusterState) -> ClusterState:
        ready = state.installed(self.host, self.component).staged
        ready = {self.version: {}, **ready}
        return edits.installed(state, self.host, self.component, staged=ready)

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return host_components(self.host, self.version, self.component)
