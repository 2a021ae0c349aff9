"""Chooses the releases that a kubeadm lab runs and that its mirror serves."""

from collections.abc import Sequence

import msgspec

from lab.spec import LabSpec, Layout
from lab.versions import ETCD, KUBERNETES, resolve
from pawl.core.model.version import Minor, Version
from pawl.core.release_data.store import default_release_data
from pawl.core.rules.default_etcd import DEFAULT

PAUSE = "3.10.2"
"""The tag of the sandbox image in the container runtime's configuration."""
COREDNS = "1.14.6"
"""The CoreDNS build that the mirror serves under every CoreDNS tag."""
CRICTL = "1.37.0"
"""The crictl build in every package repository. It uses CRI v1, which all lab runtimes serve."""
CRICTL_OPTIONAL_SINCE = Minor(1, 32)
"""The first kubeadm that neither runs crictl nor checks for it (kubernetes/kubernetes#124685)."""


def default_etcd(kubernetes: str) -> str:
    """Return the lab's release of the etcd minor version that kubeadm installs.

    Using one patch release per etcd minor version lets labs share a few builds.
    """
    installed = installed_etcd(kubernetes)
    return ETCD.get(str(Minor.parse(installed)), installed)


def installed_etcd(kubernetes: str) -> str:
    """Return the etcd release that kubeadm installs with this Kubernetes minor version."""
    minor = Minor.parse(kubernetes)
    defaults = {
        Minor.parse(row.minor): row.value
        for row in default_release_data().requirements
        if (row.on, row.requirement) == ("etcd", DEFAULT)
    }
    return defaults[max((m for m in defaults if m <= minor), default=min(defaults))]


def plan_options(lab: LabSpec) -> list[str]:
    """Return the `pawl plan` options for an upgrade to the newest release on the lab's mirror."""
    *passed, target = lab.targets or lab.releases
    pinned = {Minor.parse(release): release for release in (*passed, *lab.etcd_targets)}
    pinned.pop(Minor.parse(target), None)
    return [f"--to={target}", *(f"--release={m}={release}" for m, release in pinned.items())]


def by_kubeadm(
    lab: LabSpec,
    layout: Layout = "kubeadm",
    *,
    to: Sequence[str] = (),
    etcd_to: Sequence[str] = (),
) -> LabSpec:
    """Return `lab` with a layout that has a mirror, and the upgrade targets for that mirror.

    Args:
        lab: The lab, with exact versions of Kubernetes and etcd.
        layout: "kubeadm", "kubespray" or "immutable".
        to: Kubernetes targets, as minor or exact versions. Minor versions in between are added.
            The default is the next minor version, if the lab has a default release for it.
        etcd_to: etcd targets. The default is the lab's release of each etcd minor version up to
            the one that kubeadm installs with the newest Kubernetes target.

    Raises:
        Refused: A minor version has no default release.
    """
    start = Minor.parse(lab.versions["kubernetes"])
    if not to and str(start + 1) in KUBERNETES:
        to = (str(start + 1),)
    targets = {Version.parse(resolve("kubernetes", version)) for version in to}
    named = {target.minor_line for target in targets}
    last = max(named, default=start)
    between = {start + n for n in range(1, last - start)} - named
    targets |= {Version.parse(resolve("kubernetes", str(minor))) for minor in between}
    if not etcd_to:
        oldest, newest = Minor.parse(lab.versions["etcd"]), Minor.parse(default_etcd(str(last)))
        etcd_to = [minor for minor in ETCD if oldest <= Minor.parse(minor) <= newest]
    return msgspec.structs.replace(
        lab,
        layout=layout,
        topology="external" if layout == "immutable" else "stacked",
        targets=tuple(map(str, sorted(targets))),
        etcd_targets=tuple(resolve("etcd", version) for version in etcd_to),
    )
