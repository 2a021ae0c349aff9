"""Add-ons that an upgrade changes: kubeadm's kube-proxy and CoreDNS, and those of pawl.yaml."""

from collections.abc import Iterable, Sequence
from typing import Literal

from msgspec.structs import replace

from pawl.core.model.facts import edits
from pawl.core.model.facts.cluster import ClusterState, Host, KubeadmState
from pawl.core.model.facts.images import (
    FROZEN_REGISTRY,
    REGISTRY,
    image_of,
    in_registry,
    registry_of,
    version_of,
)
from pawl.core.model.facts.workloads import AddOn, Images
from pawl.core.model.settings.add_ons import AddOnConfig
from pawl.core.model.settings.config import Config
from pawl.core.model.settings.layout import CLOUD_CONTROLLER
from pawl.core.model.version import Version
from pawl.core.model.version_table import KUBEADM_COREDNS, KUBEADM_NEW_REGISTRY_SINCE

KubeadmName = Literal["kube-proxy", "coredns"]
KUBE_PROXY = "kube-system/DaemonSet/kube-proxy"
CLOUD_CONTROLLER_UNIT = f"systemd/Unit/{CLOUD_CONTROLLER}"
KUBEADM_ADD_ONS: dict[str, KubeadmName] = {
    KUBE_PROXY: "kube-proxy",
    "kube-system/Deployment/coredns": "coredns",
}
"""Maps the workload of each kubeadm add-on to the add-on's name in `kubeadm upgrade node phase
addon`."""


def add_on_workloads(config: Config) -> tuple[str, ...]:
    """Return the workloads that pawl observes as add-ons in this cluster."""
    kubeadm = KUBEADM_ADD_ONS if config.layout.supports.bundled_add_ons else ()
    return (*kubeadm, *(own.workload for own in config.add_ons))


def workloads_of(add_ons: Iterable[AddOnConfig], state: ClusterState) -> set[str]:
    """Return the workloads that these add-ons consist of."""
    names = {add_on.workload for add_on in add_ons}
    return names.union(*(a.helm.workloads for a in state.add_ons if a.helm and a.workload in names))


def name_of(workload: str) -> str:
    """Return the short name of an add-on's workload, such as "cilium" for
    "kube-system/DaemonSet/cilium"."""
    return workload.rpartition("/")[2]


def release_of(add_on: AddOn | None) -> str:
    """Return a Helm release's application version, the first container's image version, or ""."""
    if add_on and add_on.helm:
        return add_on.helm.version
    return version_of(add_on.images[0][1]) if add_on and add_on.images else ""


def attempted_release(add_on: AddOn | None) -> str:
    """Return the version that a failed or pending Helm operation has partly installed, or ""."""
    return add_on.helm.attempted if add_on and add_on.helm else ""


def differs_from_kubeadm(add_on: AddOn, config: KubeadmState | None, release: Version) -> bool:
    """Return whether kube-proxy does not run a Kubernetes release, or CoreDNS is older than the
    version that the release's kubeadm installs."""
    running = release_of(add_on)
    if add_on.workload == KUBE_PROXY:
        return not running or Version.parse(running) != release
    expected = kubeadm_release(add_on.workload, config, release)
    if not running or not expected:
        return False
    return Version.parse(running) < Version.parse(expected)


def kubeadm_release(workload: str, config: KubeadmState | None, release: Version) -> str:
    """Return the version of an add-on that a release's kubeadm installs, or "" if it is unknown."""
    if workload == KUBE_PROXY:
        return str(release)
    if config and config.coredns is not None:
        return config.coredns
    return KUBEADM_COREDNS.get(min(release.minor_line, max(KUBEADM_COREDNS)), "")


def at_release(images: Images, release: str) -> Images:
    """Return a workload's container images with the first container's tag changed to the version
    `release`. A tag that is not a version is left unchanged."""
    (name, image), *others = images
    return ((name, image_of(image, release) if version_of(image) else image), *others)


def as_kubeadm_names(images: Images, kubeadm: str) -> Images:
    """Return the container images with the frozen k8s.gcr.io registry replaced by registry.k8s.io,
    if this version of kubeadm makes that replacement."""
    if Version.parse(kubeadm) < KUBEADM_NEW_REGISTRY_SINCE:
        return images
    return tuple(
        (name, in_registry(image, REGISTRY) if registry_of(image) == FROZEN_REGISTRY else image)
        for name, image in images
    )


def with_add_on(state: ClusterState, add_on: AddOn) -> ClusterState:
    """Return a copy of the cluster state in which this add-on replaces the existing entry for the
    same workload."""
    if add_on.workload == CLOUD_CONTROLLER_UNIT:
        for host in {c.host for c in state.controllers if c.component == CLOUD_CONTROLLER}:
            state = edits.controller(state, CLOUD_CONTROLLER, host, version=release_of(add_on))
            state = edits.started(state, host, CLOUD_CONTROLLER, release_of(add_on))
    add_ons = (add_on if a.workload == add_on.workload else a for a in state.add_ons)
    return replace(state, add_ons=tuple(add_ons))


def from_instances(workload: str, instances: Sequence[tuple[Images, bool]]) -> AddOn:
    """Combine one or more static pods or systemd units, each as (images, is ready), into an add-on.

    The newest instance defines the version, so that a partial upgrade can be rolled back.
    """

    def version(images: Images) -> Version:
        return Version.parse(release_of(AddOn(workload=workload, images=images)) or "0.0.0")

    newest = max((images for images, _ in instances), key=version)
    updated = sum(ready and version(images) == version(newest) for images, ready in instances)
    status = f"{workload}: {updated} of {len(instances)} instances are updated and ready"
    rolling = status if updated < len(instances) else ""
    return AddOn(workload=workload, images=newest, rolling=rolling, instances=len(instances))


def unit_add_ons(hosts: Sequence[Host]) -> tuple[AddOn, ...]:
    """Return the cloud controller manager as an add-on if systemd runs it, with the version of
    its binary in the place of an image tag."""
    instances = [
        (
            ((CLOUD_CONTROLLER, f"{CLOUD_CONTROLLER}:{unit.selected_version}"),),
            unit.up and unit.running_version == unit.selected_version,
        )
        for unit in (host.component(CLOUD_CONTROLLER) for host in hosts)
        if unit.state and not unit.pod
    ]
    return (from_instances(CLOUD_CONTROLLER_UNIT, instances),) if instances else ()


def workers(state: ClusterState) -> list[str]:
    """Return the names of the worker nodes, which are the backends of Service load balancers."""
    control_planes = {h.name for h in state.hosts if "control-plane" in h.roles}
    return [n.name for n in state.nodes if (n.host or n.name) not in control_planes]
