"""Specifications of a lab and its machines, stored as JSON files.

A lab has no daemon or database. `lab.json` holds the requested configuration, and each machine has
a `spec.json`. Runtime state is read from the kernel and the components, so an interrupted command
can be repeated safely.
"""

import re
from collections.abc import Mapping
from typing import Literal

import msgspec

from lab.machines.addressing import Network, capacity
from lab.versions import CRI_O, MONITORING
from pawl.core.model.errors import Refused
from pawl.core.model.settings.layout import CONTROL_PLANE, WORKER

LabRole = Literal["etcd", "control-plane", "worker", "load-balancer", "monitoring", "mirror"]
CLUSTER_ROLES: tuple[LabRole, ...] = ("etcd", "control-plane", "worker", "load-balancer")
"""Roles that are listed as hosts in pawl.yaml. The monitoring and mirror machines are not part of
the cluster."""
Topology = Literal["external", "stacked"]
Layout = Literal["pawl", "kubeadm", "kubespray", "immutable", "bare"]
"""How components are installed: binaries with systemd units (`pawl`), packages and static pods
(`kubeadm`), kubeadm without packages and with etcd as a systemd unit (`kubespray`), or from the
templates of Terraform and Auto Scaling groups (`immutable`). `bare` nodes are empty."""

_NAME = re.compile(r"^[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?$")


def check_name(kind: str, name: str) -> str:
    """Return `name` if it is an RFC 1123 label of at most 32 characters, or raise `Refused`."""
    if not _NAME.match(name):
        raise Refused(
            [
                f"{kind} name {name!r} must be 1 to 32 lower-case letters, digits or inner "
                "hyphens, because it becomes a host name and a network namespace"
            ]
        )
    return name


class MachineSpec(msgspec.Struct, frozen=True, kw_only=True):
    """A lab machine's role and slot, which survive replacement, and its image, which may change.

    `identity` is unique to each incarnation of the machine, like a cloud instance ID. `flags` are
    extra component flags set at first boot.
    """

    name: str
    role: LabRole
    slot: int
    pool: str = "default"
    versions: dict[str, str]
    flags: dict[str, tuple[str, ...]] = {}
    identity: str = ""
    etcd_state: Literal["new", "existing"] = "existing"
    stacked: bool = False
    layout: Layout = "pawl"

    @property
    def has_kubelet(self) -> bool:
        """Whether it is a node of the cluster."""
        return self.role == "worker" or (self.role == "control-plane" and self.layout != "pawl")

    @property
    def has_etcd(self) -> bool:
        return self.role == "etcd" or (self.role == "control-plane" and self.stacked)

    @property
    def components(self) -> dict[str, str]:
        """The version of each component that runs on the machine."""
        if self.role == "monitoring":
            return dict(self.versions)
        names: tuple[str, ...] = ()
        if self.role == "control-plane":
            names = CONTROL_PLANE
        if self.has_kubelet:
            names = (*names, *WORKER)
        found = dict.fromkeys(names, self.versions.get("kubernetes", ""))
        if self.has_etcd:
            found["etcd"] = self.versions["etcd"]
        return found


class LabSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration requested with `tools/lab up`, with exact versions."""

    name: str
    index: int
    versions: dict[str, str]
    targets: tuple[str, ...] = ()
    """Kubernetes releases that the mirror of a kubeadm lab serves for upgrades."""
    etcd_targets: tuple[str, ...] = ()
    """etcd releases that the mirror serves for upgrades."""
    containerd_target: str = ""
    """A containerd release that the mirror serves as a package, next to the host's version."""
    layout: Layout = "pawl"
    topology: Topology = "external"
    control_planes: int = 3
    etcd_members: int = 3
    workers: int = 3
    docker: str = ""
    """A directory with docker, dockerd and cri-dockerd, for the kubeadm control plane nodes."""
    cri_o: int = 0
    """Number of kubeadm control plane nodes, counted from the last, that use CRI-O instead of
    containerd."""
    vms: tuple[str, ...] = ()
    """The names of the kubeadm nodes that are QEMU virtual machines instead of containers."""
    slow_host: bool = False
    """Whether a kubeadm lab uses long timeouts and less CPU time, to start on an emulated host."""
    fixed_disks: bool = False
    """Whether the initial etcd hosts have disks of a fixed size, which a test can fill."""
    crictl: bool = True
    """Whether the nodes of a kubeadm lab have the cri-tools package."""
    encryption: bool = False
    audit: bool = False
    """Whether the API servers of a kubeadm lab write an audit log, as those of the "pawl" layout
    always do."""
    scrape: float = 0.0
    """Prometheus scrape interval in seconds, or 0 for a lab without monitoring."""
    real_provider: bool = False
    """Whether an immutable lab uses terraform-provider-aws instead of the faster substitute."""
    cloud_controller: bool = False
    """Whether the nodes of an immutable lab use the AWS cloud controller manager."""
    root_module: str = ""
    """A Terraform directory that an immutable lab applies instead of its own module, by running the
    script `create` in it with the lab's address range. Its machines get their role from the tag
    `Name`, and their versions from an Ignition file."""
    cloudformation: bool = False
    """Whether an immutable lab gets its machines from the stack in deploy/aws/trial. `up` then ends
    with an empty account. After the stack's creation, `await_stack` completes the lab."""
    api_port: int = 6443
    """The port of an immutable lab's API servers. The load balancer always listens on 6443."""
    kops: bool = False
    """Whether kOps creates the nodes of an immutable lab, whose `api_port` must then be 443."""
    token: str = ""
    """Random, fixed for the lab's life: etcd's initial cluster token."""

    @property
    def network(self) -> Network:
        return Network(self.index)

    @property
    def releases(self) -> tuple[str, ...]:
        """The initial Kubernetes release, followed by the targets."""
        return tuple(dict.fromkeys((self.versions["kubernetes"], *self.targets)))

    def machine(
        self,
        name: str,
        role: LabRole,
        slot: int,
        *,
        pool: str = "default",
        versions: Mapping[str, str] | None = None,
    ) -> MachineSpec:
        """Return the spec of a machine in this lab. `versions` overrides the lab's versions."""
        layout = self.layout if role in ("control-plane", "worker") else "pawl"
        own = {} if layout != self.layout else self.versions
        if (self.layout, role) == ("immutable", "etcd"):
            own = {"etcd": self.versions["etcd"]}
        if role == "monitoring":
            own = MONITORING
        return MachineSpec(
            name=name,
            role=role,
            slot=slot,
            pool=pool,
            versions={**own, **(versions or {})},
            stacked=self.topology == "stacked" and role == "control-plane",
            layout=layout,
        )

    def initial_machines(self) -> list[MachineSpec]:
        """Return the machines of a fresh lab, in boot order."""
        stacked, kubeadm = self.topology == "stacked", self.layout != "pawl"

        def make(role: LabRole, stem: str, count: int, other: int = 0) -> list[MachineSpec]:
            alone = capacity(role) == 1
            return [
                self.machine(
                    stem if alone else f"{stem}-{n + 1}",
                    role,
                    n,
                    versions=CRI_O if n >= count - other else None,
                )
                for n in range(count)
            ]

        if self.layout == "bare":  # this role has the disks for a kubelet and for etcd
            return [*make("mirror", "mirror", 1), *make("control-plane", "node", self.workers)]
        if self.layout == "immutable":  # Auto Scaling groups create the nodes
            members = make("etcd", "etcd", self.etcd_members)
            return [
                *make("mirror", "mirror", 1),
                *(msgspec.structs.replace(m, etcd_state="new") for m in members),
                *make("load-balancer", "lb", 1),
            ]
        founders = [
            *make("etcd", "etcd", 0 if stacked else self.etcd_members),
            *make("control-plane", "cp", self.control_planes, self.cri_o),
        ]
        return [
            *make("mirror", "mirror", int(kubeadm)),
            *(m if kubeadm else msgspec.structs.replace(m, etcd_state="new") for m in founders),
            *make("load-balancer", "lb", 1),
            *make("monitoring", "monitor", int(self.scrape > 0)),
            *make("worker", "worker", self.workers),
        ]
