"""Decide whether kubeadm can upgrade the cluster's CoreDNS."""

from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.release_data import corefile

WORKLOAD = "kube-system/Deployment/coredns"
OLDEST_WITHOUT_MIGRATION = Version.parse("1.8.0")
"""The last CoreDNS release that removed an option (`corefile.shipped()`). From then on, kubeadm
keeps an edited Corefile unchanged, as pawl does."""


def migration_obstacle(state: ClusterState, minor: Minor) -> str | None:
    """Return the reason why kubeadm at the given minor version cannot migrate the running CoreDNS
    configuration, or None if it can.

    kubeadm's migration library only upgrades from releases that it knows, and never downgrades.
    pawl has the same limits, because no dry run shows whether the new release accepts a Corefile.
    """
    # A target without release data is checked like the nearest version that has data.
    minor = max(min(KUBEADM_COREDNS), min(minor, max(KUBEADM_COREDNS)))
    running, bundled = release_of(state.add_on(WORKLOAD)), KUBEADM_COREDNS[minor]
    if not running:
        return None
    if Version.parse(running) > Version.parse(bundled):
        return f"runs {running}, which is newer than the {bundled} that kubeadm {minor} installs"
    if all(release.version != running for release in corefile.shipped().releases):
        return f"runs {running}, which kubeadm {minor} does not recognize as a CoreDNS release"
    if Version.parse(running) < OLDEST_WITHOUT_MIGRATION:
        return f"runs {running}, whose Corefile may have options that newer releases reject"
    return None


def previous_version(running: str, release: Version, recorded: str | None) -> str:
    """Return the CoreDNS version after a return to the Kubernetes `release`.

    A version that kubeadm did not install is the operator's choice, and stays. Patch releases of
    kubeadm can bundle the CoreDNS patch release of a later minor version.

    Args:
        running: The version that runs now.
        release: The Kubernetes release.
        recorded: The version from before the upgrade, if known.
    """
    previous = recorded or KUBEADM_COREDNS.get(release.minor_line, running)
    minors = (release.minor_line, release.minor_line + 1)
    lines = {Minor.parse(KUBEADM_COREDNS[m]) for m in minors if m in KUBEADM_COREDNS}
    if running not in KUBEADM_COREDNS.values() or Minor.parse(running) not in lines:
        return running
    return min(running, previous, key=Version.parse)
