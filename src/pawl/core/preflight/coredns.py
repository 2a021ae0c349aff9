"""Decide whether kubeadm can upgrade the cluster's CoreDNS."""

from __future__ import annotations

from pawl.core.model.facts.add_ons import release_of
from pawl.core.model.facts.cluster import ClusterState
from pawl.core.model.version import Minor, Version
from pawl.core.model.version_table import KUBEADM_COREDNS
from pawl.core.release_data import corefile

WORKLOAD = "kube-system/Deployment/coredns"


def migration_obstacle(state: ClusterState, minor: Minor) -> str | None:
    """Return the reason why kubeadm at the given minor version cannot migrate the running CoreDNS
    configuration, or None if it can.

    kubeadm's migration library only upgrades from releases that it knows, and never downgrades.
    Otherwise both its CoreDNSMigration preflight check and its addon phase fail.
    """
    running, bundled = release_of(state.add_on(WORKLOAD)), KUBEADM_COREDNS.get(minor)
    if not running or bundled is None:
        return None
    if Version.parse(running) > Version.parse(bundled):
        return f"runs {running}, which is newer than the {bundled} that kubeadm {minor} installs"
    if all(release.version != running for release in corefile.shipped().releases):
        return f"runs {running}, which kubeadm {minor} does not recognize as a CoreDNS release"
    return None
