"""The contents of the operator's Kubespray inventory and checkout."""

from __future__ import annotations

from pawl.core.model.facts.fact import Fact
from pawl.core.model.version import Version

API_SERVER_ARGS = "kube_kubeadm_apiserver_extra_args"


class Kubespray(Fact, frozen=True, kw_only=True):
    """The versions that Kubespray can install, and the variables that select them.

    Attributes:
        releases: The releases for which the checkout has checksums, keyed by the variable that
            selects one, such as "etcd_version". It is empty without a checkout.
        prefix: The prefix of versions, which is "v" before Kubespray 2.28. None means unknown.
        hosts: The groups and variables of each cluster host. It is empty without an inventory.
            The values can be secrets.
    """

    releases: dict[str, frozenset[Version]] = {}
    prefix: str | None = None
    hosts: tuple[tuple[frozenset[str], dict[str, str]], ...] = ()

    def values(self, variable: str) -> set[str]:
        """Return a variable's values on the hosts that use it, with "" where it is not set."""
        group = "etcd" if variable.startswith("etcd_") else "k8s_cluster"
        group = "kube_control_plane" if variable == API_SERVER_ARGS else group
        return {found.get(variable, "") for groups, found in self.hosts if group in groups} or {""}
