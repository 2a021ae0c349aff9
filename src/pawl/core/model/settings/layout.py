"""The `layout` section of pawl.yaml: how components are installed and run on the hosts."""

from collections.abc import Collection
from typing import Literal

import msgspec
from msgspec import field

from pawl.core.model.settings.section import Section

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
WORKER = ("kubelet", "kube-proxy")
CLOUD_CONTROLLER = "cloud-controller-manager"
"""Each cloud provider releases this component separately, so pawl upgrades it as an add-on."""
COMPONENTS = ("etcd", *CONTROL_PLANE, CLOUD_CONTROLLER, *WORKER)
CONTAINERD = "containerd"
"""The only container runtime that pawl upgrades. Its unit and paths do not follow the layout."""
MANAGED_COMPONENTS = (CONTAINERD, *COMPONENTS)
"""Every component that pawl may stop, in the order in which they must start on a host."""
STATIC_PODS = ("etcd", *CONTROL_PLANE)
"""The components that kubeadm runs as static pods (cmd/kubeadm/app/constants)."""
RESTORE_MANIFESTS = "/etc/kubernetes/pawl-restore"
"""Where static pod manifests are kept while an etcd restore has the pods stopped."""


KubeletInstallMethod = Literal["binary", "binaries", "packages"]
"""How the kubelet is installed: as a single binary (`binary`), as binaries together with kubeadm
and kubectl (`binaries`), or from the packages of all three (`packages`)."""


KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"
"""The kubelet configuration file that kubeadm writes (10-kubeadm.conf)."""
_KUBESPRAY_KUBELET_CONFIG = "/etc/kubernetes/kubelet-config.yaml"


class Capabilities(msgspec.Struct, frozen=True, kw_only=True):
    """The operations that a kind of installation supports. Only the configuration and the wiring
    read `layout.kind`, so that a new kind has to declare each capability.

    Attributes:
        static_pods: The control plane runs in static pods, which pawl inspects through the CRI.
        kubelet_packages: The kubelet is installed from OS packages by default.
        kubeadm_phases: pawl reads kubeadm-config, and writes what kubeadm's upgrade renders.
        bundled_add_ons: The installer upgrades kube-proxy and CoreDNS.
        certificate_renewal: The installer can renew the control plane's certificates.
    """

    static_pods: bool
    kubelet_packages: bool
    kubeadm_phases: bool
    bundled_add_ons: bool
    certificate_renewal: bool


_CAPABILITIES = {
    "units": Capabilities(
        static_pods=False,
        kubelet_packages=False,
        kubeadm_phases=False,
        bundled_add_ons=False,
        certificate_renewal=False,
    ),
    "kubeadm": Capabilities(
        static_pods=True,
        kubelet_packages=True,
        kubeadm_phases=True,
        bundled_add_ons=True,
        certificate_renewal=True,
    ),
}


class BinaryConfig(Section, frozen=True, kw_only=True):
    """A component whose systemd unit runs a binary at a fixed path, such as /usr/local/bin/etcd.
    pawl replaces the binary with an atomic rename and keeps the old one under `layout.root`."""

    file: str
    """Path to the binary. The file name must match the component name."""
    unit: str = ""
    """Name of the component's systemd unit, if it differs from `layout.unit`."""


class LayoutConfig(Section, frozen=True, kw_only=True):
    """How components are installed and run on the hosts. `{component}` expands to the component
    name."""

    kind: Literal["units", "kubeadm"] = "units"
    """`units`: each component is a systemd unit (see docs/how-to/systemd-units.md).
    `kubeadm`: etcd and the control plane are static pods, and the kubelet is installed from a
    package (see docs/explanation/kubeadm.md)."""
    manifests: str = "/etc/kubernetes/manifests"
    """Directory of the static pod manifests, for `kind: kubeadm`."""
    root: str = "/opt/pawl"
    """Installation directory. Binaries are stored in ROOT/COMPONENT/VERSION, next to a `current`
    symlink. With `kind: kubeadm`, pawl stores verified artifacts here."""
    unit: str = "{component}.service"
    """Name of a component's systemd unit."""
    binaries: dict[str, BinaryConfig] = field(default_factory=dict)
    """The components, by name, whose systemd unit runs a binary at a fixed path instead of a
    package or the symlink under `root`."""
    epoch_file: str = "/var/lib/pawl/{cluster}.epoch"
    """File in which a host stores the highest fencing epoch that it has accepted (see
    docs/explanation/concepts.md). `{cluster}` expands to the cluster name, because two clusters can
    share a load balancer host."""

    @property
    def supports(self) -> Capabilities:
        return _CAPABILITIES[self.kind]

    def is_pod(self, component: str) -> bool:
        """Return whether the component runs as a static pod."""
        pods = self.supports.static_pods and component in STATIC_PODS
        return pods and component not in self.binaries

    @property
    def kubelet(self) -> KubeletInstallMethod:
        """Return how the kubelet is installed."""
        if not self.supports.kubelet_packages:
            return "binary"
        return "binaries" if "kubelet" in self.binaries else "packages"

    def is_kubespray(self, kubelet_configs: Collection[str | None]) -> bool:
        """Return whether Kubespray installed the cluster, given the kubelets' `--config` values.

        Kubespray uses kubeadm without packages, by default with a host etcd. Other installers do
        that too, but their kubelets read kubeadm's configuration file.
        """
        return self.kubelet == "binaries" and (
            _KUBESPRAY_KUBELET_CONFIG in kubelet_configs
            or ("etcd" in self.binaries and KUBELET_CONFIG not in kubelet_configs)
        )

    def binary_path(self, component: str) -> str:
        """Return the fixed path of the component's binary, or "" if it is not listed in
        `binaries`."""
        binary = self.binaries.get(component)
        return binary.file if binary else ""

    def manifest_of(self, component: str) -> str:
        """Return the path of the component's static pod manifest, or "" for a systemd unit."""
        return f"{self.manifests}/{component}.yaml" if self.is_pod(component) else ""

    def unit_of(self, component: str) -> str:
        """Return the component's systemd unit, or "" for a static pod."""
        if component == CONTAINERD:
            return "containerd.service"
        if (binary := self.binaries.get(component)) and binary.unit:
            return binary.unit
        return "" if self.is_pod(component) else self.unit.format(component=component)

    def for_cluster(self, cluster: str) -> LayoutConfig:
        """Return the layout with `{cluster}` expanded in its paths."""
        epoch = self.epoch_file.replace("{cluster}", cluster)
        return msgspec.structs.replace(self, epoch_file=epoch)
