"""The section `layout` of pawl.yaml: how components run on the hosts, and where their files lie."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec
from msgspec import Meta, field

from pawl.model.facts import kubeadm_flags
from pawl.model.settings.section import Section

CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
WORKER = ("kubelet", "kube-proxy")
OF_ROLE = {"control-plane": CONTROL_PLANE, "worker": WORKER}
"""What a machine of a role has of a Kubernetes release."""
COMPONENTS = ("etcd", *CONTROL_PLANE, "cloud-controller-manager", *WORKER)
STATIC_PODS = ("etcd", *CONTROL_PLANE)
"""What kubeadm runs as static pods (cmd/kubeadm/app/constants)."""
RESTORE_MANIFESTS = "/etc/kubernetes/pawl-restore"
"""Where static pod manifests are kept while an etcd restore has the pods stopped."""


KubeletAs = Literal["program", "programs", "packages"]
"""How a release of the kubelet comes: alone; with kubeadm and kubectl, as plain programs; in
packages of these three."""


KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"
"""The kubelet configuration file that kubeadm writes (10-kubeadm.conf)."""
KUBEADM_FLAGS = (kubeadm_flags.FILE, "KUBELET_KUBEADM_ARGS")
"""File and variable in which kubeadm gives a kubelet its flags."""


class ProgramConfig(Section, frozen=True, kw_only=True):
    """A component whose systemd unit starts a plain file, such as /usr/local/bin/etcd of kubespray.
    pawl puts another file in its place, by a rename, and keeps the old one below `layout.root`."""

    file: str
    """The program; its name is that of the component."""
    flags: str = ""
    """The unit's EnvironmentFile, which holds the flags. Optional for etcd: without it, pawl reads
    etcd's settings but never edits them."""
    variable: str = "FLAGS"
    """The variable in it that holds them. Where each flag has a variable of its own, how these
    begin: `ETCD_` for ETCD_NAME and so on."""
    unit: str = ""
    """Its unit, where `layout.unit` says another."""


class LayoutConfig(Section, frozen=True, kw_only=True):
    """How components run on the hosts, and where their files lie. `{component}` is replaced."""

    kind: Literal["units", "kubeadm"] = "units"
    """`units`: binaries below `root`, flags in files, a systemd unit each. `kubeadm`: the control
    plane and etcd as static pods, the kubelet from a package; docs/kubeadm.md."""
    manifests: str = "/etc/kubernetes/manifests"
    """Directory of the static pods, with the kind `kubeadm`."""
    root: str = "/opt/pawl"
    """Binaries lie in ROOT/COMPONENT/VERSION, beside a link `current`. With the kind `kubeadm` pawl
    keeps there what it has verified."""
    flags: str = "/etc/kubernetes/{component}.env"
    """File that holds a component's flags."""
    etcd_flags: str = "/etc/etcd/etcd.env"
    """The same for etcd."""
    flags_variable: str = "FLAGS"
    """The variable in it that holds them."""
    unit: str = "{component}.service"
    """systemd unit of a component."""
    programs: dict[str, ProgramConfig] = field(default_factory=dict)
    """Components that run otherwise than the kind says, by their names; docs/kubespray.md."""
    epoch: str = "/var/lib/pawl/{cluster}.epoch"
    """Where a host keeps the highest epoch that it has accepted (docs/concepts.md). `{cluster}`
    becomes the cluster's name: two clusters can share a load balancer."""
    kube_proxy_health_port: Annotated[int, Meta(ge=1, le=65535)] = 10256
    """Port at which kube-proxy answers health checks (its --healthz-bind-address)."""

    def is_pod(self, component: str) -> bool:
        """Return whether the component runs as a static pod."""
        pods = self.kind == "kubeadm" and component in STATIC_PODS
        return pods and component not in self.programs

    @property
    def kubelet(self) -> KubeletAs:
        """Return how releases of the kubelet come."""
        if self.kind != "kubeadm":
            return "program"
        return "programs" if "kubelet" in self.programs else "packages"

    def program_of(self, component: str) -> str:
        """Return the plain file that a component's unit starts; "" where it starts none."""
        program = self.programs.get(component)
        return program.file if program else ""

    def flags_file(self, component: str) -> str:
        """Return the file that holds a component's flags; a static pod's manifest."""
        if program := self.programs.get(component):
            return program.flags
        if self.is_pod(component):
            return f"{self.manifests}/{component}.yaml"
        if self.kind == "kubeadm" and component == "kubelet":
            return KUBEADM_FLAGS[0]
        return self.etcd_flags if component == "etcd" else self.flags.format(component=component)

    def variable_of(self, component: str) -> str:
        """Return the variable in that file which holds them, or how their variables begin."""
        if program := self.programs.get(component):
            return program.variable
        kubeadm = self.kind == "kubeadm" and component == "kubelet"
        return KUBEADM_FLAGS[1] if kubeadm else self.flags_variable

    def unit_of(self, component: str) -> str:
        """Return the systemd unit of a component; "" of a static pod."""
        if (program := self.programs.get(component)) and program.unit:
            return program.unit
        return "" if self.is_pod(component) else self.unit.format(component=component)

    def for_cluster(self, cluster: str) -> LayoutConfig:
        """Return the layout with that cluster's name in its paths."""
        epoch = self.epoch.replace("{cluster}", cluster)
        return msgspec.structs.replace(self, epoch=epoch)
