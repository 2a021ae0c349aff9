"""The catalog of components that pawl can fetch, with their binaries and Go packages.

Package paths are those of the unmodified upstream main packages. Release URLs are documented at
https://kubernetes.io/releases/download/#binaries and on the release pages of
https://github.com/etcd-io/etcd and https://github.com/containerd/containerd.
"""

import platform
from dataclasses import dataclass, replace
from typing import Literal

from pawl.core.model.architectures import to_goarch
from pawl.core.model.binaries import WITHOUT_ETCDUTL
from pawl.core.model.errors import ArtifactError
from pawl.core.model.settings.artifacts import PackageFormat
from pawl.core.model.settings.layout import CONTAINERD, CONTROL_PLANE, WORKER
from pawl.core.model.version import Version


@dataclass(frozen=True, slots=True)
class Component:
    """A component that pawl can fetch. `packages` pairs each binary with its Go main package."""

    name: str
    project: str
    """The upstream project, such as "etcd". Its components are released and built together."""
    packages: tuple[tuple[str, str], ...]

    @property
    def binaries(self) -> tuple[str, ...]:
        return tuple(name for name, _ in self.packages)


def _kubernetes(name: str) -> Component:
    return Component(name, "kubernetes", ((name, f"k8s.io/kubernetes/cmd/{name}"),))


ETCD_MODULES = {
    "etcd": "go.etcd.io/etcd/server/v3",
    "etcdctl": "go.etcd.io/etcd/etcdctl/v3",
    "etcdutl": "go.etcd.io/etcd/etcdutl/v3",
}
"""The Go module of each etcd binary. The root package of each module is the command."""
MODULES = {
    "kubernetes": "k8s.io/kubernetes",
    "kube-state-metrics": "k8s.io/kube-state-metrics/v2",
    "cri-tools": "sigs.k8s.io/cri-tools",
    "coredns": "github.com/coredns/coredns",
    "cri-o": "github.com/cri-o/cri-o",
    CONTAINERD: "github.com/containerd/containerd/v2",
}
"""The Go module of each project that is released as a single module."""

COMPONENTS: dict[str, Component] = {
    c.name: c
    for c in (
        Component("etcd", "etcd", tuple(ETCD_MODULES.items())),
        _kubernetes("kube-apiserver"),
        _kubernetes("kube-controller-manager"),
        _kubernetes("kube-scheduler"),
        _kubernetes("kubelet"),
        _kubernetes("kube-proxy"),
        _kubernetes("kubectl"),
        _kubernetes("kubeadm"),
        Component(
            "kube-state-metrics",
            "kube-state-metrics",
            (("kube-state-metrics", MODULES["kube-state-metrics"]),),
        ),
        Component("crictl", "cri-tools", (("crictl", f"{MODULES['cri-tools']}/cmd/crictl"),)),
        Component("coredns", "coredns", (("coredns", MODULES["coredns"]),)),
        Component("cri-o", "cri-o", (("crio", f"{MODULES['cri-o']}/cmd/crio"),)),
        Component(
            CONTAINERD,
            CONTAINERD,
            tuple(
                (name, f"{MODULES[CONTAINERD]}/cmd/{name}")
                for name in (CONTAINERD, "containerd-shim-runc-v2", "ctr")
            ),
        ),
    )
}
RELEASED_WITH: dict[str, tuple[str, ...]] = {
    "etcd": COMPONENTS["etcd"].binaries,
    "kubelet": ("kubelet", "kubeadm", "kubectl"),
    CONTAINERD: COMPONENTS[CONTAINERD].binaries,
}
"""For each component, the binaries that are upgraded together with it, unless they are installed
from operating system packages."""
GO_PACKAGES = {name: package for c in COMPONENTS.values() for name, package in c.packages}
"""The Go main package of each binary."""

BUNDLES: dict[str, tuple[str, ...]] = {"kubernetes": (*CONTROL_PLANE, *WORKER, "kubectl")}
"""Names for groups of components that are fetched together, such as "kubernetes". kubeadm is
omitted because pawl does not need it."""


def expand(name: str) -> tuple[Component, ...]:
    """Return the components for a component or bundle name; raise ArtifactError if unknown."""
    if name in BUNDLES:
        return tuple(COMPONENTS[part] for part in BUNDLES[name])
    if name in COMPONENTS:
        return (COMPONENTS[name],)
    known = ", ".join((*BUNDLES, *COMPONENTS))
    raise ArtifactError(f"unknown artifact {name!r}. Valid names: {known}.")


def as_released(component: Component, version: Version) -> Component:
    """Return the component with only the binaries that exist in the given release."""
    if component.project != "etcd" or version.minor_line != WITHOUT_ETCDUTL:
        return component
    return replace(component, packages=tuple(p for p in component.packages if p[0] != "etcdutl"))


def parse_version(component: str, version: Version | str) -> Version:
    """Parse a full release version; raise ArtifactError for an incomplete one such as "1.37"."""
    if isinstance(version, Version):
        return version
    try:
        return Version.parse(version)
    except ValueError:
        raise ArtifactError(
            f"{component} {version}: not a release. Specify a full version, for example 1.37.0."
        ) from None


@dataclass(frozen=True, slots=True)
class Platform:
    """An operating system and CPU architecture (as GOOS and GOARCH), and a package format."""

    os: str = "linux"
    arch: str = "amd64"
    packages: PackageFormat | Literal[""] = ""
    """The package format: "deb", "rpm", or "" for standalone binaries."""

    @classmethod
    def here(cls) -> Platform:
        return cls(platform.system().lower(), to_goarch(platform.machine()))

    def __str__(self) -> str:
        return "-".join(part for part in (self.os, self.arch, self.packages) if part)
