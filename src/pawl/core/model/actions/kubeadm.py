"""Actions for kubeadm clusters: pulling images and updating kubeadm's configuration."""

from msgspec.structs import replace

from pawl.core.model.actions.action import Action, host_components
from pawl.core.model.binaries import HostComponent
from pawl.core.model.facts.cluster import ClusterState, KubeadmState
from pawl.core.model.names import LongFlag, Name, OptionalName, OptionalVersion, VersionText
from pawl.core.model.version import Version, has_reached


class StageImages(Action, frozen=True, kw_only=True, tag="stage-images"):
    """Pull the container images of an upgrade before anything changes.

    Attributes:
        host: The host on which the new kubeadm lists the images.
        target: The Kubernetes version of that kubeadm.
        hosts: The hosts that need each image, by the image's short name, such as "coredns".
    """

    SECONDS = 50.0  # Measured: 22 to 88 s, including the staging of kubeadm.
    NON_DISRUPTIVE = True

    host: Name
    target: VersionText
    hosts: dict[Name, tuple[Name, ...]]


class SyncKubeadmConfig(Action, frozen=True, kw_only=True, tag="sync-kubeadm-config"):
    """Bring kubeadm's cluster-wide state to a newer or older release. Other settings are kept.

    Attributes:
        source: The version in kubeadm-config at planning time, or "" if it is unknown.
        target: The release, or "" to keep the version.
        host: The control plane host on which the kubeadm of a newer release renders its ConfigMaps
            and RBAC rules, and which keeps them for a rollback. If it is "", no host is needed.
        flags: The API server flags that pawl has set, and adds to `apiServer.extraArgs`.
    """

    SECONDS = 5.0  # Measured: 3 to 17 s.
    NON_DISRUPTIVE = True
    ENDS_WITH_CHECKS = True  # The version does not show whether the objects were compared.

    source: OptionalVersion = ""
    target: OptionalVersion = ""
    host: OptionalName = ""
    flags: tuple[LongFlag, ...] = ()

    @property
    def is_upgrade(self) -> bool:
        if self.host or not self.source:
            return bool(self.target)
        return Version.parse(self.source) < Version.parse(self.target)

    def is_complete(self, state: ClusterState) -> bool | None:
        if self.flags or not self.source:
            return None
        return has_reached(state.kubeadm_version or None, self.source, self.target)

    def after(self, state: ClusterState) -> ClusterState:
        if not self.target:
            return state
        return replace(state, kubeadm=replace(state.kubeadm or KubeadmState(), version=self.target))

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        """Return the kubelet's release, which contains kubeadm."""
        return host_components(self.host, self.target, "kubelet") if self.host else ()


class MigrateKubeletConfig(Action, frozen=True, kw_only=True, tag="migrate-kubelet-config"):
    """Migrate the files of a kubelet that was upgraded without kubeadm. Nothing restarts."""

    SECONDS = 3.0
    NON_DISRUPTIVE = True

    host: Name
    target: VersionText

    def installs(self, state: ClusterState) -> tuple[HostComponent, ...]:
        return host_components(self.host, self.target, "kubelet")
